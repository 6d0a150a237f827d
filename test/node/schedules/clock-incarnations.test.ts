// Before command version 9, a process takes its incarnation from the clock (rule 16).

import { setTimeout as delay } from 'node:timers/promises'
import { expect, it } from 'vitest'
import { identifiedByLogId } from '../../../src/raft/log-identity.ts'
import { eventually } from '../../../src/testing/eventually.ts'
import { inVirtualTime } from '../../support/virtual-time.ts'
import {
  add,
  copyAtRestart,
  makeLeader,
  readWithRetries,
  soon,
  startScheduleCluster,
  unlessRefused,
  write,
} from './steps.ts'

it.each([1, 3])(
  'a cluster that still uses an older command version accepts writes through every member after restarts: %i initial nodes',
  inVirtualTime(async (nodes: number) => {
    await using cluster = await startScheduleCluster({ nodes, commandVersion: 8 })
    await cluster.build('r1')
    await cluster.node('n1').addMember({ ...cluster.address('r1'), readOnly: true }, soon())
    await cluster.start('r1')
    await cluster.ready()
    await cluster.crash(...cluster.ids)
    await cluster.startAll()
    await add(cluster, 'n4')
    await cluster.start('n4')
    await cluster.ready()
    for (const id of cluster.ids) {
      await write(cluster, id, id)
      expect(await readWithRetries(cluster, 'n1', id)).toEqual({ value: 'v' })
    }
  }),
)

it.each([
  { first: 'a commit', message: { type: 'commit' }, usesClock: false },
  {
    first: 'a heartbeat of a leader that records its log',
    message: { type: 'heartbeat', round: 0, since: identifiedByLogId },
    usesClock: false,
  },
  {
    first: 'a heartbeat of a leader that records no log',
    message: { type: 'heartbeat', round: 0, since: 0 },
    usesClock: true,
  },
] as const)(
  'a follower takes its incarnation from the clock only if its leader shows an older version (rule 16): $first',
  inVirtualTime(async ({ message, usesClock }) => {
    await using cluster = await startScheduleCluster({ commandVersion: 8 })
    await makeLeader(cluster, 'n1')
    await cluster.crash('n3')
    cluster.partition(['n3'], ['n1', 'n2'])
    await cluster.start('n3')
    const replica = await eventually('n3 to open its log', () => cluster.node('n3').internals?.replica)
    const term = cluster.node('n1').status?.term ?? 0
    replica.step(
      { ...message, from: 'peer-n1', to: 'peer-n3', term, commitIndex: 0 },
      { incarnation: 2 ** 36 },
    )
    await delay(10)
    expect(replica.status.leader).toBe('peer-n1')
    expect(replica.hasIncarnation).toBe(usesClock)
  }),
)

it(
  'a process that repeats an incarnation does not take the outcomes of the earlier process for its own (rule 16)',
  inVirtualTime(async () => {
    await using cluster = await startScheduleCluster({ commandVersion: 8 })
    const incarnation = () =>
      eventually('n3 to open its log', () => cluster.node('n3').internals?.wal?.recovered.incarnation, 10, 1)
    await makeLeader(cluster, 'n1')
    // Quick restarts put the incarnation ahead of the clock, as if the clock had been set back.
    for (let start = 0; start < 20; start++) {
      await cluster.crash('n3')
      await cluster.start('n3')
      await incarnation()
    }
    const putBack = await copyAtRestart(cluster, 'n3')
    const first = await incarnation()
    await write(cluster, 'n3', 'first')
    await putBack()
    // The others restart too, so that they forget the earlier process.
    await cluster.crash('n1', 'n2')
    await cluster.startAll()
    expect(await incarnation()).toBe(first)
    const acknowledged = await unlessRefused(cluster.set('n3', 'second', 'v'))
    expect(await readWithRetries(cluster, 'n1', 'second')).toEqual({ value: acknowledged && 'v' })
  }),
)
