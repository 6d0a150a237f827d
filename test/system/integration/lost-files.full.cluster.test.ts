// Deletes or empties each kind of file of a cluster's only node: while it runs, after a stop, and after a kill.
// The node is aged, with tables, value files and a compacted log. A kill is a copy of the running node's files.
//
// Each damaged directory goes three ways: a backup of its files, a start followed by the node's advice, and a
// salvage at once. Each way must end with all keys, or must have told the operator of a loss. `TRIVET_SEED`
// selects other writes, and `TRIVET_OUTCOMES=1` prints the outcomes.

import { createHash } from 'node:crypto'
import { cpSync, existsSync, rmSync, truncateSync } from 'node:fs'
import { join } from 'node:path'
import { afterAll, afterEach, beforeAll, expect, it } from 'vitest'
import { realDisk } from '../../../src/store/disk/real-disk.ts'
import { Wal } from '../../../src/store/wal/wal.ts'
import { eventually } from '../../../src/testing/eventually.ts'
import { seeded } from '../../../src/testing/simulator/storage/memory-disk.ts'
import { trivetHere } from '../../support/cli-in-process.ts'
import { temporaryDirectory } from '../../support/cli-process.ts'
import { contentsOf, filesBelow } from '../../support/directory-contents.ts'
import { InProcessCluster } from '../../support/in-process-cluster.ts'

const seed = Number(process.env['TRIVET_SEED'] ?? 1)

const moments = ['running', 'stopped', 'killed'] as const

/** `losesNothing` lists the moments at which a start and its advice must keep every key. */
const kinds: readonly { kind: string; pattern: RegExp; at?: number; losesNothing: readonly string[] }[] = [
  { kind: '*.log', pattern: /\.log$/, losesNothing: ['running', 'stopped'] },
  { kind: '*.ldb', pattern: /\.ldb$/, losesNothing: [] },
  { kind: 'the newest *.ldb', pattern: /\.ldb$/, at: -1, losesNothing: [] },
  { kind: '*.values', pattern: /\.values$/, losesNothing: [] },
  { kind: 'MANIFEST-*', pattern: /MANIFEST-\d+$/, losesNothing: moments },
  { kind: 'CURRENT', pattern: /CURRENT$/, losesNothing: moments },
  { kind: '*.wal', pattern: /\.wal$/, losesNothing: ['running', 'stopped'] },
  { kind: 'the newest *.wal', pattern: /\.wal$/, at: -1, losesNothing: ['running', 'stopped'] },
  {
    kind: 'files without data',
    pattern: /\/(LOCK|LOG|LOG\.old|proven|open|reserve)$/,
    losesNothing: moments,
  },
]

let cluster: InProcessCluster
let data: string
let images: string
const agedKeys = new Map<string, string>()

function copy(from: string, to: string): void {
  rmSync(to, { recursive: true, force: true })
  cpSync(from, to, { recursive: true })
}

async function write(keys: Map<string, string>, count: number): Promise<void> {
  const random = seeded(seed + keys.size)
  for (let at = 0; at < count; at++) {
    const key = `key-${keys.size}`
    const outputLength = Math.ceil((at % 2 === 0 ? 100_000 : 300) * (0.5 + random()))
    const value = createHash('shake256', { outputLength }).update(key).digest('hex')
    await cluster.write('n1', key, value)
    keys.set(key, value)
  }
}

/** Writes until the log has dropped all entries from before the call. Only LevelDB's log then has some rows. */
async function age(keys: Map<string, string>): Promise<void> {
  await cluster.ready('n1')
  const lastApplied = cluster.node('n1').internals?.machine?.lastApplied ?? 0
  await eventually('a compacted log', async () => {
    await write(keys, 4)
    await cluster.node('n1').internals?.machine?.flush()
    const header = await Wal.peek({ disk: realDisk, directory: join(data, 'log') })
    return (header?.base.index ?? 0) > lastApplied || undefined
  })
}

async function stop(): Promise<void> {
  if (cluster.running.length > 0) await cluster.stop('n1')
}

beforeAll(async () => {
  cluster = await InProcessCluster.start({ nodes: 1 })
  data = cluster.data('n1')
  images = await temporaryDirectory()
  await cluster.write('n1', 'first', 'value')
  agedKeys.set('first', 'value')
  await stop()
  await cluster.start('n1')
  await age(agedKeys)
  await write(agedKeys, 2)
  copy(data, join(images, 'killed'))
  await stop()
  copy(data, join(images, 'stopped'))
}, 120_000)

afterEach(stop)

afterAll(() => cluster[Symbol.asyncDispose]())

