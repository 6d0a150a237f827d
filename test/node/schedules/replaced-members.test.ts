// A node comes back with a copy of its data that knows none of the current members. Only its configuration
// file names them (rule 15).

import { setTimeout as delay } from 'node:timers/promises'
import { expect, it } from 'vitest'
import type { TransportHandlers } from '../../../src/node/transport.ts'
import type { SimulatedCluster } from '../../support/simulated-cluster.ts'
import { inVirtualTime } from '../../support/virtual-time.ts'
import {
  addVoter,
  copy,
  makeLeader,
  readWithRetries,
  remove,
  soon,
  startScheduleCluster,
  write,
} from './steps.ts'

const ignoringHandlers: TransportHandlers = {
  message: () => {},
  partialMessage: () => {},
  connected: () => {},
  disconnected: () => {},
  request: async () => ({ type: 'refused', reason: 'n4 answers nothing' }),
  refused: () => {},
  refusedByPeer: () => {},
  claimedByOtherCluster: () => {},
}

/**
 * Restores n3 from an old copy, and leaves it stopped. The copy knows n1 and n2, which n4 and n5 have
 * replaced since.
 */
async function putBackAfterReplacements(): Promise<SimulatedCluster> {
  const cluster = await startScheduleCluster()
  await write(cluster, 'n3', 'early')
  await delay(1000)
  const putBack = await copy(cluster, 'n3')
  await addVoter(cluster, 'n4')
  await addVoter(cluster, 'n5')
  await makeLeader(cluster, 'n4')
  for (const id of ['n1', 'n2']) {
    await cluster.node('n4').removeMember(id, soon())
    await cluster.crash(id)
  }
  await write(cluster, 'n4', 'paid')
  await putBack()
  cluster.list('n3', ['n3', 'n4', 'n5'])
  return cluster
}

it(
  'a node restored from a disk copy whose peers have all been replaced since rejoins only with --restored (rule 15)',
  inVirtualTime(async () => {
    await using cluster = await putBackAfterReplacements()
    await cluster.start('n3')
    await delay(3000)
    expect(cluster.network.isConnected('peer-n3', 'peer-n4')).toBe(false)
    await cluster.crash('n3')
    await cluster.start('n3', { restored: true })
    expect(await readWithRetries(cluster, 'n3', 'paid', 10_000)).toEqual({ value: 'v' })
  }),
)

it(
  'a node that has lost its log catches up from the peers in its configuration file after all its former peers were replaced',
  inVirtualTime(async () => {
    await using cluster = await putBackAfterReplacements()
    await remove(cluster, 'n3', /^log$/)
    await cluster.start('n3')
    expect(await readWithRetries(cluster, 'n3', 'paid', 10_000)).toEqual({ value: 'v' })
  }),
)

it(
  'a node started with --restored accepts non-members that its configuration file lists, but only until it finds a leader',
  inVirtualTime(async () => {
    await using cluster = await startScheduleCluster()
    await cluster.build('n4')
    const clusterId = cluster.node('n1').cluster().id
    await cluster.crash('n1', 'n2', 'n3')
    const nonMember = cluster.network.transport('peer-n4', { clusterId, id: 'n4', incarnation: 1 })
    nonMember.setPeers([{ peer: 'peer-n3', id: 'n3', addresses: [cluster.address('n3').p2p] }])
    await nonMember.start(ignoringHandlers)
    await cluster.start('n3', { restored: true })
    await delay(100)
    expect(nonMember.isConnected('peer-n3')).toBe(true)
    await cluster.start('n1')
    await cluster.start('n2')
    await cluster.ready(['n3'])
    expect(nonMember.isConnected('peer-n3')).toBe(false)
  }),
)
