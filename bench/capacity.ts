// Measures one node at each of several numbers of keys, and prints the figures side by side as Markdown, also after Ctrl-C.
//
// `npm run bench:capacity -- [--keys 1000000,10000000] [--seconds 8] [--trivet CHECKOUT]`. The node is filled once: it is measured at the
// first number, and then filled on.

import { randomBytes } from 'node:crypto'
import { once } from 'node:events'
import { get, type IncomingMessage } from 'node:http'
import { parseArgs } from 'node:util'
import { findLoadTool } from './loads/http-load.ts'
import { keyName, prepare } from './loads/keys.ts'
import { table } from './report/markdown.ts'
import { inWords } from './scenarios/large.ts'
import { startGrowing } from './systems/growing.ts'
import { output } from './systems/processes.ts'
import { thisTrivet, trivetAt } from './systems/trivet.ts'

const { values: options } = parseArgs({
  options: {
    keys: { type: 'string', default: '1000000,10000000' },
    seconds: { type: 'string', default: '8' },
    trivet: { type: 'string' },
  },
})
const sizes = options.keys.split(',').map(Number)
const valueBytes = 256
const keysPerTransaction = 1_000
const concurrency = 4
const node = 'n1'

/** The figures of each row, one for each size that was measured. */
const rows = new Map<string, string[]>()

function record(what: string, value: number, digits = 0): void {
  const shown = value.toLocaleString('en', { minimumFractionDigits: digits, maximumFractionDigits: digits })
  console.error(`${process.uptime().toFixed(0)} s: ${what}: ${shown}`)
  rows.set(what, [...(rows.get(what) ?? []), shown])
}

function printTable(): void {
  const lines = [...rows].map(([what, cells]) => [what, ...sizes.map((_, at) => cells[at] ?? '–')])
  console.log(table(['', ...sizes.map(inWords)], lines, 1).join('\n'))
}

const trivet = await (options.trivet === undefined ? thisTrivet() : trivetAt(options.trivet))
const tool = await findLoadTool()
await using growing = await startGrowing(trivet, { founders: 1, spares: sizes.length })
const { cluster, client } = growing

/** Writes the keys in their order, which costs LevelDB least. */
async function fill(from: number, to: number): Promise<void> {
  const store = client.store('default')
  const [startedAt, cpuBefore] = [performance.now(), await cluster.cpuSeconds()]
  let next = from
  const writer = async () => {
    while (next < to) {
      const [first, length] = [next, Math.min(keysPerTransaction, to - next)]
      next += length
      const bytes = randomBytes(length * valueBytes)
      const value = (at: number) => bytes.subarray(at * valueBytes, (at + 1) * valueBytes)
      const pairs = Array.from({ length }, (_, at) => [keyName(first + at), value(at)] as const)
      await store.setMany(pairs)
      if ((first + length) % 1_000_000 === 0)
        console.error(`${process.uptime().toFixed(0)} s: ${inWords(first + length)}`)
    }
  }
  await Promise.all(Array.from({ length: concurrency }, writer))
  record('keys a second while filling', (1000 * (to - from)) / (performance.now() - startedAt))
  record('µs of CPU for each', (1e6 * ((await cluster.cpuSeconds()) - cpuBefore)) / (to - from))
}

async function measureLoad(verb: 'PUT' | 'GET', keys: number): Promise<void> {
  const exchanges = prepare(cluster.layout, { reads: verb === 'GET' ? 1 : 0, keys, valueBytes })
  const run = (seconds: number) => tool.run({ urls: cluster.urls, exchanges, keys, connections: 64, seconds })
  await run(Math.ceil(Number(options.seconds) / 4))
  const { requests, failed, seconds, p99 } = await run(Number(options.seconds))
  if (failed > 0) throw new Error(`${failed} ${verb}s failed.`)
  record(`random ${verb}s a second, 64 connections`, requests / seconds)
  record(`p99 of these ${verb}s, ms`, p99)
}

async function measureSpace(): Promise<void> {
  const fields = {
    VmRSS: 'resident memory',
    VmHWM: 'its peak',
    RssAnon: 'memory without mapped files',
  } as const
  for (const field of ['VmRSS', 'VmHWM', 'RssAnon'] as const)
    record(`${fields[field]}, MB`, Math.max(...(await cluster.residentMegabytes(field))))
  // `du` fails if a compaction removes a file meanwhile, but still prints the sum.
  const kibibytes = await output({ command: 'sh', args: ['-c', 'du -sk "$0" || true', growing.dataOf(node)] })
  record('disk, MB', (Number.parseInt(kibibytes, 10) * 1024) / 1e6)
}

async function measureBackup(): Promise<void> {
  const startedAt = performance.now()
  const request = get(`${cluster.url(node)}/v1/backup`, {
    headers: cluster.layout.get('').headers,
    agent: false,
  })
  const [response]: IncomingMessage[] = await once(request, 'response')
  if (response?.statusCode !== 200) throw new Error(`The backup was refused: ${response?.statusCode}`)
  let bytes = 0
  for await (const piece of response) bytes += piece.length
  record('backup, s', (performance.now() - startedAt) / 1000, 1)
  record('size of the backup, MB', bytes / 1e6)
}

async function measureNewMember(): Promise<void> {
  const id = await growing.addReplica()
  const startedAt = performance.now()
  await cluster.ready([id], 3_600)
  record('a new member, from its start until ready, s', (performance.now() - startedAt) / 1000, 1)
  if ((await cluster.layout.snapshotsTaken(cluster.url(id))) === 0)
    console.error(`${id} caught up through the log, without a snapshot.`)
  await growing.removeReplica(id)
}

process.once('exit', printTable)
for (const [at, keys] of sizes.entries()) {
  await fill(sizes[at - 1] ?? 0, keys)
  await measureLoad('PUT', keys)
  await measureLoad('GET', keys)
  await measureSpace()
  record('restart, s', await cluster.restart(node, 'SIGTERM'), 1)
  record('start after a kill, s', await cluster.restart(node, 'SIGKILL'), 1)
  await measureNewMember()
  await measureBackup()
}