/** Runs a command on the directory. It must not crash, and must change no file unless it has recovered. */
async function trivet(...args: string[]): Promise<{ status: number; text: string }> {
  const before = contentsOf(data)
  const { status, stdout, stderr } = await trivetHere([...args, '--data', data], { env: {} })
  expect(stderr).not.toMatch(/\n\s+at |trivet-copy-/)
  if (!args.includes('--force') || status !== 0) expect(contentsOf(data)).toEqual(before)
  return { status, text: stdout + stderr }
}

async function countLost(keys: ReadonlyMap<string, string>): Promise<number> {
  await cluster.ready('n1')
  let count = 0
  for (const [key, value] of keys) if ((await cluster.read('n1', key)) !== value) count += 1
  await stop()
  return count
}

async function backUp(keys: ReadonlyMap<string, string>): Promise<string> {
  const file = join(images, 'backup')
  rmSync(file, { force: true })
  const { status, text } = await trivet('backup', file)
  expect(existsSync(file)).toBe(status === 0)
  if (text.startsWith(`${keys.size} keys`)) return 'all keys'
  expect(text).toMatch(status === 0 ? /log is lost/ : /no intact state.*--salvage/)
  return status === 0 ? 'some lost, told' : 'refused'
}

async function recover(keys: ReadonlyMap<string, string>, flags: readonly string[]): Promise<string> {
  await trivet('recover', ...flags)
  const { status, text } = await trivet('recover', ...flags, '--force')
  if (status !== 0) {
    if (flags.length === 0 && text.includes('--salvage')) return recover(keys, ['--salvage'])
    // The reason must not send the operator to the command that has just failed.
    expect(text).toMatch(/restore a backup/)
    expect(text).not.toContain('--salvage')
    return 'no keys, told'
  }
  await cluster.start('n1')
  if ((await countLost(keys)) === 0) return 'all keys'
  expect(text).toMatch(/unreadable {2}|do not match its digest|are lost, and no other node may have them/)
  return 'some lost, told'
}

async function startAndFollowAdvice(keys: ReadonlyMap<string, string>): Promise<string> {
  await cluster.start('n1')
  const advice = await eventually('the node to serve, or to advise a recovery', () => {
    const node = cluster.node('n1')
    if (node.notReadyReasons().length === 0) return 'serves'
    const steps = node.diagnosis().flatMap(({ steps, ifLost }) => [...steps, ...(ifLost?.steps ?? [])])
    return steps.find(({ action }) => action === 'recover')
  })
  if (advice === 'serves') {
    expect(await countLost(keys)).toBe(0)
    return 'serves: all keys'
  }
  await stop()
  return `${advice.salvage ? 'salvage' : 'recover'}: ${await recover(keys, advice.salvage ? ['--salvage'] : [])}`
}

const cases = kinds
  .flatMap((kind) =>
    ['deleted', 'emptied'].flatMap((how) => moments.map((moment) => ({ ...kind, how, moment }))),
  )
  // LevelDB maps its tables, so emptying one can end this process with SIGBUS. For the files, that is a kill.
  .filter(({ kind, how, moment }) => !(kind.endsWith('.ldb') && how === 'emptied' && moment === 'running'))

it.each(cases)(
  `keeps all keys or reports a loss: $kind $how, node $moment (seed ${seed})`,
  async ({ kind, pattern, at, losesNothing, how, moment }) => {
    const keys = new Map(agedKeys)
    copy(join(images, moment === 'killed' ? 'killed' : 'stopped'), data)
    if (moment === 'running') {
      await cluster.start('n1')
      await age(keys)
    }
    const paths = filesBelow(data)
      .filter((path) => pattern.test(path))
      .slice(at)
    expect(paths).not.toEqual([])
    for (const path of paths) (how === 'deleted' ? rmSync : truncateSync)(path)
    await stop()
    copy(data, join(images, 'damaged'))
    const afterBackup = await backUp(keys)
    const afterStart = await startAndFollowAdvice(keys)
    copy(join(images, 'damaged'), data)
    const afterSalvage = await recover(keys, ['--salvage'])
    if (process.env['TRIVET_OUTCOMES'] !== undefined)
      process.stdout.write(`| ${[kind, how, moment, afterBackup, afterStart, afterSalvage].join(' | ')} |\n`)
    // A start must not destroy what a salvage could have saved.
    if (losesNothing.includes(moment) || afterSalvage === 'all keys') expect(afterStart).toContain('all keys')
    if (afterSalvage === 'some lost, told') expect(afterStart).not.toContain('no keys')
  },
)
