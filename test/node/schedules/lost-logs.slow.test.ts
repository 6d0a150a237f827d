// A node that has lost its log has forgotten the entries that it acknowledged. It must not help to elect a
// leader that lacks those entries.

import { setTimeout as delay } from 'node:timers/promises'
import { expect, it } from 'vitest'
import { eventually } from '../../../src/testing/eventually.ts'
import { inVirtualTime } from '../../support/virtual-time.ts'
import {
  add,
  addVoter,
  corruptLog,
  empty,
  expectWriteSurvives,
  expectWriteSurvivesFault,
  makeLeader,
  recoverFrom,
  remove,
  repair,
  soon,
  startNodes,
  startScheduleCluster,
  untilVoter,
  write,
} from './steps.ts'

it(
  'keeps an acknowledged write when a member loses its log for the third time in a day',
  inVirtualTime(async () => {
    await using cluster = await startScheduleCluster()
    await repair(cluster, 'n3')
    await repair(cluster, 'n3')
    await expectWriteSurvivesFault(cluster, () => remove(cluster, 'n3', /^(log|state-\d+)$/))
  }),
)

it(
  'keeps an acknowledged write when a wiped voter rejoins through a member that still thinks it is a learner',
  inVirtualTime(async () => {
    await using cluster = await startScheduleCluster({ nodes: 4 })
    await add(cluster, 'n5')
    await write(cluster, 'n4', 'filler')
    await delay(1000)
    await cluster.crash('n4')
    await cluster.start('n5')
    await untilVoter(cluster, 'n5', 'n3')
    await write(cluster, 'n3', 'filler')
    await cluster.crash('n3')
    await write(cluster, 'n1', 'paid')
    await cluster.crash('n1', 'n2', 'n5')
    await cluster.build('n5')
    await startNodes(cluster, 'n4', 'n5')
    await delay(8000)
    await cluster.start('n3')
    await expectWriteSurvives(cluster, 'n3', ['n1', 'n2'])
  }),
)

it(
  'keeps an acknowledged write when a wiped voter rejoins through a member that has received no entries',
  inVirtualTime(async () => {
    await using cluster = await startScheduleCluster()
    await empty(cluster, ...cluster.ids)
    cluster.network.change({
      tap(_, to, { type }) {
        if (to === 'peer-n3' && type === 'raft') cluster.partition(['n3'], ['n1', 'n2'])
      },
    })
    await startNodes(cluster, ...cluster.ids)
    await write(cluster, 'n1', 'paid')
    expect(cluster.node('n3').status?.lastIndex).toBe(0)
    await cluster.crash('n1', 'n2')
    cluster.network.change({ tap() {} })
    cluster.network.heal()
    await cluster.build('n2')
    await cluster.start('n2')
    await expectWriteSurvives(cluster, 'n3', ['n1'])
  }),
)

it.each([9, 8])(
  'keeps an acknowledged write when a removed member is wiped and added again with its old key (command version %i)',
  inVirtualTime(async (commandVersion: number) => {
    await using cluster = await startScheduleCluster({ commandVersion })
    await makeLeader(cluster, 'n1')
    await write(cluster, 'n2', 'filler')
    await cluster.crash('n2')
    await addVoter(cluster, 'n4')
    await cluster.node('n1').removeMember('n3', soon())
    await write(cluster, 'n1', 'paid')
    await cluster.crash('n3')
    await add(cluster, 'n3')
    // n3 learns that it is a learner, and gets no entry.
    cluster.network.slowDown('peer-n1', 'peer-n3', 60_000)
    await cluster.start('n3')
    await eventually('n3 to join', () => cluster.disk('n3').hasDirectory('/data/log'))
    await delay(500)
    await cluster.crash('n1', 'n4')
    cluster.network.heal()
    await cluster.start('n2')
    await expectWriteSurvives(cluster, 'n2', ['n1', 'n4'])
  }),
)

it(
  'keeps the replicas identical when a deposed leader sends its uncommitted entries to a follower that has just lost its log',
  inVirtualTime(async () => {
    await using cluster = await startScheduleCluster()
    const { network } = cluster
    const deposed = await cluster.leader()
    const others = cluster.ids.filter((id) => id !== deposed)
    for (let round = 0; round < 5; round++) await write(cluster, deposed, 'filler')
    await delay(1000)
    cluster.machine(deposed).process.freeze()
    const orphan = Promise.allSettled([cluster.set(deposed, 'orphan', 'v', 20_000)])
    await delay(800)
    cluster.partition([deposed], others)

    // The follower acknowledges the new leader's first entry, while the leader's own write of that entry
    // hangs.
    let elected: { readonly leader: string; readonly finishWrite: () => void } | undefined
    const acknowledged = Promise.withResolvers<NonNullable<typeof elected>>()
    network.change({
      tap(_, to, sent) {
        if (sent.type !== 'raft') return
        const { message } = sent
        const leader = to.slice('peer-'.length)
        if (message.type === 'vote' && !message.preVote && message.granted)
          elected ??= { leader, finishWrite: cluster.disk(leader).hang('write', { path: '/data/log' }) }
        if (message.type === 'appended' && leader === elected?.leader) acknowledged.resolve(elected)
      },
    })
    const { leader, finishWrite } = await acknowledged.promise
    await delay(5)
    const follower = others.find((id) => id !== leader) ?? ''
    await cluster.crash(follower)
    corruptLog(cluster, follower)

    // The deposed leader resumes, and replicates its entries to the follower's new log.
    network.heal()
    cluster.partition([leader], [deposed, follower])
    await cluster.start(follower)
    await delay(20)
    cluster.machine(deposed).process.thaw()
    await delay(250)

    // The new leader commits its entry, and sends the commit index to the follower.
    network.heal()
    cluster.partition([deposed], [leader])
    await delay(20)
    finishWrite()
    await delay(100)
    network.heal()
    await orphan
    await untilVoter(cluster, follower)
    await write(cluster, follower, 'filler')
    await delay(1000)
    for (const id of others) expect(await cluster.contentsOf(id)).toEqual(await cluster.contentsOf(deposed))
  }),
)

it(
  'keeps old writes and accepts new ones after trivet recover on a member that has lost its log three times in a day',
  inVirtualTime(async () => {
    await using cluster = await startScheduleCluster()
    await repair(cluster, 'n3')
    await repair(cluster, 'n3')
    await write(cluster, 'n3', 'paid')
    await cluster.stop('n3')
    await cluster.crash('n1', 'n2')
    await remove(cluster, 'n3', /^log$/)
    await recoverFrom(cluster, 'n3')
    await cluster.start('n3')
    await cluster.ready(['n3'])
    await cluster.set('n3', 'later', 'v')
    expect([await cluster.get('n3', 'paid'), await cluster.get('n3', 'later')]).toEqual(['v', 'v'])
  }),
)
