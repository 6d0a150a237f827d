// Property tests of the codecs for keys in URLs, queries, bodies, entity tags, content types, durations and
// cursors.

import { Readable } from 'node:stream'
import * as fc from 'fast-check'
import { Packr, Unpackr } from 'msgpackr'
import { describe, expect, test } from 'vitest'
import { jsonWithBase64Value } from '../../../src/api/codec/base64-values.ts'
import { parseIfNoneMatch, parseWriteConditions } from '../../../src/api/codec/conditions.ts'
import { decodeBody, encodeResponse } from '../../../src/api/codec/operation-bodies.ts'
import {
  decodeKey,
  encodedKeyOf,
  firstQueryError,
  parseQuery,
  urlForRouter,
} from '../../../src/api/codec/url.ts'
import { formatDuration, parseDuration } from '../../../src/protocol/duration.ts'
import { TrivetError } from '../../../src/protocol/errors.ts'
import { decodeCursor, encodeCursor } from '../../../src/service/cursor.ts'
import { storedContentType } from '../../../src/service/input/media-type.ts'
import { leastCpuMs } from '../../support/cpu-time.ts'

function codeOf(run: () => unknown): string | undefined {
  try {
    run()
    return undefined
  } catch (error) {
    if (error instanceof TrivetError) return error.code
    throw error
  }
}

const anyText = fc.string({ unit: 'binary' })

describe('a key in a URL', () => {
  test('a key round-trips through a URL, unless it has a segment . or ..', async () => {
    await fc.assert(
      fc.property(fc.string({ unit: 'grapheme', minLength: 1 }), fc.boolean(), (key, slashes) => {
        const encoded = encodeURIComponent(key)
        const target = `/v1/stores/s/keys/${slashes ? encoded.replaceAll('%2F', '/') : encoded}?a=/keys/`
        const dotted = key.split('/').some((segment) => segment === '.' || segment === '..')
        const raw = encodedKeyOf('GET', target) ?? ''
        if (dotted) expect(codeOf(() => decodeKey(raw))).toBe('invalid-key')
        else expect(Buffer.from(decodeKey(raw)).toString()).toBe(key)
        expect(urlForRouter('GET', target)).toBe('/v1/stores/s/keys/-?a=/keys/')
      }),
    )
  })

  test('decoding a key from a URL throws only invalid-key, for any input', async () => {
    await fc.assert(
      fc.property(anyText, (raw) => {
        expect([undefined, 'invalid-key']).toContain(codeOf(() => decodeKey(raw)))
      }),
    )
  })

  test.each([
    ['/v1/stores/s/keys', undefined],
    ['/v1/stores/s/keys/', ''],
    ['/v1/stores/s/keys/a?b', 'a'],
    ['/v1/stores/s?x=/keys/a', undefined],
    ['/v1/stores//keys/a', undefined],
    ['/v1/me', undefined],
    ['http://host:1/v1/stores/s/keys/a/b', 'a/b'],
    ['HTTPS://host/v1/stores/s/keys/a', 'a'],
    ['*', undefined],
    ['', undefined],
  ])(
    'a key is extracted only from a URL whose path is below /v1/stores/NAME/keys/: %j gives %j',
    (target, key) => {
      expect(encodedKeyOf('GET', target)).toBe(key)
    },
  )

  test('the path of a URL that names no key is passed to the router unchanged', () => {
    expect(urlForRouter('GET', '/v1/me?x=1')).toBe('/v1/me?x=1')
    expect(urlForRouter('GET', 'http://host/v1/me')).toBe('/v1/me')
  })
})

describe("an action such as /touch at the end of a POST's path", () => {
  test.each([
    ['/v1/stores/s/keys/a/increment', '/v1/stores/s/keys/-/increment', 'a'],
    ['/v1/stores/s/keys/a%2fTouch/touch?ttl=1s', '/v1/stores/s/keys/-/touch?ttl=1s', 'a%2fTouch'],
    ['/v1/stores/s/keys/a%2Ftouch', '/v1/stores/s/keys/-/touch', 'a'],
    ['/v1/stores/s/keys/touch', '/v1/stores/s/keys/-/touch', ''],
    ['/v1/stores/s/keys/atouch', '/v1/stores/s/keys/-', 'atouch'],
    ['/v1/stores/s/keys/a/Touch', '/v1/stores/s/keys/-', 'a/Touch'],
    ['/v1/stores/s/keys/a?x=/touch', '/v1/stores/s/keys/-?x=/touch', 'a'],
  ])(
    "a trailing /touch or /increment in a POST's path is read as the action, and not as part of the key: %s",
    (target, routed, key) => {
      expect(urlForRouter('POST', target)).toBe(routed)
      expect(encodedKeyOf('POST', target)).toBe(key)
    },
  )

  test('a trailing /touch is part of the key for a method other than POST', () => {
    expect(urlForRouter('GET', '/v1/stores/s/keys/a/touch')).toBe('/v1/stores/s/keys/-')
    expect(encodedKeyOf('GET', '/v1/stores/s/keys/a/touch')).toBe('a/touch')
  })
})

