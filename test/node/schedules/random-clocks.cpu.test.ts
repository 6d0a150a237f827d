// Nodes crash, freeze, are cut off and hand over, while wall clocks are set at random. Between any two committed
// entries, the log time must not advance by more than the time that has passed (rule 23).
//
// The schedules leave out the rule's one exception. So either one process keeps running where the others can hear
// it, or only one clock is wrong. `TRIVET_SEEDS=300` tries more seeds.

import { setTimeout as delay } from 'node:timers/promises'
import { expect, it } from 'vitest'
import { EntryReader } from '../../../src/store/commands/entry-data.ts'
import { Random } from '../../../src/testing/simulator/random.ts'
import type { SimulatedCluster } from '../../support/simulated-cluster.ts'
import { inVirtualTime } from '../../support/virtual-time.ts'
import { cutOff, hour, minute, setClocks } from './clock-steps.ts'
import { soon, startScheduleCluster, unlessRefused, write } from './steps.ts'

const seeds = Array.from({ length: Number(process.env['TRIVET_SEEDS'] ?? 12) }, (_, n) => n + 1)
const clockErrors = [0, 0, 10_000, -10_000, 10 * minute, -10 * minute, 24 * hour, -24 * hour]

/** Bounds of an entry's lag, which is the real time at which its leader has made it, minus its log time. */
type Lag = { readonly least: number; readonly most: number }

/** Writes the present real time, so that the entry shows when its write was sent. */
function writeTime(cluster: SimulatedCluster, id: string): void {
  cluster.set(id, 'key', `sent at ${Date.now()}.`, 500).catch(() => 'the node is down, or has no leader')
}

/** Returns the lag of each entry that is sent, by its index and term. */
function recordLags(cluster: SimulatedCluster): ReadonlyMap<string, Lag> {
  const lags = new Map<string, Lag>()
  const lagOf = (data: Uint8Array): Lag => {
    const { time } = new EntryReader(data)
    const sentAt = [
      ...Buffer.from(data)
        .toString('latin1')
        .matchAll(/sent at (\d+)/g),
    ].map(([, at]) => Number(at))
    return { least: Math.max(...sentAt) - time, most: Date.now() - time }
  }
  cluster.network.change({
    tap(_from, _to, sent) {
      if (sent.type !== 'raft' || sent.message.type !== 'append') return
      for (const entry of sent.message.entries)
        if (entry.type === 'commands')
          lags.getOrInsertComputed(`${entry.index}/${entry.term}`, () => lagOf(entry.data))
    },
  })
  return lags
}

async function runSchedule(cluster: SimulatedCluster, random: Random, hasSurvivor: boolean): Promise<void> {
  const { ids } = cluster
  const running = new Set(ids)
  const any = () => random.pick(ids)
  const survivor = hasSurvivor ? any() : undefined
  const wrongClock = any()
  const awake = () => [...running].filter((id) => !cluster.machine(id).process.isFrozen)
  const thaw = () => running.forEach((id) => void cluster.machine(id).process.thaw())
  const crash = (some: readonly string[]) =>
    cluster.crash(...some.filter((id) => id !== survivor && running.delete(id)))
  const start = async (some: readonly string[]) => {
    if (survivor !== undefined) {
      cluster.network.heal()
      cluster.machine(survivor).process.thaw()
    }
    for (const id of some.filter((one) => !running.has(one))) {
      await cluster.start(id)
      running.add(id)
    }
  }
  const maySilence = () =>
    !hasSurvivor || ids.every((id) => running.has(id) && cluster.node(id).leader !== undefined)
  const setSomeClocks = () =>
    setClocks(
      cluster,
      random.pick(clockErrors),
      hasSurvivor ? random.pick([ids, [any()], [any(), any()]]) : [wrongClock],
    )
  const steps: readonly (() => unknown)[] = [
    () => crash([any()]),
    () => crash(ids),
    () => start([any()]),
    () => start(ids),
    () => start(ids),
    () => maySilence() && running.size > 0 && cluster.machine(random.pick([...running])).process.freeze(),
    thaw,
    () => maySilence() && cutOff(cluster, any()),
    () => cluster.network.heal(),
    () => awake().forEach((id) => void unlessRefused(cluster.node(id).transferLeadership(any(), soon()))),
    setSomeClocks,
    setSomeClocks,
    setSomeClocks,
  ]
  for (let n = 0; n < 40; n++) {
    await random.pick(steps)()
    if (random.happens(0.6)) for (const id of awake()) writeTime(cluster, id)
    await delay(random.pick([1, 5, 50, 600, 1500, 4000]))
  }
  cluster.network.heal()
  thaw()
  await start(ids)
}

it.each(seeds)(
  'the log time never gains on the real time: seed %i (rule 23)',
  inVirtualTime(async (seed) => {
    await using cluster = await startScheduleCluster({ seed })
    const lags = recordLags(cluster)
    await write(cluster, 'n1', 'key', `sent at ${Date.now()}.`)
    await runSchedule(cluster, new Random(Math.imul(seed, 0x2c1b3c6d)), seed % 2 === 0)
    await write(cluster, 'n1', 'last')
    const log = cluster.node('n1').internals?.replica.raft.log
    const committedLags = Array.from(
      { length: log?.commitIndex ?? 0 },
      (_, n) => lags.get(`${n + 1}/${log?.term(n + 1)}`) ?? [],
    ).flat()
    expect(committedLags.length).toBeGreaterThan(2)
    const gains = committedLags.map(
      ({ most }, n) => Math.max(...committedLags.slice(0, n).map(({ least }) => least)) - most,
    )
    expect(Math.max(...gains)).toBeLessThanOrEqual(2)
  }),
)
