// Tests that clients' reads throttle a node's snapshot sender. A simulated machine always reports a busy
// event loop.

import { expect, it } from 'vitest'
import { eventually } from '../../../src/testing/eventually.ts'
import { SimulatedCluster } from '../../support/simulated-cluster.ts'
import { inVirtualTime } from '../../support/virtual-time.ts'

const sleep = (ms: number) => new Promise((resolve) => setTimeout(resolve, ms))

/** Returns how many virtual milliseconds the transfer of a snapshot of three chunks takes. */
async function transferMs({ isRead }: { readonly isRead: boolean }): Promise<number> {
  const loggedAt = new Map<string, number>()
  await using cluster = await SimulatedCluster.start({
    seed: 4,
    electionMs: 1000,
    bootstrapRecord: { valueBytes: 2 ** 20, heartbeatMs: 100 },
    parts: { segmentBytes: 4096, keptLogBytes: 0 },
    onLog: (_, message) => loggedAt.set(message, performance.now()),
  })
  const leader = await cluster.leader()
  const [straggler = '', source = ''] = cluster.ids.filter((id) => id !== leader)
  await cluster.stop(straggler)
  for (let n = 0; n < 4; n++) await cluster.set(leader, `key-${n}`, 'x'.repeat(600_000))
  // Restart the other nodes, because after a start they keep no log entries for a member that has sent no
  // status.
  await cluster.crash(leader, source)
  await Promise.all([leader, source].map((id) => cluster.start(id)))
  await cluster.ready([leader, source])
  await sleep(2000)
  for (const id of cluster.ids) cluster.machine(id).diskLatencyFactor = 0
  cluster.network.change({ delay: { min: 40, max: 40 } })
  await cluster.start(straggler)
  await eventually('the installation', async () => {
    for (const id of isRead ? [leader, source] : [])
      await cluster.node(id).state.get('default', Buffer.from('absent'))
    return loggedAt.has('installed a snapshot')
  })
  return (
    (loggedAt.get('the snapshot is complete and synced') ?? 0) - (loggedAt.get('receiving a snapshot') ?? 0)
  )
}

it(
  'sends a snapshot more slowly while a client reads',
  inVirtualTime(async () => {
    const alone = await transferMs({ isRead: false })
    // One pause of the sender is about a third of a round trip.
    expect(await transferMs({ isRead: true })).toBeGreaterThan(alone + 25)
  }),
)
