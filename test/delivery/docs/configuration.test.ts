// Checks docs/configuration.md against the program: it lists exactly the keys and variables that exist. Flags are in `--help`.

import { readdirSync, readFileSync } from 'node:fs'
import { mkdtemp, rm, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join, resolve } from 'node:path'
import type { Command } from 'commander'
import { describe, expect, it, onTestFinished } from 'vitest'
import { createProgram } from '../../../src/cli/program.ts'
import { ConfigError, loadConfig, parseConfig } from '../../../src/node/config/config.ts'
import { generatePeerKey } from '../../support/peer-keys.ts'

const root = resolve(import.meta.dirname, '../../..')

/** The names in the first cells of all table rows under headings that begin with this text. */
function firstCells(heading: string): readonly string[] {
  const page = readFileSync(join(root, 'docs/configuration.md'), 'utf8')
  const sections = page.split('\n## ').filter((section) => section.startsWith(heading))
  const cells = sections.join('\n').match(/^\| `[^|]+/gm) ?? []
  return cells.flatMap((cell) => Array.from(cell.matchAll(/`([^`]+)`/g), ([, name = '']) => name))
}

/** An unknown key for the file, because the reader's error then lists the keys that it knows there. */
const question = 'whatIsKnownHere'

/** The keys that a file may have where it has `question`. The reader names them when it refuses the file. */
function keysKnownIn(path: string): readonly string[] {
  try {
    loadConfig(path, {})
    return []
  } catch (error) {
    if (!(error instanceof ConfigError)) throw error
    const answer = error.errors.find((mistake) => mistake.includes(`${question}: unknown; known here: `))
    return answer?.replace(/.*known here: (.*) \(.*/, '$1').split(', ') ?? []
  }
}

/** Every key of the file. Each is tried as a map, as a list of maps and as a map of named maps, to find the keys within. */
async function keysOf(path: string): Promise<readonly string[]> {
  const asked = async (value: unknown) => {
    await writeFile(path, JSON.stringify(value))
    return keysKnownIn(path)
  }
  const within = async (name: string, wrap: (value: unknown) => unknown): Promise<readonly string[]> => {
    const forms = [
      { suffix: '', of: (value: unknown) => value },
      { suffix: '[]', of: (value: unknown) => [value] },
      { suffix: name === 'nodes' ? '.<id>' : '.<name>', of: (value: unknown) => ({ one: value }) },
    ]
    for (const { suffix, of } of forms) {
      const known = await asked(wrap(of({ [question]: 0 })))
      if (known.length === 0) continue
      const found: string[] = []
      for (const key of known) {
        const below = await within(key, (value) => wrap(of({ [key]: value })))
        // A list may contain names or maps. With maps, the list is a key of its own too.
        if (below.length === 0 || (suffix === '[]' && below[0]?.startsWith('[]') === true)) found.push(key)
        found.push(...below.map((rest) => `${key}${rest}`))
      }
      return found.map((key) => (name === '' ? key : `${suffix}.${key}`))
    }
    return []
  }
  return within('', (value) => value)
}

/** Every command that does something, by its words. */
function commandsOf(command: Command, path = 'trivet'): readonly (readonly [string, Command])[] {
  if (command.commands.length === 0) return [[path, command]]
  return command.commands.flatMap((one) => commandsOf(one, `${path} ${one.name()}`))
}

describe('docs/configuration.md', () => {
  it('docs/configuration.md describes every key of cluster.yml', async () => {
    const directory = await mkdtemp(join(tmpdir(), 'trivet-'))
    onTestFinished(() => rm(directory, { recursive: true }))
    const keys = await keysOf(join(directory, 'cluster.yml'))
    expect(keys).toContain('tokens[].stores[].prefix')
    expect([...firstCells('cluster.yml')].sort()).toEqual([...keys].sort())
  })

  it('docs/configuration.md describes every environment variable that the source uses', () => {
    const source = join(root, 'src')
    // The one exception lists the variables of other programs, which `trivet run` refuses.
    const files = readdirSync(source, { recursive: true, encoding: 'utf8' }).filter(
      (file) => file.endsWith('.ts') && file !== 'cli/run/variables.ts',
    )
    const named = files.flatMap((file) =>
      Array.from(
        readFileSync(join(source, file), 'utf8').matchAll(
          /(?<!constants\.)\b(?:TRIVET|NODE|MALLOC)_[A-Z_]+/g,
        ),
        ([name]) => name,
      ),
    )
    expect([...firstCells('Environment variables')].sort()).toEqual([...new Set(named)].sort())
  })
})

describe('the example cluster.yml', () => {
  it('is valid with all its commented settings turned on together', async () => {
    const path = join(root, 'cluster.yml')
    const text = readFileSync(path, 'utf8')
      // A setting begins with a key, or is indented below one. Prose does neither.
      .replace(/^( *)# (?=[a-z]\w*:| )/gm, '$1')
      // The comment above `tls` asks for this.
      .replaceAll('http: http://', 'http: https://')
    const env: Record<string, string> = {}
    for (const name of ['TRIVET_SECRET', 'TRIVET_ADMIN_TOKEN', 'CART_TOKEN']) env[name] = name.repeat(4)
    for (const n of [1, 2, 3]) env[`TRIVET_PEER_N${n}`] = (await generatePeerKey()).peer
    const config = parseConfig(text, { path, env, isReadableFile: () => true })
    expect(config).toMatchObject({
      foundingErrors: [],
      nodes: [1, 2, 3].map(() => ({ listen: { redis: { port: 7201 } } })),
      tls: { cert: '/etc/trivet/tls.crt' },
      logins: [{ name: 'pods' }],
      limits: { atomicKeys: 10_000 },
      threads: 2,
    })
  })
})

describe('the flags of the command line', () => {
  const commands = commandsOf(
    createProgram(
      () => undefined,
      () => undefined,
    ),
  )

  it('every command-line flag has a description in --help', () => {
    const missing = commands.flatMap(([path, command]) => {
      const help = command.helpInformation()
      const unexplained = command.options.filter(
        ({ flags, description }) => description === '' || !help.includes(flags),
      )
      return unexplained.map(({ flags }) => `${path} ${flags}`)
    })
    expect(missing).toEqual([])
  })

  it('every command-line flag that the docs use exists', () => {
    const pages = readdirSync(join(root, 'docs'), { recursive: true, encoding: 'utf8' }).filter((file) =>
      file.endsWith('.md'),
    )
    const lines = ['../README.md', ...pages].flatMap(
      (page) =>
        // From the start of a command to its end, or to the command that it runs.
        readFileSync(join(root, 'docs', page), 'utf8').match(
          /(?<=^|[`(]|(?:npx|\||&&|--|\)) )trivet (?:(?! -- )[^\n`|#()&;])+/gm,
        ) ?? [],
    )
    expect(lines.length).toBeGreaterThan(50)
    const unknown = lines.filter((line) => {
      const [, command] = commands.find(([path]) => line.startsWith(`${path} `)) ?? []
      if (command === undefined) return false
      const known = ['--help', ...command.options.map(({ long }) => long)]
      return (line.match(/(?<= )--[a-z0-9-]+/g) ?? []).some((flag) => !known.includes(flag))
    })
    expect(unknown).toEqual([])
  })
})
