// No snapshot replaces a disputed state, and only a majority or the operator ends a dispute (rule 9).

import { setTimeout as delay } from 'node:timers/promises'
import { expect, it } from 'vitest'
import { decideRecovery } from '../../../src/node/diagnosis/recovery-decision.ts'
import { inspectStoppedNode } from '../../../src/node/storage/recovery.ts'
import { inVirtualTime } from '../../support/virtual-time.ts'
import { recoverFrom, untilVoter } from './steps.ts'
import { parts, right, WrongStateCluster, wrong } from './wrong-state.ts'

const dispute = [expect.stringContaining("the members' states differ")]

/** n1 is right and n2 is wrong, and both have noticed. n3 is down, and needs a snapshot. */
async function startInDispute(): Promise<WrongStateCluster> {
  const nodes = await WrongStateCluster.start()
  await nodes.down('n3')
  await nodes.fill(90)
  await nodes.garble('n2')
  await delay(4000)
  expect([nodes.alarmsOf('n1'), nodes.alarmsOf('n2')]).toEqual([dispute, dispute])
  return nodes
}

/** While n1 is down, n3 gets the wrong state, leads, and takes this many kB of writes. */
async function spreadToThird(nodes: WrongStateCluster, kB: number): Promise<void> {
  await nodes.up('n3')
  await delay(70_000)
  expect(await nodes.valueAt('n3')).toBe(wrong)
  await nodes.lead('n3')
  await nodes.fill(kB)
}

it.each(['stop', 'crash', 'losePower'] as const)(
  'the only right member keeps its state and its alarm, although it returns too far behind: after a %s',
  (how) =>
    inVirtualTime(async () => {
      await using nodes = await startInDispute()
      await nodes.down('n1', how)
      await spreadToThird(nodes, 120)
      await nodes.up('n1')
      await delay(90_000)
      expect(await nodes.valueAt('n1')).toBe(right)
      expect(nodes.alarmsOf('n1')).toEqual([expect.stringMatching(/this member is too far behind$/)])
      expect(nodes.cluster.node('n1').notReadyReport()?.finding.problem).toBe('states-differ')
      expect(await nodes.operate()).toBe('reported')
    })(),
)

it(
  'a copy keeps its log, so that the right member catches up with its own state and can repair the others',
  inVirtualTime(async () => {
    await using nodes = await startInDispute()
    await nodes.down('n1')
    await spreadToThird(nodes, 24)
    expect(await nodes.operate()).toBe('mended')
  }),
)

it(
  'a restarted member waits a minute for the other side before it sends its disputed state',
  inVirtualTime(async () => {
    await using nodes = await startInDispute()
    await nodes.down('n1')
    await delay(120_000)
    await nodes.down('n2')
    await nodes.up('n2', 'n3')
    await delay(50_000)
    expect(await nodes.valueAt('n3')).toBeUndefined()
    await delay(20_000)
    expect(await nodes.valueAt('n3')).toBe(wrong)
    expect(nodes.alarmsOf('n2'), 'the agreement of its own copy ends nothing').toEqual(dispute)
  }),
)

it(
  'a wrong member that returns too far behind repairs itself, once a majority without copies agrees',
  inVirtualTime(async () => {
    await using nodes = await WrongStateCluster.start()
    await nodes.down('n3')
    await nodes.garble('n2')
    await delay(4000)
    expect(nodes.alarmsOf('n2')).toEqual(dispute)
    await nodes.down('n2')
    await nodes.up('n3')
    await nodes.fill(120)
    expect(nodes.alarmsOf('n1')).toEqual([])
    expect(await nodes.operate()).toBe('healed')
    expect(nodes.members.filter((id) => nodes.cluster.disk(id).hasFile('/data/disputed'))).toEqual([])
  }),
)

it(
  'a corrupt file `disputed` still protects the state',
  inVirtualTime(async () => {
    await using nodes = await startInDispute()
    await nodes.down('n1')
    nodes.cluster.disk('n1').flip('/data/disputed', 200)
    await spreadToThird(nodes, 120)
    expect(await nodes.operate()).toBe('reported')
  }),
)

