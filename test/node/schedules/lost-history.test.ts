// All voters start on undeclared copies, while a read replica still announces a configuration of the history
// that they have lost. That configuration has a higher index than any of theirs (rule 7).

import { setTimeout as delay } from 'node:timers/promises'
import { expect, it } from 'vitest'
import type { SimulatedCluster } from '../../support/simulated-cluster.ts'
import { inVirtualTime } from '../../support/virtual-time.ts'
import {
  copy,
  empty,
  makeLeader,
  settleMs,
  soon,
  startNodes,
  startScheduleCluster,
  untilVoter,
  write,
} from './steps.ts'

const voters = ['n1', 'n2', 'n3']

/** What happens to n3 in the history that the voters then lose. */
const lostEvents = {
  'a later start': (cluster: SimulatedCluster) => cluster.crash('n3'),
  'another log': (cluster: SimulatedCluster) => empty(cluster, 'n3'),
}

/** Also returns the warnings with which n3 draws a new id. */
async function startOnCopies(lostEvent: keyof typeof lostEvents) {
  const renewals: string[] = []
  const cluster = await startScheduleCluster({
    onLog: (id, message) => {
      if (id === 'n3' && message.startsWith('The data directory is')) renewals.push(message)
    },
  })
  await cluster.build('r1')
  await cluster.node('n1').addMember({ ...cluster.address('r1'), readOnly: true }, soon())
  await cluster.start('r1')
  await write(cluster, 'r1', 'kept')
  await delay(2000)
  const restores = await Promise.all(voters.map((id) => copy(cluster, id)))
  // The index of the lost configuration must stay above those that the voters reach again.
  for (let round = 0; round < 60; round++) await write(cluster, 'n1', 'lost')
  await lostEvents[lostEvent](cluster)
  await cluster.start('n3')
  await untilVoter(cluster, 'n3')
  await delay(3000)

  await cluster.crash(...voters)
  for (const putBack of restores) await putBack()
  await startNodes(cluster, ...voters)
  await delay(settleMs)
  return { cluster, renewals }
}

it.each(['a later start', 'another log'] as const)(
  'a voter draws only one id for a configuration of a lost history, and votes again (rule 7): it names %s',
  inVirtualTime(async (lostEvent) => {
    const { cluster, renewals } = await startOnCopies(lostEvent)
    await using _ = cluster
    expect(cluster.failure('n3')).toBeUndefined()
    await untilVoter(cluster, 'n3')
    await write(cluster, 'n3', 'later')
    expect(renewals).toHaveLength(1)
  }),
)

it(
  'that voter still notices that a second process has replaced its log, although only announcements with a lower index say so (rule 7)',
  inVirtualTime(async () => {
    const { cluster, renewals } = await startOnCopies('a later start')
    await using _ = cluster
    await makeLeader(cluster, 'n1')
    const original = { node: cluster.node('n3'), machine: cluster.machine('n3') }
    original.machine.process.freeze()
    await cluster.build('n3', original.machine.peer, { isTwin: true })
    await cluster.start('n3')
    await untilVoter(cluster, 'n3')
    await write(cluster, 'n3', 'by the twin')
    await cluster.crash('n3')

    renewals.length = 0
    original.machine.process.thaw()
    await delay(settleMs)
    expect(renewals).toEqual([expect.stringContaining('the cluster knows another log')])
    expect(original.node.notReadyReasons()).toEqual([])
    await untilVoter(cluster, 'n3', 'n1')
    await original.machine.crash()
  }),
)
