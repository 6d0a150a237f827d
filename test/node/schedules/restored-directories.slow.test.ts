// Tests `--restored`: at awkward moments, on too many nodes at once, and with invalid labels (rule 7).

import { setTimeout as delay } from 'node:timers/promises'
import { describe, expect, it } from 'vitest'
import { inspectStoppedNode, recover } from '../../../src/node/storage/recovery.ts'
import { eventually } from '../../../src/testing/eventually.ts'
import type { SimulatedCluster } from '../../support/simulated-cluster.ts'
import { inVirtualTime } from '../../support/virtual-time.ts'
import {
  addVoter,
  copy,
  copyAtRestart,
  empty,
  expectWriteSurvives,
  hangBootstrap,
  makeLeader,
  memberHistoryOf,
  readWithRetries,
  repair,
  settleMs,
  soon,
  startScheduleCluster,
  untilVoter,
  write,
} from './steps.ts'

/**
 * Stops all nodes, and restores n3 from an older copy. Only n1 has the key `paid`, and knows that n3 was
 * started after the copy was taken.
 */
async function putBackUnseen(cluster: SimulatedCluster): Promise<void> {
  await cluster.crash('n2')
  const putBack = await copyAtRestart(cluster, 'n3')
  await write(cluster, 'n1', 'paid')
  await Promise.all([cluster.crash('n1'), putBack()])
}

describe.each([9, 8])(
  'a node started with --restored, which declares its data an old copy (command version %i)',
  (commandVersion) => {
    it(
      'does not vote before it has caught up, even if no running member can tell that its data is old',
      inVirtualTime(async () => {
        await using cluster = await startScheduleCluster({ commandVersion })
        await putBackUnseen(cluster)
        await cluster.start('n2')
        await cluster.start('n3', { restored: true })
        await expectWriteSurvives(cluster, 'n2', ['n1'])
        await untilVoter(cluster, 'n3')
        await write(cluster, 'n3', 'key')
      }),
    )

    it(
      'does not mistake a new write for a retry when the same copy is restored twice',
      inVirtualTime(async () => {
        await using cluster = await startScheduleCluster({ commandVersion })
        await makeLeader(cluster, 'n1')
        await cluster.crash('n3')
        await cluster.start('n3', { restored: 'first' })
        await untilVoter(cluster, 'n3')
        const putBack = await copy(cluster, 'n3')
        for (const label of ['second', 'third']) {
          await putBack()
          await cluster.start('n3', { restored: label })
          await write(cluster, 'n3', label)
          expect(await readWithRetries(cluster, 'n1', label)).toEqual({ value: 'v' })
          await untilVoter(cluster, 'n3')
        }
      }),
    )

    it(
      'demotes the node once for each new value of --restored=<label>, and only warns when a label is repeated',
      inVirtualTime(async () => {
        const notices: string[] = []
        const onLog = (_: string, line: string) => line.includes('--restored=') && notices.push(line)
        await using cluster = await startScheduleCluster({ commandVersion, onLog })
        await makeLeader(cluster, 'n1')
        const demotions = () =>
          memberHistoryOf(cluster, 'n3').filter(({ voter }, at, all) => !voter && all[at - 1]?.voter).length
        for (const [restored, expected] of [
          ['a', 1],
          ['a', 1],
          ['b', 2],
        ] as const) {
          await cluster.crash('n3')
          await cluster.start('n3', { restored })
          await untilVoter(cluster, 'n3')
          expect(demotions()).toBe(expected)
        }
        expect(notices).toEqual([expect.stringMatching(/--restored=a .*\d{4}-\d\d-\d\dT/)])
      }),
    )
  },
)

it(
  'ignores --restored on an empty data directory, and on the next start with the same flag value',
  inVirtualTime(async () => {
    await using cluster = await startScheduleCluster({ nodes: 1 })
    await empty(cluster, 'n1')
    for (const value of ['first', 'second']) {
      await cluster.start('n1', { restored: 'a' })
      await write(cluster, 'n1', 'key', value)
      await cluster.crash('n1')
    }
  }),
)

