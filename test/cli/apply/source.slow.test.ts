// Tests the sources of `trivet apply`: the values that each file format yields, and the input that it
// refuses.

import { createHash } from 'node:crypto'
import { mkdir, symlink, writeFile } from 'node:fs/promises'
import { dirname, join } from 'node:path'
import { describe, expect, it, vi } from 'vitest'
import { parse } from 'yaml'
import { checkSchema } from '../../../src/cli/apply/schema.ts'
import { readSource } from '../../../src/cli/apply/source.ts'
import { temporaryDirectory } from '../../support/cli-process.ts'

type Files = Readonly<Record<string, string | Buffer | { readonly link: string }>>

async function directoryWith(files: Files): Promise<string> {
  const directory = await temporaryDirectory()
  for (const [name, content] of Object.entries(files)) {
    const path = join(directory, name)
    await mkdir(dirname(path), { recursive: true })
    await (typeof content === 'object' && 'link' in content
      ? symlink(content.link, path)
      : writeFile(path, content))
  }
  return directory
}

/** Reads a source. Returns its values as text by name, or the error message without the directory's path. */
async function read(
  files: Files,
  path: string,
  flags: { hideValues?: true } = {},
): Promise<Record<string, string> | string> {
  const directory = await directoryWith(files)
  return readSource(join(directory, path), flags).then(
    (source) =>
      Object.fromEntries(Array.from(source.valueByName, ([name, { value }]) => [name, value.toString()])),
    (error: Error) => error.message.replace(`${directory}/`, ''),
  )
}

const readFile = (name: string, content: string | Buffer) => read({ [name]: content }, name)

// biome-ignore lint/suspicious/noTemplateCurlyInString: the tests check that this text is not expanded.
const variable = '${HOME}'

const samples = {
  'a.yaml': `%YAML 1.1\n---\ncountry: NO\nid: 12345678901234567890123\nrate: 0.12345678901234567890\nhome: ${variable}
at: 2027-01-31T12:00:00.123456Z\nnote: |\n  grüß\n  dich\nconstructor:\n  __proto__: [{ on: true }, { max: 0x10 }]\n`,
  'a.json': `{"country": "NO", "id": 12345678901234567890123, "rate": 0.12345678901234567890, "home": "${variable}",
\t"at": "2027-01-31T12:00:00.123456Z", "note": "gr\\u00fcß\\ndich\\n", "constructor": {"__proto__": [{"on": true}, {"max": 16}]}}`,
  'a.toml': `country = "NO"\nid = 12345678901234567890123\nrate = 0.123_456_789_012_345_678_90\nhome = '${variable}'
at = 2027-01-31T12:00:00.123456Z\nnote = """\ngrüß\ndich\n"""\n[[constructor.__proto__]]\non = true\n[[constructor.__proto__]]\nmax = 0x10\n`,
}

