// The SDK must run without Node. Checks all its imports, and compiles it without Node's types.

import { execFile } from 'node:child_process'
import { mkdtemp, readFile, rm, symlink, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { dirname, join, resolve } from 'node:path'
import { promisify } from 'node:util'
import { gzipSync } from 'node:zlib'
import { rolldown } from 'rolldown'
import { expect, it } from 'vitest'

const root = resolve(import.meta.dirname, '../..')

/** Finds every file that `entry` loads, with the packages that each file imports. */
async function graph(entry: string): Promise<Map<string, string[]>> {
  const files = new Map<string, string[]>()
  const waiting = [entry]
  for (let file = waiting.pop(); file !== undefined; file = waiting.pop()) {
    if (files.has(file)) continue
    const text = await readFile(file, 'utf8')
    const found = text.matchAll(
      /^(?:import|export) (?!type )[\w\s{},*]*from '([^']+)'$|\bimport\(?'([^']+)'/gm,
    )
    const imports = [...found].map((match) => match[1] ?? match[2] ?? '')
    const own = imports.filter((name) => name.startsWith('.'))
    const foreign = imports.filter((name) => !name.startsWith('.'))
    files.set(file, foreign)
    waiting.push(...own.map((name) => join(dirname(file), name)))
  }
  return files
}

it('the SDK imports only its own files, the protocol, the tracing helper and the MessagePack decoder', async () => {
  const files = await graph(join(root, 'src/sdk/index.ts'))
  const names = [...files.keys()].map((file) => file.slice(root.length + 1))
  expect(names.filter((name) => !name.startsWith('src/sdk/')).sort()).toEqual([
    'src/protocol/audit.ts',
    'src/protocol/backup.ts',
    'src/protocol/cluster.ts',
    'src/protocol/diagnosis.ts',
    'src/protocol/duration.ts',
    'src/protocol/errors.ts',
    'src/protocol/hidden-characters.ts',
    'src/protocol/history.ts',
    'src/protocol/json-schema.ts',
    'src/protocol/keys.ts',
    'src/protocol/leases.ts',
    'src/protocol/levels.ts',
    'src/protocol/login.ts',
    'src/protocol/packed-writes.ts',
    'src/protocol/problem.ts',
    'src/protocol/request-counts.ts',
    'src/protocol/rest.ts',
    'src/protocol/row-frames.ts',
    'src/protocol/secret.ts',
    'src/protocol/settings.ts',
    'src/protocol/stores.ts',
    'src/protocol/time-ago.ts',
    'src/protocol/tokens.ts',
    'src/protocol/undo.ts',
    'src/protocol/upgrade.ts',
    'src/protocol/usage.ts',
    'src/runtime/tracing.ts',
  ])
  expect(names.filter((name) => name.startsWith('src/sdk/')).length).toBeGreaterThan(5)
  expect([...files.values()].flat()).toEqual(['msgpackr/unpack'])
})

it('the browser bundle is under 100 kB, and needs no Node API', async () => {
  const bundle = await rolldown({
    input: join(root, 'src/sdk/index.ts'),
    platform: 'browser',
    // Every warning fails the test. msgpackr's optional add-on causes none, because it is looked up by name
    // at run time.
    onLog: (_level, log) => expect.fail(log.message),
  })
  const { output } = await bundle.generate({ format: 'esm', minify: true })
  const [chunk, ...more] = output
  expect(more).toEqual([])
  expect(chunk.imports).toEqual([])
  const bytes = gzipSync(chunk.code).length
  process.stdout.write(`The SDK's browser bundle has ${bytes} bytes, minified and gzipped.\n`)
  // The bound is far above the size. It catches an accident, such as a bundled server.
  expect(bytes).toBeGreaterThan(5000)
  expect(bytes).toBeLessThan(100_000)
})

it('the Mattermost driver imports no package, and only five files of the protocol', async () => {
  const files = await graph(join(root, 'src/sdk/mattermost.ts'))
  const names = [...files.keys()].map((file) => file.slice(root.length + 1))
  expect(names.filter((name) => !name.startsWith('src/sdk/')).sort()).toEqual([
    'src/protocol/duration.ts',
    'src/protocol/errors.ts',
    'src/protocol/hidden-characters.ts',
    'src/protocol/rest.ts',
    'src/protocol/secret.ts',
  ])
  expect([...files.values()].flat()).toEqual([])
})

it('the SDK type-checks with only browser types', async () => {
  const directory = await mkdtemp(join(tmpdir(), 'trivet-browser-'))
  try {
    const config = join(directory, 'tsconfig.json')
    const compilerOptions = {
      types: [],
      lib: ['es2024', 'esnext.disposable', 'dom', 'dom.iterable'],
      noEmit: true,
    }
    const files = [join(root, 'src/sdk/index.ts'), join(root, 'src/sdk/mattermost.ts')]
    await symlink(join(root, 'node_modules'), join(directory, 'node_modules'))
    await writeFile(
      config,
      JSON.stringify({ extends: join(root, 'tsconfig.json'), compilerOptions, include: [], files }),
    )
    const tsc = join(root, 'node_modules/.bin/tsc')
    const { stdout } = await promisify(execFile)(tsc, ['-p', config])
    expect(stdout).toBe('')
  } finally {
    await rm(directory, { recursive: true })
  }
})
