// Measures listings on one node: by their length, or while a store ages. docs/internals/benchmarks.md has the method.
//
//   node bench/reads.ts lengths [--longest 100000] [--release DIR]
//   node bench/reads.ts aging [--seconds 1200] [--release DIR]

import assert from 'node:assert/strict'
import { setTimeout as delay } from 'node:timers/promises'
import { parseArgs } from 'node:util'
import type { Store } from '../src/sdk/index.ts'
import { pairs, thousands, times } from './programs/program.ts'
import { spreadOf } from './statistics.ts'
import { Cluster } from './systems/cluster.ts'
import { thisTrivet, trivetAt } from './systems/trivet.ts'

const { values, positionals } = parseArgs({
  allowPositionals: true,
  options: {
    release: { type: 'string' },
    longest: { type: 'string', default: '100000' },
    seconds: { type: 'string', default: '1200' },
  },
})

async function millisecondsOf(call: () => Promise<unknown>): Promise<number> {
  const start = performance.now()
  await call()
  return performance.now() - start
}

async function measureLengths(cluster: Cluster, store: Store): Promise<void> {
  const lengths = [100, 999, 1000, 1001, 10_000, 100_000, 1_000_000].filter(
    (length) => length <= Number(values.longest),
  )
  for (const length of lengths)
    for (const group of thousands(pairs(`${length}/`, length))) await store.setMany(group)
  await delay(3000)
  console.log('keys\tµs/key\tnode CPU µs/key\tbytes written\tpeak MB of the node')
  for (const isWarmUp of [true, false]) {
    for (const length of lengths) {
      const writtenBefore = await cluster.writtenBytesPerNode()
      const cpuBefore = await cluster.threadSeconds()
      let keyCount = 0
      let peak = 0
      const list = async () => {
        for await (const _ of store.entries({ prefix: `${length}/` }))
          if (++keyCount % 5000 === 0) peak = Math.max(peak, ...(await cluster.residentMegabytes('RssAnon')))
      }
      const samples: number[] = []
      while (samples.length < Math.max(3, 20_000 / length)) samples.push(await millisecondsOf(list))
      assert.equal(keyCount, samples.length * length)
      const cpu = (1e6 * ((await cluster.threadSeconds()) - cpuBefore)) / keyCount
      const written = (await cluster.writtenBytesPerNode()) - writtenBefore
      const time = (1000 * spreadOf(samples).median) / length
      if (!isWarmUp)
        console.log([length, time.toFixed(1), cpu.toFixed(1), written, peak.toFixed(0)].join('\t'))
    }
  }
}

/** Every 100 ms: 20 keys that expire, 15 new jobs, and 15 deleted jobs. That is 500 writes a second. */
function writeStep(store: Store, step: number): Promise<unknown> {
  const jobsOf = (at: number) => pairs(`queue/${1e8 + at}/`, 15)
  return Promise.all([
    ...pairs(`rate/${(step * 7919) % 100_003}/`, 20).map(([key, value]) =>
      store.set(key, value, { ttl: '5s' }),
    ),
    ...jobsOf(step).map(([key, value]) => store.set(key, value)),
    ...jobsOf(step - 10).map(([key]) => store.delete(key)),
  ])
}

async function measureAging(cluster: Cluster, store: Store): Promise<void> {
  await store.setMany(pairs('config/', 15))
  // The first listing ends just before the deleted jobs, the second begins with them, and the third is among
  // expired keys.
  const queries = [{ prefix: 'config/' }, { prefix: 'queue/', limit: 1 }, { prefix: 'rate/', limit: 15 }]
  for (const query of times(300, () => queries).flat()) await store.list(query)
  const samples = queries.map((): number[] => [])
  console.log('seconds\tsettings, ms\tqueue head, ms\tcounters, ms\tstate, MB\tall files, MB')
  const start = performance.now()
  for (let step = 1; step <= 10 * Number(values.seconds); step++) {
    await writeStep(store, step)
    const at = step % queries.length
    samples[at]?.push(await millisecondsOf(() => store.list(queries[at])))
    await delay(Math.max(0, start + 100 * step - performance.now()))
    if (step !== 100 && step % 600 !== 0) continue
    const medians = samples.map((all) => spreadOf(all.splice(0)).median.toFixed(2))
    const sizes = [/state-/, /./].map((pattern) => (cluster.bytesOnDisk(pattern) / 1e6).toFixed(0))
    console.log([((performance.now() - start) / 1000).toFixed(0), ...medians, ...sizes].join('\t'))
  }
}

const measure = new Map([
  ['lengths', measureLengths],
  ['aging', measureAging],
]).get(positionals[0] ?? '')
if (measure === undefined) throw new Error('Pass lengths or aging.')
await using cluster = await Cluster.start(await (values.release ? trivetAt(values.release) : thisTrivet()), 1)
const target = cluster.layout.client(cluster.urls)
assert(target.type === 'trivet')
const sdk: typeof import('../src/sdk/index.ts') = await import(target.sdk)
await using client = sdk.connect({ endpoints: [...cluster.urls], token: target.token, timeout: '60s' })
// The store `default` keeps a history, which grows by design.
await client.createStore({ name: 'plain' })
await measure(cluster, client.store('plain'))