describe('trivet apply, reading a source file', () => {
  it.each(Object.entries(samples))(
    'each field becomes a JSON value without loss of precision, whatever the line endings and text encoding: %s',
    async (name, text) => {
      const windows = `\ufeff${text.replaceAll('\n', '\r\n')}`
      for (const content of [text, windows, Buffer.from(windows, 'utf16le')])
        expect(await readFile(name, content)).toEqual({
          country: '"NO"',
          id: '12345678901234567890123',
          rate: '0.12345678901234567890',
          home: `"${variable}"`,
          at: '"2027-01-31T12:00:00.123456Z"',
          note: '"grüß\\ndich\\n"',
          constructor: '{"__proto__":[{"on":true},{"max":16}]}',
        })
    },
  )

  it('YAML field names such as 1.0, 007 and null are kept as written, and << merge keys are resolved', async () => {
    expect(await readFile('a.YML', '1.0: &a { x: .5, y: 1.10 }\nnull: ~\n007: { <<: *a, y: -0 }\n')).toEqual({
      '1.0': '{"x":0.5,"y":1.10}',
      null: 'null',
      '007': '{"x":0.5,"y":-0}',
    })
  })

  it('TOML numbers are kept as written, and field names or strings that look like numbers are not read as numbers', async () => {
    const text = `1.5 = [ # 2.5 ]\n  1.10, { 3.5 = '4.5' }, """\\"5.5"""", 2027-01-31 12:00:00]\n[6.5]\n7 = 1e3`
    expect(await readFile('a.toml', text)).toEqual({
      1: '{"5":[1.10,{"3":{"5":"4.5"}},"\\"5.5\\"","2027-01-31 12:00:00"]}',
      6: '{"5":{"7":1e3}}',
    })
  })

  it.each([
    ['a.yaml', 'a: "TEXT"'],
    ['a.json', '{"a": "TEXT"}'],
    ['a.toml', 'a = "TEXT"'],
    ['.env', `a='"TEXT"'`],
  ])('reads a value of 1 MiB: %s', async (name, template) => {
    const text = '€x'.repeat(256 * 1024)
    expect(await readFile(name, template.replace('TEXT', text))).toEqual({ a: `"${text}"` })
  })

  it('reads each variable of a .env file as text, without its quotes and comments', async () => {
    const text = `# note\nexport A = NO # why\r\nB="x # y\\nz" # why\n\n  C='${variable}\n\\t"'\nD=\nE= # none\nF=a=b $(id)\n__proto__=007`
    expect(Object.entries(await readFile('.env.production', text))).toEqual([
      ['A', 'NO'],
      ['B', 'x # y\nz'],
      ['C', `${variable}\n\\t"`],
      ['D', ''],
      ['E', ''],
      ['F', 'a=b $(id)'],
      ['__proto__', '007'],
    ])
  })

  it.each([
    ['a.yaml', 'a: 1\nb:\n  c: 1\n  "c": hunter2', 'line 4: the name "c" is repeated from line 3'],
    ['a.json', '{"a": 1,\n"\\u0061": "hunter2"}', 'line 2: the name "a" is repeated from line 1'],
    ['a.toml', 'a = 1\na = "hunter2"', 'line 2: a name is repeated'],
    ['.env', 'A="1\n2"\nA=hunter2', 'line 3: the name "A" is repeated from line 1'],
    ['a.yaml', 'a: 1\nzip: 01234', 'line 2: a number would lose its leading 0'],
    ['a.yaml', 'a: .inf', 'line 1: JSON has no infinity'],
    ['a.toml', 'a = nan', 'line 1: JSON has no infinity'],
    ['a.yaml', 'a: 1\n---\nb: hunter2', 'line 2: a second document'],
    ['a.yaml', 'a: !hunter2', 'line 1: a tag is unknown'],
    ['a.yaml', 'a: *hunter2', 'line 1: an alias has no anchor'],
    ['a.yaml', 'a: |hunter2', 'line 1: block scalar header'],
    ['a.yaml', 'a: &a [*a]', 'line 1: an alias must not be inside'],
    ['a.yaml', 'a: { <<: hunter2 }', 'line 1: the value of << must'],
    ['a.yaml', 'a: &a [{ b: 1 }]\nc: { <<: [*a] }', 'line 2: the value of << must'],
    ['a.yaml', 'a: @hunter2', 'line 1: a value begins with a character that YAML reserves'],
    ['a.yaml', '%hunter2\n---\na: 1', 'line 1: a line that begins with %'],
    ['a.json', 'version https://git-lfs.github.com/spec/v1\n', 'a pointer of Git LFS'],
    ['a.yaml', '- hunter2', 'line 1: the top level must'],
    ['a.json', '["hunter2"]', 'line 1: the top level must'],
    ['a.json', '{\n"a": hunter2}', 'line 2: this is not valid JSON at column 6'],
    ['a.json', '{"a": 1,\n}', 'no comma may follow'],
    ['a.json', '{"a": "hunter2\t"}', 'escape tabs'],
    ['a.json', '```json\n{}\n```', 'Markdown'],
    ['a.toml', 'a\u00a0= 1', 'no-break space'],
    ['a.yaml', 'a:\n\u00a0\u00a0b: 1', 'line 2: a name must not begin or end with a blank'],
    ['a.json', '['.repeat(100_000), 'nested too deeply'],
    ['a.toml', 'a = hunter2', 'line 1: this is not valid TOML at column 5'],
    ['.env', 'A=1\nhunter2', 'line 2: a line must be NAME=value'],
    ['.env', 'A=hunter2#1', 'line 1: the value of A has a #'],
    ['.env', 'A="hunter2\nB="x"', 'line 1: the value of A must end with its opening quote'],
    ['.env', 'A="hunter2\\t"', 'line 1: the value of A has an escape'],
    ['.env', Buffer.from('A=gr\xfc\xdf', 'latin1'), 'not valid UTF-8'],
    ['a.ini', 'a=hunter2', 'pass --format'],
  ])(
    'refuses an invalid file with an error that gives the cause and quotes no value: %s (%#)',
    async (name, text, cause) => {
      const message = await readFile(name, text)
      expect(message).toContain(cause)
      expect(message).toContain(name)
      expect(message).not.toContain('hunter2')
    },
  )
})