it(
  'does not let a node vote that was restored from a copy made during the bootstrap',
  inVirtualTime(async () => {
    await using cluster = await startScheduleCluster()
    const finishWrite = await hangBootstrap(cluster)
    const putBack = await copy(cluster, 'n2')
    finishWrite()
    await cluster.ready()
    await cluster.crash('n3')
    await write(cluster, 'n1', 'paid')
    await cluster.crash('n1', 'n2')
    await putBack()
    await cluster.start('n3')
    await cluster.start('n2', { restored: true })
    await expectWriteSurvives(cluster, 'n3', ['n1'])
    await untilVoter(cluster, 'n2')
  }),
)

it(
  'refuses to start the only voter with --restored, and serves its data when started without the flag',
  inVirtualTime(async () => {
    await using cluster = await startScheduleCluster({ nodes: 1 })
    await write(cluster, 'n1', 'paid')
    await cluster.crash('n1')
    await expect(cluster.start('n1', { restored: 'a' })).rejects.toThrow('the only voter')
    await cluster.crash('n1')
    await cluster.start('n1')
    expect(await readWithRetries(cluster, 'n1', 'paid')).toEqual({ value: 'v' })
  }),
)

it(
  'refuses a value of --restored=<label> that is empty or looks like a boolean',
  inVirtualTime(async () => {
    await using cluster = await startScheduleCluster()
    for (const restored of ['false', 'True', '0', '']) {
      await cluster.crash('n3')
      await expect(cluster.start('n3', { restored }), restored).rejects.toThrow('give a date')
    }
  }),
)

it(
  "recovers the cluster from a node's complete log after all nodes were started with --restored",
  inVirtualTime(async () => {
    await using cluster = await startScheduleCluster()
    await makeLeader(cluster, 'n1')
    await write(cluster, 'n1', 'paid')
    await cluster.losePower(...cluster.ids)
    const before = await inspectStoppedNode(cluster.dataDirectory('n1'))
    for (const id of cluster.ids) await cluster.start(id, { restored: 'a' })
    await delay(5000)
    expect(cluster.node('n1').cluster()).toMatchObject({
      members: cluster.ids.map(() => ({ admitted: false })),
      findings: [{ problem: 'quorum-lost' }],
    })
    await cluster.crash(...cluster.ids)
    const findings = await inspectStoppedNode(cluster.dataDirectory('n1'))
    expect(findings.log).toEqual(before.log)
    await recover(cluster.dataDirectory('n1'), findings)
    await cluster.start('n1', { restored: 'a' })
    await write(cluster, 'n1', 'key')
    expect(await readWithRetries(cluster, 'n1', 'paid')).toEqual({ value: 'v' })
  }),
)

it.each(['/data/log', '/data/rebuilding'])(
  "still treats a node's data as an old copy when a start with --restored is repeated after a disk error: %s",
  inVirtualTime(async (path: string) => {
    await using cluster = await startScheduleCluster()
    await putBackUnseen(cluster)
    // Each start renames one new log segment, and `--restored` renames a second one.
    cluster.disk('n3').fail({ call: 'rename', code: 'EIO', path, skip: path === '/data/log' ? 1 : 0 })
    await expect(cluster.start('n3', { restored: 'a' })).rejects.toThrow()
    await cluster.crash('n3')
    await cluster.start('n3', { restored: 'a' })
    await cluster.start('n2')
    await expectWriteSurvives(cluster, 'n2', ['n1'])
  }),
)

it(
  "still treats a node's data as an old copy if it restarts without --restored before the cluster has readmitted it",
  inVirtualTime(async () => {
    await using cluster = await startScheduleCluster()
    const identity = () => cluster.node('n3').internals?.replica.status.identity.id
    const old = identity()
    await cluster.crash(...cluster.ids)
    await cluster.start('n3', { restored: true })
    const renewed = await eventually('n3 to take part', identity)
    await cluster.losePower('n3')
    await cluster.start('n3')
    expect(new Set([old, renewed, await eventually('n3 to take part', identity)]).size).toBe(3)
    expect(cluster.node('n3').notReadyReport()?.member.admitted).toBe(false)
  }),
)

