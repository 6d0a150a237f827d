// A node forwards writes only after the cluster has registered the current start of its log (rules 7 and 16).

import assert from 'node:assert/strict'
import { setTimeout as delay } from 'node:timers/promises'
import { expect, it } from 'vitest'
import type { PeerMessage } from '../../../src/node/transport.ts'
import { eventually } from '../../../src/testing/eventually.ts'
import type { SimulatedCluster } from '../../support/simulated-cluster.ts'
import { inVirtualTime } from '../../support/virtual-time.ts'
import { makeLeader, startScheduleCluster, write } from './steps.ts'

function replicaOf(cluster: SimulatedCluster, id: string) {
  const replica = cluster.node(id).internals?.replica
  assert(replica !== undefined, `${id} takes part`)
  return replica
}

it(
  'a restarted member considers its restart registered with the cluster only once the entry that records it is committed',
  inVirtualTime(async () => {
    await using cluster = await startScheduleCluster()
    await makeLeader(cluster, 'n1')
    await cluster.crash('n3')
    const before = replicaOf(cluster, 'n1').status.lastIndex
    const releases = ['n1', 'n2'].map((id) => cluster.disk(id).hang('write', { path: '/data/log' }))
    await cluster.start('n3')
    await eventually('the registration', () => cluster.node('n3').status?.lastIndex === before + 1)
    await delay(50)
    const isEarly = replicaOf(cluster, 'n3').hasIncarnation
    for (const release of releases) release()
    expect(isEarly).toBe(false)
    await write(cluster, 'n3', 'key')
  }),
)

it(
  "the leader drops a forwarded write if the sender's Raft log or process is not the one registered in the configuration",
  inVirtualTime(async () => {
    await using cluster = await startScheduleCluster()
    await makeLeader(cluster, 'n1')
    const sent: PeerMessage[] = []
    cluster.network.change({ tap: (_from, _to, message) => sent.push(message) })
    await write(cluster, 'n3', 'key')
    await delay(1000)
    const forward = sent.find((message) => message.type === 'forward')
    assert(forward !== undefined, 'n3 has forwarded the write')
    const commands = forward.batch.commands.map((command) => ({ ...command, number: command.number + 1 }))
    const next = { attempt: forward.attempt + 1, batch: { ...forward.batch, commands } }
    const leader = replicaOf(cluster, 'n1')
    const { lastIndex } = leader.status
    const { identity } = replicaOf(cluster, 'n3').status
    for (const [log, appended] of [
      [{ ...identity, id: 'f'.repeat(32) }, 0],
      [{ ...identity, nonces: [1] }, 0],
      [identity, 1],
    ] as const) {
      leader.onForwardedCommands('peer-n3', next, { incarnation: 1, log })
      await delay(50)
      expect(leader.status.lastIndex - lastIndex).toBe(appended)
    }
  }),
)