describe('an ambiguous value', () => {
  const address = `0x${'00c0ffee'.repeat(5)}`

  it.each([
    ['a.yaml', `a: 0xffffffffffffffff\nb: [${address}]`, 'line 2: a number of more than 64 bits'],
    ['a.toml', `a = 0xffff_ffff_ffff_ffff\nb = ${address}`, 'line 2: a number of more than 64 bits'],
    ['a.yaml', 'a: null\nb:\nc: 1', 'line 2: a value is missing'],
    ['a.yaml', 'a: ~\nb: #c0ffee', 'line 2: a value is missing'],
    ['a.yaml', 'a: ""\nb: &c0ffee', 'line 2: a value is missing'],
    ['a.yaml', 'a:\n  b:  #c0ffee\n  c: 1', 'line 2: a value is missing'],
    ['a.yaml', 'a:\n  b: &c0ffee\n  c: 1', 'line 2: a value is missing'],
    ['a.yaml', 'a:\n  - #c0ffee\n  - 1', 'line 2: a value is missing'],
  ])(
    'refuses a YAML or TOML value that would not be stored as its author meant: %s (%#)',
    async (name, text, cause) => {
      const message = await readFile(name, text)
      expect(message).toContain(`${name}, ${cause}`)
      expect(message).not.toContain('c0ffee')
    },
  )

  it('accepts a written null, a nested name without a value, and comments in YAML', async () => {
    const text = `a: null #none
b: !!null
c: #list
  - 1 #one
volumes:
  data:
  #old:
  logs: # the default
  tmp: ## too
  last:`
    expect(await readFile('a.yaml', text)).toEqual({
      a: 'null',
      b: 'null',
      c: '[1]',
      volumes: '{"data":null,"logs":null,"tmp":null,"last":null}',
    })
  })

  const base64Of = (bytes: number) => createHash('shake256', { outputLength: bytes }).digest('base64')

  it.each([60, 64, 76])(
    'a base64 value that is wrapped over two lines of a .env file is refused: line width %i',
    async (width) => {
      for (const bytes of [1, 2, 3, 4, 8, 16, 17, 32].map((rest) => (width / 4) * 3 + rest)) {
        const secret = base64Of(bytes).replaceAll('+', 'p')
        const result = await readFile('.env', `A=${secret.slice(0, width)}\n${secret.slice(width)}\n`)
        expect(result).toContain('.env, line 2: ')
        if (secret.length > width + 4) expect(result).not.toContain(secret.slice(width, width + 6))
      }
    },
  )

  it('an empty variable after a long base64 value in a .env file is not mistaken for the rest of that value', async () => {
    for (const line of ['EMPTY=', 'API_KEY=', 'api_key=', 'VERBOSE=', 'options=', 'key=', 'KEY=""'])
      expect(await readFile('.env', `A=${base64Of(48)}\n${line}\n`)).toHaveProperty(
        line.replace(/=.*/, ''),
        '',
      )
    expect(await readFile('.env', `A=${'c0ffee00'.repeat(8)}\nKEY=\n`)).toHaveProperty('KEY', '')
  })

  it('refuses the end of a wrapped base64 value in a .env file, even if it looks like a name', async () => {
    for (const end of ['KEY=', 'Options='])
      expect(await readFile('.env', `A=${base64Of(48)}\n${end}\n`)).toContain(
        'line 2: this seems to continue',
      )
  })

  it.each([
    ['a.json', '{"a": {"hunter2": 1, "hunter2": 2}}'],
    ['a.yaml', 'a: { hunter2: 1, hunter2: 2 }'],
    ['.env', 'hunter2=a#b'],
  ])('an error message contains no field name under --hide-values: %s', async (name, text) => {
    const message = await read({ [name]: text }, name, { hideValues: true })
    expect(message).toContain('line 1: ')
    expect(message).not.toContain('hunter2')
  })
})