describe('the request body of a batch or transaction', () => {
  const forms = fc.constantFrom('json' as const, 'msgpack' as const)

  test('a body of arbitrary bytes either decodes or throws invalid-request', async () => {
    await fc.assert(
      fc.property(forms, fc.uint8Array({ maxLength: 64 }), async (form, bytes) => {
        const code = await decodeBody(form, bytes).then(
          () => undefined,
          (error: unknown) => (error instanceof TrivetError ? error.code : error),
        )
        expect([undefined, 'invalid-request']).toContain(code)
      }),
      { numRuns: 2000 },
    )
  })

  test('a body is checked against its depth and size limits before it is decoded', async () => {
    const nested = (depth: number) => Buffer.from('['.repeat(depth) + ']'.repeat(depth))
    expect(await decodeBody('json', nested(100))).toBeInstanceOf(Array)
    await expect(decodeBody('json', nested(101))).rejects.toThrow('nested too deeply')
    const wide = Buffer.from(`[${'[],'.repeat(65_535)}[]]`)
    await expect(decodeBody('json', wide)).rejects.toThrow('more than 65536 fields and items')
    const brackets = '[{\\"'.repeat(200)
    expect(await decodeBody('json', Buffer.from(JSON.stringify(brackets)))).toBe(brackets)
    expect(await decodeBody('msgpack', Buffer.alloc(101, 0x91).fill(0x90, 100))).toBeInstanceOf(Array)
    const deep = Buffer.alloc(102, 0x91).fill(0x90, 101)
    await expect(decodeBody('msgpack', deep)).rejects.toThrow('nested too deeply')
    const packed = Buffer.concat([Buffer.of(0xdd, 0, 0x0f, 0x42, 0x40), Buffer.alloc(1_000_000, 0x80)])
    await expect(decodeBody('msgpack', packed)).rejects.toThrow('more than 1000000 values')
  })

  test.each(['json', 'msgpack'] as const)('each repeat of the field json counts, in %s', async (format) => {
    const repeated = (count: number) =>
      format === 'json'
        ? Buffer.from(`[[{${Array(count).fill('"json":[0]')}}]]`)
        : Buffer.concat([
            Buffer.of(0x91, 0x91, 0xde, count >> 8, count & 0xff),
            Buffer.from('\xa4json\x91\0'.repeat(count), 'latin1'),
          ])
    expect(await decodeBody(format, repeated(65_533))).toHaveLength(1)
    await expect(decodeBody(format, repeated(65_535))).rejects.toThrow('more than 65536 fields and items')
  })

  test('a batch with the most operations and all their fields is within the limit on fields', async () => {
    const operations = Array(1000).fill({
      op: 'transaction',
      if: [],
      else: Array(4).fill({
        op: 'set',
        store: 's',
        key: 'k',
        json: 0,
        contentType: 'a/b',
        ttl: '1h',
        lease: '1',
      }),
      seq: 1,
    })
    expect(await decodeBody('json', Buffer.from(JSON.stringify({ operations })))).toBeDefined()
    expect(await decodeBody('msgpack', new Packr({ useRecords: false }).pack({ operations }))).toBeDefined()
  })

  test('any JSON value round-trips through the body decoder', async () => {
    await fc.assert(
      fc.property(fc.jsonValue({ stringUnit: 'binary' }), async (value) => {
        const plain: unknown = JSON.parse(JSON.stringify(value))
        expect(await decodeBody('json', Buffer.from(JSON.stringify(value)))).toEqual(plain)
      }),
    )
  })

  test("decoding a MessagePack body turns the value in each operation's `json` field into JSON text", async () => {
    const packr = new Packr({ useRecords: false, variableMapSize: true })
    await fc.assert(
      fc.property(fc.jsonValue({ stringUnit: 'binary' }), async (value) => {
        const text = JSON.stringify(value)
        fc.pre(!text.includes('"__proto__"'))
        const plain: unknown = JSON.parse(text)
        const body = packr.pack({ operations: [{ json: plain }, { json: [plain, plain] }] })
        expect(await decodeBody('msgpack', body)).toEqual({
          operations: [{ json: Buffer.from(text) }, { json: Buffer.from(`[${text},${text}]`) }],
        })
      }),
    )
  })
})

test('a MessagePack response encodes revisions as integers, however large they are', async () => {
  const unpackr = new Unpackr({ useRecords: false, int64AsType: 'bigint' })
  for (const revision of [1, 2 ** 32 - 1, 2 ** 32, Number.MAX_SAFE_INTEGER]) {
    const bytes = Buffer.concat(
      await Readable.from(
        encodeResponse('msgpack', { revision }, [{ revision }, { found: false }]),
      ).toArray(),
    )
    // A revision that was encoded as floating point would be decoded as a number, not as a bigint.
    const whole = revision < 2 ** 32 ? revision : BigInt(revision)
    const answer = { revision: whole, results: [{ revision: whole }, { found: false }] }
    expect(unpackr.unpack(bytes)).toEqual(answer)
  }
})

