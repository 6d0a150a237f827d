// A read replica names a node as its leader, although that node does not lead (rule 15).

import { setTimeout as delay } from 'node:timers/promises'
import { expect, it } from 'vitest'
import type { SimulatedCluster } from '../../support/simulated-cluster.ts'
import { inVirtualTime } from '../../support/virtual-time.ts'
import { makeLeader, soon, startScheduleCluster } from './steps.ts'

/** Starts two voters and the read replica r1. The leader is n1. */
async function startWithReadReplica(): Promise<SimulatedCluster> {
  const cluster = await startScheduleCluster({ nodes: 2 })
  await cluster.build('r1')
  await cluster.node('n1').addMember({ ...cluster.address('r1'), readOnly: true }, soon())
  await cluster.start('r1')
  await cluster.ready()
  await makeLeader(cluster, 'n1')
  return cluster
}

it.each([
  { reconnects: true, problem: 'twin' },
  { reconnects: false, problem: undefined },
])(
  'stops a node that a read replica keeps naming as its leader, but only if their connection keeps changing: $reconnects',
  inVirtualTime(async ({ reconnects, problem }) => {
    await using cluster = await startWithReadReplica()
    await cluster.crash('n1', 'n2')
    // Make r1 report what it would report while it follows a second process with the key of n1.
    let commitIndex = 100
    cluster.network.change({
      tap(from, _, sent) {
        if (from !== 'peer-r1' || sent.type !== 'status') return
        commitIndex += 1
        Object.assign(sent, { leader: 'n1', commitIndex })
      },
    })
    await cluster.start('n1')
    for (let round = 0; round < 10; round++) {
      await delay(1500)
      if (reconnects) cluster.network.breakConnection('peer-n1', 'peer-r1')
    }
    expect(cluster.failure('n1')).toEqual(
      problem && expect.objectContaining({ finding: expect.objectContaining({ problem }) }),
    )
  }),
)

it(
  'does not stop a restarted leader without a quorum whose read replica is paused and reconnects several times',
  inVirtualTime(async () => {
    await using cluster = await startWithReadReplica()
    const replicaProcess = cluster.machine('r1').process
    replicaProcess.freeze()
    await cluster.crash('n1', 'n2')
    await cluster.start('n1')
    // The replica never runs for a whole election timeout, so it does not forget its leader.
    for (let round = 0; round < 6; round++) {
      cluster.network.breakConnection('peer-n1', 'peer-r1')
      await delay(1100)
      replicaProcess.thaw()
      await delay(20)
      replicaProcess.freeze()
    }
    replicaProcess.thaw()
    expect(cluster.failure('n1')).toBeUndefined()
  }),
)

it.each([
  { processes: 1, problem: 'no-quorum' },
  { processes: 2, problem: 'twin' },
])(
  'names the cause of a missing leader although a member keeps reconnecting: $problem',
  inVirtualTime(async ({ processes, problem }) => {
    await using cluster = await startWithReadReplica()
    await cluster.crash('n1')
    let round = 0
    cluster.network.change({
      tap(from, _, sent) {
        if (from === 'peer-r1' && sent.type === 'status' && round % processes === 1)
          Object.assign(sent, { log: { ...sent.log, id: 'f'.repeat(32) } })
      },
    })
    for (; round < 12; round++) {
      cluster.network.breakConnection('peer-n2', 'peer-r1')
      await delay(1500)
    }
    expect(cluster.node('n2').diagnosis()[0]?.problem).toBe(problem)
  }),
)
