// An operator declares data directories restored: at awkward moments, too many of them, and with labels that are none (rule 7).

import { setTimeout as delay } from 'node:timers/promises'
import { expect, it } from 'vitest'
import { inspect, recover } from '../../../src/node/storage/recovery.ts'
import { eventually } from '../../../src/testing/eventually.ts'
import { inVirtualTime } from '../../support/virtual-time.ts'
import { answerOf, expectPaid, makeLeader, startCluster, startNodes, untilVoter, write } from './steps.ts'

it(
  'does not vote with a copy that was made during the bootstrap',
  inVirtualTime(async () => {
    await using cluster = await startCluster()
    await cluster.crash(...cluster.ids)
    for (const id of cluster.ids) await cluster.build(id)
    const finishWrite = cluster.disk('n3').hold('write', { path: '/data/log' })
    await startNodes(cluster, 'n2', 'n3', 'n1')
    await eventually('n3 to get the bootstrap record', () => cluster.disk('n3').hasDirectory('/data/log'))
    const copy = await cluster.machine('n2').copy()
    finishWrite()
    await cluster.ready()
    await cluster.crash('n3')
    await write(cluster, 'n1', 'paid')
    await cluster.crash('n1', 'n2')
    await cluster.machine('n2').putBack(copy)
    await cluster.start('n3')
    await cluster.start('n2', { restored: true })
    await expectPaid(cluster, 'n3', ['n1'])
    await untilVoter(cluster, 'n2')
  }),
)

it(
  'refuses to start the only voter as restored, and leaves it able to serve',
  inVirtualTime(async () => {
    await using cluster = await startCluster({ nodes: 1 })
    await write(cluster, 'n1', 'paid')
    await cluster.crash('n1')
    await expect(cluster.start('n1', { restored: 'a' })).rejects.toThrow('the only voter')
    await cluster.crash('n1')
    await cluster.start('n1')
    expect(await answerOf(cluster, 'n1', 'paid')).toEqual({ value: 'v' })
  }),
)

it(
  'refuses a label that reads like a switch',
  inVirtualTime(async () => {
    await using cluster = await startCluster()
    for (const restored of ['false', 'True', '0', '']) {
      await cluster.crash('n3')
      await expect(cluster.start('n3', { restored }), restored).rejects.toThrow('give a date')
    }
  }),
)

it(
  'recovers with the whole log of a node after all were declared restored',
  inVirtualTime(async () => {
    await using cluster = await startCluster()
    await makeLeader(cluster, 'n1')
    await write(cluster, 'n1', 'paid')
    await cluster.losePower(...cluster.ids)
    const before = await inspect(cluster.place('n1'))
    for (const id of cluster.ids) await cluster.start(id, { restored: 'a' })
    await delay(5000)
    expect(cluster.node('n1').unreadiness().join()).toContain('trivet recover')
    await cluster.crash(...cluster.ids)
    const findings = await inspect(cluster.place('n1'))
    expect(findings.log).toEqual(before.log)
    await recover(cluster.place('n1'), findings)
    await cluster.start('n1', { restored: 'a' })
    await write(cluster, 'n1', 'key')
    expect(await answerOf(cluster, 'n1', 'paid')).toEqual({ value: 'v' })
  }),
)

it.each(['/data/log', '/data/rebuilding'])(
  'counts a label again if the start failed at a write to %s',
  inVirtualTime(async (path: string) => {
    await using cluster = await startCluster()
    await cluster.crash('n2', 'n3')
    const copy = await cluster.machine('n3').copy()
    await cluster.start('n3')
    await write(cluster, 'n1', 'paid')
    await cluster.crash('n1', 'n3')
    await cluster.machine('n3').putBack(copy)
    // Each start renames one new segment, and a restore a second one.
    cluster.disk('n3').fail({ call: 'rename', code: 'EIO', path, skip: path === '/data/log' ? 1 : 0 })
    await expect(cluster.start('n3', { restored: 'a' })).rejects.toThrow()
    await cluster.crash('n3')
    await cluster.start('n3', { restored: 'a' })
    await cluster.start('n2')
    await expectPaid(cluster, 'n2', ['n1'])
  }),
)

it(
  'stays restored when it starts again without the flag before it was admitted',
  inVirtualTime(async () => {
    await using cluster = await startCluster()
    const identity = () => cluster.node('n3').inside?.replica.status.identity.id
    const old = identity()
    await cluster.crash(...cluster.ids)
    await cluster.start('n3', { restored: true })
    const renewed = await eventually('n3 to take part', identity)
    await cluster.losePower('n3')
    await cluster.start('n3')
    expect(new Set([old, renewed, await eventually('n3 to take part', identity)]).size).toBe(3)
    expect(cluster.node('n3').unreadiness().join()).toContain('has not admitted its new log')
  }),
)

it(
  'is not promoted while its disk still has the mark, with which it could not vote after a crash',
  inVirtualTime(async () => {
    await using cluster = await startCluster()
    await makeLeader(cluster, 'n1')
    await cluster.crash('n3')
    await cluster.start('n3', { restored: true })
    const finishRemoval = cluster.disk('n3').hold('remove', { path: '/data/rebuilding' })
    await delay(5000)
    const { members } = cluster.node('n1').cluster()
    finishRemoval()
    expect(members.find(({ id }) => id === 'n3')).toMatchObject({ voter: false, lag: 0 })
    await untilVoter(cluster, 'n3')
  }),
)