test('the query parser reads back any query string that URLSearchParams writes, and never throws', async () => {
  const pairs = fc.dictionary(fc.string({ unit: 'grapheme', minLength: 1 }), fc.string({ unit: 'grapheme' }))
  await fc.assert(
    fc.property(pairs, (given) => {
      const query = parseQuery(new URLSearchParams(given).toString())
      expect(firstQueryError(query)).toBeUndefined()
      expect({ ...query }).toEqual({ ...given })
    }),
  )
  await fc.assert(
    fc.property(anyText, (text) => {
      expect(codeOf(() => parseQuery(text))).toBeUndefined()
    }),
  )
})

test('parsing If-Match and If-None-Match throws only invalid-request, for any input', async () => {
  const header = fc.oneof(anyText, fc.stringMatching(/^[ ,"W/*0-9a]*$/))
  await fc.assert(
    fc.property(header, (text) => {
      expect([undefined, 'invalid-request']).toContain(
        codeOf(() => parseWriteConditions({ 'if-match': text })),
      )
      expect([undefined, 'invalid-request']).toContain(
        codeOf(() => parseIfNoneMatch({ 'if-none-match': text })),
      )
    }),
  )
  expect(codeOf(() => parseWriteConditions({ 'if-match': '"1",'.repeat(101) }))).toBe('invalid-request')
  expect(parseWriteConditions({ 'if-match': '"9007199254740993"' })).toEqual([
    { type: 'revision', revisions: [] },
  ])
})

test('the Content-Type check accepts only valid header values, and stays fast on pathological input', async () => {
  await fc.assert(
    fc.property(fc.oneof(anyText, fc.stringMatching(/^[a/;= "\\]*$/)), (text) => {
      if (codeOf(() => storedContentType(text)) === undefined) {
        expect(() => new Headers({ 'content-type': storedContentType(text) })).not.toThrow()
        expect(storedContentType(text)).toMatch(/^[ -~]{1,255}$/)
      }
    }),
  )
  const cpuMs = await leastCpuMs(() => {
    for (const evil of ['; ', ';', ' ;', '; a=b', '; a="\\"']) {
      expect(codeOf(() => storedContentType(`a/b${evil.repeat(Math.floor(250 / evil.length))}\x01`))).toBe(
        'invalid-request',
      )
    }
  })
  expect(cpuMs).toBeLessThan(100)
})

test('a duration round-trips through formatting and parsing', async () => {
  await fc.assert(
    fc.property(fc.integer({ min: 1, max: 315_360_000_000 }), (milliseconds) => {
      expect(parseDuration(formatDuration(milliseconds))).toBe(milliseconds)
    }),
  )
  expect([formatDuration(3_600_000), formatDuration(90_000), formatDuration(1500)]).toEqual([
    '1h',
    '90s',
    '1500ms',
  ])
  for (const wrong of ['', '5', 's', '1,5s', '-1s', '1 s', '1S', '1e3ms', '5ss'])
    expect(parseDuration(wrong)).toBeUndefined()
})

test("a listing's cursor is rejected if it is altered, or used with another query", async () => {
  const query = { clusterId: 'c', storeNumber: 1, prefix: 'p', start: '', end: 'e', reverse: false }
  const others = [
    { ...query, clusterId: 'd' },
    { ...query, storeNumber: 2 },
    { ...query, prefix: '' },
    { ...query, prefix: '', start: 'p' },
    { ...query, end: '' },
    { ...query, reverse: true },
  ]
  await fc.assert(
    fc.property(fc.uint8Array({ minLength: 1, maxLength: 64 }), fc.nat(), (key, position) => {
      const cursor = encodeCursor(query, key)
      expect([...decodeCursor(query, cursor)]).toEqual([...key])
      for (const other of others) expect(codeOf(() => decodeCursor(other, cursor))).toBe('invalid-cursor')
      const at = position % cursor.length
      const forged = `${cursor.slice(0, at)}${cursor[at] === 'A' ? 'B' : 'A'}${cursor.slice(at + 1)}`
      expect(codeOf(() => decodeCursor(query, forged))).toBe('invalid-cursor')
    }),
  )
  await fc.assert(
    fc.property(anyText, (text) => {
      expect(codeOf(() => decodeCursor(query, text))).toBe('invalid-cursor')
    }),
  )
})

test('the JSON of a row equals that of JSON.stringify, even if its other fields imitate the value', async () => {
  const unit = fc.constantFrom('"value":"', 'value', '"', ':', ',', '\\', '\n', '$&', 'é')
  const text = fc.string({ unit })
  const base64 = fc.oneof(fc.base64String(), fc.base64String({ minLength: 500, maxLength: 524 }))
  await fc.assert(
    fc.property(text, fc.option(base64, { nil: undefined }), text, (key, value, by) => {
      expect(jsonWithBase64Value({ key, value, by })).toBe(JSON.stringify({ key, value, by }))
    }),
  )
})
