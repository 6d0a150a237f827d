// Two members have different states, and no majority can say which one is right (rule 9).

import { setTimeout as delay } from 'node:timers/promises'
import { expect, it } from 'vitest'
import type { SimulatedCluster } from '../../support/simulated-cluster.ts'
import { inVirtualTime } from '../../support/virtual-time.ts'
import { heldBy, startCluster, write } from './steps.ts'

/** The node receives entries with another amount, as after a flipped bit in memory. So its state still matches its own digest. */
function garble(cluster: SimulatedCluster, id: string): void {
  cluster.network.change({
    tap(_, to, sent) {
      if (to !== `peer-${id}` || sent.type !== 'raft' || sent.message.type !== 'append') return
      const entries = sent.message.entries.map((entry) => {
        if (entry.type !== 'commands') return entry
        const text = Buffer.from(entry.data).toString('latin1')
        return { ...entry, data: Buffer.from(text.replace('EUR 100', 'EUR 900'), 'latin1') }
      })
      Object.assign(sent.message, { entries })
    },
  })
}

it(
  'keeps the right state when a third member needs a snapshot during the dispute',
  inVirtualTime(async () => {
    await using cluster = await startCluster({ parts: { segmentBytes: 4096, keepBytes: 1024 } })
    const leader = await cluster.leader()
    const [faulty = '', away = ''] = cluster.ids.filter((id) => id !== leader)
    await cluster.crash(away)
    garble(cluster, faulty)
    await write(cluster, leader, 'balance', 'EUR 100')
    // Until the log no longer has what the third member lacks.
    for (let turn = 0; turn < 70; turn++) {
      await write(cluster, leader, 'filler', 'x'.repeat(500))
      await delay(1000)
    }
    expect(await heldBy(cluster, faulty, 'balance')).toBe('EUR 900')
    await cluster.start(away)
    await delay(30_000)
    expect(await heldBy(cluster, leader, 'balance')).toBe('EUR 100')
    expect(await heldBy(cluster, away, 'balance')).not.toBe('EUR 900')
  }),
)