describe('the aliases of YAML', () => {
  const lines = (count: number, lineAt: (at: number) => string) =>
    Array.from({ length: count }, (_, at) => `${lineAt(at)}\n`).join('')

  it('accepts many YAML aliases, also inside other anchors', async () => {
    const head = 'check: &check { every: 10s }\nweb: &web { check: *check }\n'
    const values = await readFile('a.yaml', head + lines(1100, (at) => `web${at}: { <<: *web, port: ${at} }`))
    expect(values).toHaveProperty('web1099', '{"check":{"every":"10s"},"port":1099}')
  })

  it('resolves YAML aliases and merges like the yaml library', async () => {
    const text = `a: &a { x: 1, 2: a, y: 1 }
b: &b { z: 2, <<: *a, y: 2 }
list: &list [*b, { w: 3, x: 3 }]
c: { y: 4, <<: *list, z: 4, "<<x": *a }
d: &a [&a inner, *a, { &name toJSON: 5 }]
e: [*a, *name, { "<<": *b }, k: v]
<<: [{ a: 6, f: 6 }, *b]`
    const expected = Object.entries(parse(text, { merge: true }))
    expect(await readFile('a.yaml', text)).toEqual(
      Object.fromEntries(expected.map(([name, value]) => [name, JSON.stringify(value)])),
    )
  })

  it.each([
    ['empty lists', `a0: &a0 []\n${lines(12, (at) => `a${at + 1}: &a${at + 1} [${`*a${at},`.repeat(9)}]`)}`],
    [
      'merges',
      `a0: &a0 {}\n${lines(12, (at) => `a${at + 1}: &a${at + 1} { <<: [${`*a${at},`.repeat(9)}] }`)}`,
    ],
    ['a long text', `a: &a ${'x'.repeat(1024 * 1024)}\n${lines(127, (at) => `a${at}: *a`)}`],
  ])('refuses YAML aliases that expand to more than 128 MiB: %s', async (_, text) => {
    expect(await readFile('a.yaml', text)).toMatch(/^a\.yaml, line \d+: .* exceeds 128\.0 MiB\.$/)
  })

  it('reads a file of 4 MiB, and refuses one more byte before it parses anything', async () => {
    const text = 'a = 1 #'.padEnd(4 * 1024 * 1024, 'x')
    expect(await readFile('a.toml', text)).toEqual({ a: '1' })
    expect(await readFile('a.toml', `[${text}`)).toMatch(/^a\.toml must have at most 4\.0 MiB: split it/)
  })
})

