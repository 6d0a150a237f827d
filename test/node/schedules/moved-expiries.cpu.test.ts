// The leader removes each key when its moved TTL ends, whatever has happened to its hints in memory (rule 23).

import { setTimeout as delay } from 'node:timers/promises'
import { expect, it } from 'vitest'
import { expiryRange } from '../../../src/store/rows/row-keys.ts'
import { decodeExpiry } from '../../../src/store/rows/rows.ts'
import type { SimulatedCluster } from '../../support/simulated-cluster.ts'
import { inVirtualTime } from '../../support/virtual-time.ts'
import { makeLeader, repair, startScheduleCluster, write } from './steps.ts'

/** Each fault hits n1 while n2 leads and moves the expiries. */
const faults: Record<string, (cluster: SimulatedCluster, move: () => Promise<void>) => Promise<void>> = {
  'a change of leader': (_, move) => move(),
  async 'a restart'(cluster, move) {
    await move()
    await cluster.losePower('n1')
    await cluster.start('n1')
  },
  async 'a snapshot'(cluster, move) {
    cluster.partition(['n1'], ['n2', 'n3'])
    await move()
    for (let round = 0; round < 70; round++) {
      await write(cluster, 'n2', 'filler', 'x'.repeat(500))
      await delay(1000)
    }
    cluster.network.heal()
    await delay(5000)
    expect(cluster.node('n1').metrics().snapshots.installed).toBe(1)
  },
  async 'a repair of the log'(cluster, move) {
    await move()
    await repair(cluster, 'n1')
  },
  async 'a repair of the state'(cluster, move) {
    // Only a repeated error replaces the state.
    for (let round = 0; round < 2; round++) {
      cluster.level('n1').failWrite(1, 'corruption')
      await move()
      await delay(10_000)
    }
    expect(cluster.node('n1').metrics().repairs.state).toBeGreaterThan(0)
  },
}

const keys = Array.from({ length: 30 }, (_, n) => n)

/** Reads LevelDB, because a client's read hides an expired key that was never removed. */
async function storedKeys(cluster: SimulatedCluster, id: string): Promise<number[]> {
  const rows = await cluster.level(id).iterator(expiryRange(0)).all()
  return rows.map((row) => Number(Buffer.from(decodeExpiry(...row).key).toString())).sort((a, b) => a - b)
}

it.each(Object.entries(faults))(
  'removes keys with moved TTLs on time after %s',
  inVirtualTime(async (_, fault) => {
    await using cluster = await startScheduleCluster({ parts: { segmentBytes: 4096, keptLogBytes: 1024 } })
    await makeLeader(cluster, 'n1')
    const begun = performance.now()
    const msUntilRound = (round: number) => Math.round(begun + 95_000 + 10_000 * round - performance.now())
    const expiry = (n: number, round: number) => ({ key: `${n}`, ttl: msUntilRound(round) + (n % 500) })
    await Promise.all(keys.map((n) => cluster.change('n1', { type: 'set', value: 'v', ...expiry(n, 1) })))
    await delay(2000)
    await makeLeader(cluster, 'n2')
    await fault(cluster, async () => {
      await Promise.all(keys.map((n) => cluster.change('n2', { type: 'touch', ...expiry(n, n % 3) })))
    })
    await makeLeader(cluster, 'n1')
    for (let round = 0; round <= 3; round++) {
      await delay(msUntilRound(round) - 100)
      for (const id of cluster.ids)
        expect(await storedKeys(cluster, id), `${id} before round ${round}`).toEqual(
          keys.filter((n) => n % 3 >= round),
        )
    }
  }),
)
