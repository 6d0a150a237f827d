// Measures one node with very many keys: disk, memory, cost of an operation, and time to start.
//
// `npm run bench:capacity -- [--keys 10000000] [--data DIR] [--only load,restart,kill] [--seconds 5] [--trivet CHECKOUT]`.
// `--data` keeps the filled directory, so that a later run with the same directory skips the fill.

import { randomBytes } from 'node:crypto'
import { parseArgs } from 'node:util'
import { connect } from '../src/sdk/index.ts'
import { findLoadTool } from './loads/http-load.ts'
import { keyName, prepare } from './loads/keys.ts'
import { Cluster } from './systems/cluster.ts'
import { output, temporaryDirectory } from './systems/processes.ts'
import { thisTrivet, trivetAt } from './systems/trivet.ts'

const { values: options } = parseArgs({
  options: {
    keys: { type: 'string', default: '10000000' },
    data: { type: 'string' },
    only: { type: 'string', default: 'load,restart,kill' },
    seconds: { type: 'string', default: '5' },
    trivet: { type: 'string' },
  },
})
const keys = Number(options.keys)
const directory = options.data ?? temporaryDirectory()
const valueBytes = 256
const keysPerTransaction = 1_000
const concurrency = 4

/** Writes the keys in their order, which costs LevelDB least. Continues where an earlier run ended. */
async function fill(cluster: Cluster): Promise<void> {
  const target = cluster.layout.client(cluster.urls)
  if (target.type !== 'trivet') throw new Error('The system must be Trivet.')
  await using client = connect({ endpoints: target.endpoints, token: target.token, timeout: 120_000 })
  const store = client.store('default')
  const write = (from: number) => {
    const length = Math.min(keysPerTransaction, keys - from)
    const bytes = randomBytes(length * valueBytes)
    const value = (at: number) => bytes.subarray(at * valueBytes, (at + 1) * valueBytes)
    return store.setMany(Array.from({ length }, (_, at) => [keyName(from + at), value(at)] as const))
  }
  const filled = await store.get('filled')
  for (let next = filled ? Number(Buffer.from(filled).toString()) : 0; next < keys; ) {
    const [from, end] = [next, Math.min(keys, next + 500_000)]
    const [startedAt, cpuBefore] = [performance.now(), await cluster.cpuSeconds()]
    const writer = async () => {
      while (next < end) {
        const first = next
        next = Math.min(end, next + keysPerTransaction)
        await write(first)
      }
    }
    await Promise.all(Array.from({ length: concurrency }, writer))
    await store.set('filled', String(end))
    const [seconds, cpu] = [(performance.now() - startedAt) / 1000, (await cluster.cpuSeconds()) - cpuBefore]
    console.log(`filled to ${end}: ${rate(end - from, { seconds, cpu })}, ${await usage(cluster)}`)
  }
}

function rate(count: number, { seconds, cpu }: { readonly seconds: number; readonly cpu: number }): string {
  return `${(count / seconds).toFixed(0)}/s, ${((cpu / count) * 1e6).toFixed(0)} µs of CPU each`
}

async function usage(cluster: Cluster): Promise<string> {
  const [resident = 0] = await cluster.residentMegabytes()
  // `du` fails if a compaction removes a file meanwhile, but still prints the sum.
  const kibibytes = await output({ command: 'sh', args: ['-c', 'du -sk "$0" || true', directory] })
  const disk = (Number.parseInt(kibibytes, 10) * 1024) / 1e6
  return `${disk.toFixed(0)} MB on disk, ${resident.toFixed(0)} MB resident`
}

async function measureLoad(cluster: Cluster): Promise<void> {
  const tool = await findLoadTool()
  for (const verb of ['GET', 'PUT']) {
    const total = { requests: 0, seconds: 0, cpu: 0, p99: 0 }
    // Each second has a new sample of keys, so that the node's caches do not hold them. The first warms up.
    for (let second = 0; second <= Number(options.seconds); second++) {
      const exchanges = prepare(cluster.layout, { reads: verb === 'GET' ? 1 : 0, keys, valueBytes })
      const before = await cluster.cpuSeconds()
      const load = await tool.run({ urls: cluster.urls, exchanges, connections: 64, seconds: 1 })
      if (load.failed > 0) throw new Error(`${load.failed} ${verb}s failed.`)
      if (second === 0) continue
      total.requests += load.requests
      total.seconds += load.seconds
      total.cpu += (await cluster.cpuSeconds()) - before
      total.p99 = Math.max(total.p99, load.p99)
    }
    const p99 = `worst p99 ${total.p99.toFixed(0)} ms`
    console.log(`random ${verb}: ${rate(total.requests, total)}, ${p99}, ${await usage(cluster)}`)
  }
}

async function stop(cluster: Cluster, signal: NodeJS.Signals): Promise<void> {
  cluster.signal('n1', signal)
  await cluster.ended('n1')
}

async function measureStart(cluster: Cluster, signal: NodeJS.Signals): Promise<void> {
  await stop(cluster, signal)
  const startedAt = performance.now()
  cluster.spawn('n1')
  await cluster.ready(cluster.ids, 3_600)
  const [seconds, cpu] = [(performance.now() - startedAt) / 1000, await cluster.cpuSeconds()]
  console.log(
    `start after ${signal}: ${seconds.toFixed(1)} s, ${cpu.toFixed(1)} s of CPU, ${await usage(cluster)}`,
  )
}

const trivet = await (options.trivet === undefined ? thisTrivet() : trivetAt(options.trivet))
await using cluster = await Cluster.start({ ...trivet, layOut: () => trivet.layOut(directory, 1) }, 1)
await fill(cluster)
const steps = options.only.split(',')
if (steps.includes('load')) await measureLoad(cluster)
if (steps.includes('restart')) await measureStart(cluster, 'SIGTERM')
if (steps.includes('kill')) await measureStart(cluster, 'SIGKILL')
await stop(cluster, 'SIGTERM')