describe('trivet apply, reading a source directory', () => {
  it("each file becomes a key with the file's bytes as its value, unless its name begins with a dot", async () => {
    const bytes = Buffer.from([0xff, 0, 13, 10])
    const files = {
      'a/b.json': '{ }\r\n',
      logo: bytes,
      empty: '',
      '.git/config': 'x',
      'a/.keep': '',
      c: { link: 'a' },
    }
    const source = await readSource(await directoryWith(files))
    expect(Object.fromEntries(source.valueByName)).toEqual({
      'a/b.json': { value: Buffer.from('{ }\r\n'), contentType: 'application/json' },
      'c/b.json': { value: Buffer.from('{ }\r\n'), contentType: 'application/json' },
      empty: { value: Buffer.alloc(0), contentType: 'text/plain; charset=utf-8' },
      logo: { value: bytes, contentType: 'application/octet-stream' },
    })
  })

  it('reads one version of a mounted ConfigMap, even in the middle of an update', async () => {
    const files = {
      '..2027_01/a': 'old',
      '..2027_01/gone': 'old',
      '..2027_02/a': 'new',
      '..2027_02/sub/added': 'new',
      '..data': { link: '..2027_02' },
      a: { link: '..data/a' },
      gone: { link: '..data/gone' },
    }
    expect(await read(files, '.')).toEqual({ a: 'new', 'sub/added': 'new' })
  })

  it.each([
    ['../outside', 'leaves the directory'],
    ['../source2/a', 'leaves the directory'],
    ['.git/config', 'begins with a dot'],
    ['..data/a', 'leaves the directory'],
    ['.', 'a directory that contains it'],
    ['missing', 'leads nowhere'],
    ['x', 'leads nowhere'],
  ])(
    'refuses a symbolic link that leaves the source directory, loops, is broken, or points to a hidden file: %s',
    async (link, cause) => {
      const files = {
        outside: '',
        'source2/a': '',
        'source/.git/config': '',
        'source/..data': { link: '../source2' },
      }
      const message = await read({ ...files, 'source/x': { link } }, 'source')
      expect(message).toMatch(new RegExp(`^source/x is a link .*${cause}`))
    },
  )
})

describe('the JSON Schema check of trivet apply', () => {
  async function check(
    schema: object,
    files: Files,
    path = '.',
    flags: { hideValues?: true } = {},
  ): Promise<string | undefined> {
    const directory = await directoryWith({ ...files, '.schema': JSON.stringify(schema) })
    return checkSchema(await readSource(join(directory, path)), join(directory, '.schema'), flags).then(
      () => undefined,
      (error: Error) => error.message.replace(`${directory}/`, ''),
    )
  }

  it.each([
    undefined,
    'http://json-schema.org/draft-07/schema#',
    'https://json-schema.org/draft-07/schema',
    'https://json-schema.org/draft/2019-09/schema',
    'http://json-schema.org/draft/2020-12/schema#',
    'https://json-schema.org/schema#',
  ])(
    'reports every violation without printing the offending value, for each JSON Schema draft: %s',
    async ($schema) => {
      const properties = { db: { properties: { port: { type: 'integer' } } }, url: { format: 'uri' } }
      const schema = { $schema, properties, required: ['url', 'constructor'], additionalProperties: false }
      expect(await check(schema, { 'a.yml': 'db: { port: hunter2 }\nurl: hunter2\nurll: 1' }, 'a.yml')).toBe(
        `The source does not match the schema .schema:
  the source must have required property 'constructor'
  the source must NOT have additional properties: "urll"
  db/port must be integer
  url must match format "uri"`,
      )
    },
  )

  it('with --hide-values, masks nested field names in its errors with *, unless the schema declares those names', async () => {
    const user = { properties: { age: { type: 'integer' } }, additionalProperties: false }
    const schema = { additionalProperties: { additionalProperties: user } }
    const files = { 'a.yml': 'users: { hunter2: { age: old, hunter3: 1 } }' }
    expect(await check(schema, files, 'a.yml', { hideValues: true })).toBe(
      `The source does not match the schema .schema:
  users/* must NOT have additional properties: "*"
  users/*/age must be integer`,
    )
  })

  it('validates the JSON files of a directory as JSON, and the other files as text', async () => {
    const schema = { properties: { 'a.json': { type: 'integer' }, b: { const: '7' } } }
    expect(await check(schema, { 'a.json': '7', b: '7' })).toBeUndefined()
    expect(await check(schema, { 'a.json': '\n{' })).toMatch(/^a\.json, line 2: /)
  })

  it('reports an invalid schema instead of accepting every source', async () => {
    for (const schema of [
      { type: 'objekt' },
      { $schema: 'https://json-schema.org/draft-04/schema#' },
      { $ref: 'other.json' },
      { $async: true, required: ['a'] },
    ])
      expect(await check(schema, {})).toMatch(/\.schema must/)
    expect(await check({ type: 'string' }, {})).toContain('under additionalProperties')
    using stderr = vi.spyOn(process.stderr, 'write').mockReturnValue(true)
    await check({ requierd: ['a'] }, {})
    expect(stderr).toHaveBeenCalledWith(expect.stringContaining('unknown keyword: "requierd"'))
  })
})