it(
  'does not promote a restored node to a voter until the node has deleted the file that marks its log as untrusted',
  inVirtualTime(async () => {
    await using cluster = await startScheduleCluster()
    await makeLeader(cluster, 'n1')
    await cluster.crash('n3')
    await cluster.start('n3', { restored: true })
    const finishRemoval = cluster.disk('n3').hang('remove', { path: '/data/rebuilding' })
    await delay(5000)
    const { members } = cluster.node('n1').cluster()
    finishRemoval()
    expect(members.find(({ id }) => id === 'n3')).toMatchObject({ voter: false, lag: 0 })
    await untilVoter(cluster, 'n3')
  }),
)

it(
  'reports a restored node as ready only once it votes, so that the next node can be restored at once',
  inVirtualTime(async () => {
    await using cluster = await startScheduleCluster()
    await makeLeader(cluster, 'n1')
    const putBack = await copy(cluster, 'n1')
    await write(cluster, 'n1', 'paid')
    await cluster.crash('n3')
    await cluster.start('n3', { restored: true })
    await eventually('n3 to be ready', () => cluster.node('n3').notReadyReasons().length === 0, 60, 1)
    await putBack()
    await cluster.start('n1', { restored: true })
    expect(await readWithRetries(cluster, 'n1', 'paid', settleMs)).toEqual({ value: 'v' })
  }),
)

it(
  'refuses --restored in a two-voter cluster, where a start without the flag loses no write',
  inVirtualTime(async () => {
    await using cluster = await startScheduleCluster({ nodes: 2 })
    const putBack = await copy(cluster, 'n2')
    await write(cluster, 'n1', 'paid')
    await putBack()
    await delay(3000)
    await expect(cluster.start('n2', { restored: 'a' })).rejects.toThrow('two voters')
    await cluster.crash('n2')
    await cluster.start('n2')
    expect(await readWithRetries(cluster, 'n2', 'paid')).toEqual({ value: 'v' })

    await addVoter(cluster, 'n3')
    await putBack()
    await cluster.start('n2', { restored: 'a' })
    await untilVoter(cluster, 'n2')
  }),
)

it(
  'accepts --restored in a two-voter cluster with a read replica, which may have become a third voter since the copy',
  inVirtualTime(async () => {
    await using cluster = await startScheduleCluster({ nodes: 2 })
    await cluster.build('n3')
    await cluster.node('n1').addMember({ ...cluster.address('n3'), readOnly: true }, soon())
    await cluster.start('n3')
    const putBack = await copy(cluster, 'n2')
    await cluster.node('n1').promoteMember('n3', soon())
    await untilVoter(cluster, 'n3')
    await putBack()
    await cluster.start('n2', { restored: true })
    await cluster.ready()
  }),
)

it(
  'a node restored from a disk copy taken before an upgrade rejoins under a leader that was restored from an even older copy',
  inVirtualTime(async () => {
    await using cluster = await startScheduleCluster({ commandVersion: 8 })
    await makeLeader(cluster, 'n1')
    const putBackN3 = await copy(cluster, 'n3')
    await repair(cluster, 'n3')
    await delay(1000)
    const putBackN2 = await copy(cluster, 'n2')
    cluster.network.change({ commandVersion: undefined })
    await delay(3000)
    await putBackN3()
    // Without `--restored` the incarnation stays low. The cluster knows a later log of n3, so n3 still draws
    // a new log id.
    await cluster.start('n3')
    await untilVoter(cluster, 'n3')
    await makeLeader(cluster, 'n3')
    await putBackN2()
    await cluster.start('n2', { restored: true })
    await cluster.ready(['n2'])
  }),
)
