// Checks docs/configuration.md against the program: it lists exactly the keys, variables and flags that exist.

import { readdirSync, readFileSync } from 'node:fs'
import { mkdtemp, rm, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join, resolve } from 'node:path'
import type { Command } from 'commander'
import { describe, expect, it, onTestFinished } from 'vitest'
import { createProgram } from '../../src/cli/program.ts'
import { ConfigError, loadConfig } from '../../src/node/config/config.ts'

const root = resolve(import.meta.dirname, '../..')

/** The first cells of all table rows under headings that begin with this text. */
function firstCells(heading: string): readonly string[] {
  const page = readFileSync(join(root, 'docs/configuration.md'), 'utf8')
  const sections = page.split('\n## ').filter((section) => section.startsWith(heading))
  return sections.flatMap((section) => [...section.matchAll(/^\| `([^`]+)`/gm)].map(([, cell = '']) => cell))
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
  it('has every key of cluster.yml', async () => {
    const directory = await mkdtemp(join(tmpdir(), 'trivet-'))
    onTestFinished(() => rm(directory, { recursive: true }))
    const keys = await keysOf(join(directory, 'cluster.yml'))
    expect(keys).toContain('tokens[].stores[].prefix')
    expect([...firstCells('cluster.yml')].sort()).toEqual([...keys].sort())
  })

  it('has every environment variable that the source names', () => {
    const source = join(root, 'src')
    const files = readdirSync(source, { recursive: true, encoding: 'utf8' }).filter((file) =>
      file.endsWith('.ts'),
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

  it('has every flag of every command', () => {
    const program = createProgram(
      () => undefined,
      () => undefined,
    )
    const shared = firstCells('Flags of every command')
    const flags = commandsOf(program).flatMap(([path, { options }]) =>
      options.filter(({ flags }) => !shared.includes(flags)).map(({ flags }) => `${path} ${flags}`),
    )
    const own = firstCells('Flags').filter((cell) => !shared.includes(cell))
    expect([...own].sort()).toEqual([...flags].sort())
    const get = program.commands.find((command) => command.name() === 'get')
    expect([...shared].sort()).toEqual(
      get?.options
        .map(({ flags }) => flags)
        .filter((flag) => !/^--(consistency|max-stale|at) /.test(flag))
        .sort(),
    )
  })
})
