// What a read of a mirror costs, and how long a write takes to reach 100 mirrors.

import { setTimeout as sleep } from 'node:timers/promises'
import { adminTokenVariable } from '../../src/cli/dev/plan.ts'
import { connect, type Entry, type Mirror, type Store } from '../../src/sdk/index.ts'
import type { Bench, Group } from '../bench.ts'
import { percentile } from '../statistics.ts'
import { Cluster } from '../systems/cluster.ts'

const group = 'mirror'
const prefix = 'flags/'
const mirrorCount = 100
const keys = Array.from({ length: 1000 }, (_, at) => `flag-${at}`)
const passes = 10_000

// Two copies of one loop, because V8 would optimize a shared one for both receivers, and so slow down both.
function readMirror(mirror: Mirror<Entry>): number {
  let found = 0
  for (const key of keys) if (mirror.get(key) !== undefined) found += 1
  return found
}

function readMap(map: ReadonlyMap<string, Entry>): number {
  let found = 0
  for (const key of keys) if (map.get(key) !== undefined) found += 1
  return found
}

function nanosecondsPerKey(readAll: () => number): number {
  const start = performance.now()
  for (let pass = 0; pass < passes; pass++)
    if (readAll() !== keys.length) throw new Error('A key is missing.')
  return ((performance.now() - start) * 1e6) / (passes * keys.length)
}

/**
 * Writes sequentially. Returns the milliseconds from each write's call until the last mirror has it, in
 * ascending order.
 */
async function delays(store: Store, mirrors: readonly Mirror<Entry>[], seconds: number): Promise<number[]> {
  const measured: number[] = []
  for (const until = performance.now() + seconds * 1000; performance.now() < until; await sleep(10)) {
    const arrivals = mirrors.map((mirror) => {
      const { promise, resolve } = Promise.withResolvers<number>()
      return promise.finally(mirror.subscribe(() => resolve(performance.now())))
    })
    const start = performance.now()
    await store.set(`${prefix}flag-0`, String(start).padEnd(256))
    measured.push(Math.max(...(await Promise.all(arrivals))) - start)
  }
  return measured.sort((a, b) => a - b)
}

async function run({ systems: [trivet], rounds, seconds, record }: Bench): Promise<void> {
  if (trivet === undefined) return
  await using cluster = await Cluster.start(trivet)
  await using stack = new AsyncDisposableStack()
  const token = cluster.layout.nodes[0]?.start.environment?.[adminTokenVariable]
  const open = (endpoints: readonly string[]) =>
    stack.use(connect({ endpoints, token, timeout: '30s' })).store('default')
  const store = open(cluster.urls)
  await store.setMany(keys.map((key) => [prefix + key, 'on']))

  const mirror = await store.mirror({ prefix })
  const map = new Map(mirror)
  const readers = [
    [trivet.name, () => readMirror(mirror)],
    ['Map', () => readMap(map)],
  ] as const
  for (const [, readAll] of readers) nanosecondsPerKey(readAll)
  for (let round = 0; round < rounds; round++) {
    for (const [system, readAll] of readers)
      record({ group, scenario: 'get', system, figures: { nanoseconds: nanosecondsPerKey(readAll) } })
  }
  await mirror.close()

  // A client for each mirror, because the mirrors of one client would share a stream.
  const mirrors: Mirror<Entry>[] = []
  for (let at = 0; at < mirrorCount; at++)
    mirrors.push(await open([cluster.urls[at % cluster.urls.length] ?? '']).mirror({ prefix }))
  await delays(store, mirrors, seconds)
  for (let round = 0; round < rounds; round++) {
    const sorted = await delays(store, mirrors, seconds)
    const figures = { p50: percentile(sorted, 0.5), p99: percentile(sorted, 0.99) }
    record({
      group,
      scenario: `from a write to the last of ${mirrorCount} mirrors`,
      system: trivet.name,
      figures,
    })
  }
}

export const mirror: Group = {
  name: group,
  title:
    'Mirrors of 1,000 keys: a read, and the delay of a write. The mirrors share one process, and watch all nodes',
  run,
}