it(
  'a member that has lost its state does not pass the dispute on to its next state',
  inVirtualTime(async () => {
    await using nodes = await startInDispute()
    await nodes.deleteStates('n2')
    await delay(10_000)
    expect([await nodes.valueAt('n2'), nodes.alarmsOf('n1'), nodes.alarmsOf('n2')]).toEqual([right, [], []])
  }),
)

it(
  'trivet recover keeps one of two disputed states only if the operator confirms that',
  inVirtualTime(async () => {
    await using nodes = await startInDispute()
    const { cluster } = nodes
    await nodes.down('n1', 'stop')
    await nodes.down('n2', 'stop')
    const stoppedNode = await inspectStoppedNode(cluster.dataDirectory('n1'))
    const facts = { stoppedNode, data: '/data', host: { type: 'shell' }, responses: new Map() } as const
    const { type, finding } = decideRecovery(facts)
    expect([type, finding.members]).toEqual(['refused', ['n1', 'n2']])
    expect(finding.ifLost?.steps.slice(1, 3)).toMatchObject([
      { command: 'trivet recover --data /data --settle-dispute --force' },
      { action: 'start', members: ['n1'] },
    ])
    expect(decideRecovery({ ...facts, settleDispute: true }).type).toBe('allowed')
    await recoverFrom(cluster, 'n1')
    await nodes.up('n1')
    await delay(5000)
    expect([await nodes.valueAt('n1'), nodes.alarmsOf('n1')]).toEqual([right, []])
  }),
)

it(
  'the right voter is recovered if the wrong one is lost, and the quorum with it',
  inVirtualTime(async () => {
    await using nodes = await startInDispute()
    await nodes.lose('n3')
    await nodes.add({ replaces: 'n3' })
    await nodes.lose('n2')
    expect(await nodes.operate()).toBe('recovered')
  }),
)

it(
  'a healthy cluster that lacks one voter for long compacts its logs, and refills a new member',
  inVirtualTime(async () => {
    await using nodes = await WrongStateCluster.start({ voters: 5 })
    const { cluster } = nodes
    const logBytesOf = (id: string) => cluster.node(id).internals?.wal.fileBytesAfter(0) ?? Infinity
    await nodes.down('n5')
    await nodes.fill(120)
    // With two of the five voters as copies, no majority can confirm them while n5 is down.
    await nodes.deleteStates('n3', 'n4')
    await nodes.fill(400)
    expect(cluster.disk('n4').hasFile('/data/copied')).toBe(true)
    await delay(61_000)
    await nodes.fill(4)
    const logBytes = ['n1', 'n2', 'n3', 'n4'].map(logBytesOf)
    expect(Math.max(...logBytes)).toBeLessThan(parts.maxLogBytes + 4 * parts.segmentBytes)
    // The member that has sent the snapshots keeps its log for ten minutes (rule 26).
    expect(Math.min(...logBytes)).toBeLessThan(parts.maxLogBytes / 2)
    cluster.setFree('n4', 2 ** 30)
    await delay(15_000)
    await nodes.fill(4)
    expect(logBytesOf('n4'), 'a copy keeps no more log on a tight disk').toBeLessThan(parts.maxLogBytes / 2)
    const id = (await nodes.add({})) ?? ''
    await nodes.up(id)
    await untilVoter(cluster, id)
    expect(cluster.node(id).metrics().snapshots.installed).toBe(1)
  }),
)

it(
  'a corrupt file `disputed` does not outlast its state',
  inVirtualTime(async () => {
    await using nodes = await startInDispute()
    nodes.cluster.disk('n2').flip('/data/disputed', 200)
    await nodes.deleteStates('n2')
    await delay(10_000)
    await nodes.down('n2')
    await nodes.up('n2')
    await delay(5000)
    expect(nodes.alarmsOf('n2')).toEqual([])
  }),
)

it(
  'no node says that the cluster serves while its quorum needs a member that is too far behind',
  inVirtualTime(async () => {
    await using nodes = await startInDispute()
    await nodes.down('n1')
    await spreadToThird(nodes, 120)
    await nodes.up('n1')
    await delay(8000)
    await nodes.down('n2')
    await delay(8000)
    const summaries = nodes.cluster
      .node('n3')
      .diagnosis()
      .map(({ summary }) => summary)
    expect(summaries).toContain('n2 is down or cut off.')
  }),
)
