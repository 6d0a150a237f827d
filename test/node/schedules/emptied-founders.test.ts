// The first node of a configuration file bootstraps the cluster. If it loses its disk later, it must not make a second one.

import { setTimeout as delay } from 'node:timers/promises'
import { expect, it } from 'vitest'
import { inspect, recover } from '../../../src/node/storage/recovery.ts'
import { eventually } from '../../../src/testing/eventually.ts'
import { inVirtualTime } from '../../support/virtual-time.ts'
import { add, answerOf, patienceMs, startCluster, startNodes, untilVoter, write } from './steps.ts'

it(
  'stops serving a second cluster when a member of the first reaches a founder whose file names only itself',
  inVirtualTime(async () => {
    await using cluster = await startCluster({ nodes: 1 })
    for (const id of ['n2', 'n3']) {
      await add(cluster, id)
      await cluster.start(id)
      await untilVoter(cluster, id)
    }
    await write(cluster, 'n1', 'paid')
    await cluster.crash('n1')
    await cluster.build('n1')
    cluster.list('n1', ['n1'])
    await cluster.start('n1')
    await delay(patienceMs)
    expect(await answerOf(cluster, 'n1', 'paid', 5000)).toBeOneOf([undefined, { value: 'v' }])
    expect(await answerOf(cluster, 'n2', 'paid')).toEqual({ value: 'v' })
  }),
)

it(
  'does not advise emptying all directories while a node that may hold writes is absent',
  inVirtualTime(async () => {
    await using cluster = await startCluster()
    await cluster.crash(...cluster.ids)
    for (const id of cluster.ids) await cluster.build(id)
    // n2 takes the bootstrap record, and stops before it hears that the cluster has begun.
    const finishWrite = cluster.disk('n3').hold('write', { path: '/data/log' })
    await startNodes(cluster, 'n2', 'n3', 'n1')
    await eventually('n3 to get the bootstrap record', () => cluster.disk('n3').hasDirectory('/data/log'))
    await cluster.crash('n2')
    finishWrite()
    await write(cluster, 'n1', 'paid')
    await cluster.crash('n1', 'n3')
    await cluster.build('n1')
    cluster.list('n1', ['n1', 'n2', 'n3'])
    await startNodes(cluster, 'n1', 'n2')
    await delay(patienceMs)
    const advice = cluster.node('n1').unreadiness().join()
    expect(advice).not.toContain('empty the data directories')
    expect(advice).toContain('n3')
  }),
)

it(
  'serves again without a restart once the leftover of an earlier cluster is stopped',
  inVirtualTime(async () => {
    await using cluster = await startCluster({ nodes: 1 })
    await add(cluster, 'n2')
    await cluster.start('n2')
    await untilVoter(cluster, 'n2')
    await cluster.crash('n1', 'n2')
    await cluster.build('n1')
    cluster.list('n1', ['n1'])
    await cluster.start('n1')
    await write(cluster, 'n1', 'paid')
    await cluster.start('n2')
    await delay(5000)
    expect(cluster.node('n1').unreadiness()).toEqual([
      expect.stringContaining('If n2 is a leftover, stop it'),
    ])
    await cluster.crash('n2')
    await delay(120_000)
    expect(await answerOf(cluster, 'n1', 'paid', 5000)).toEqual({ value: 'v' })
  }),
)

it(
  'keeps serving after a recovery, although members of the old cluster reach it',
  inVirtualTime(async () => {
    await using cluster = await startCluster()
    await write(cluster, 'n1', 'paid')
    await cluster.crash(...cluster.ids)
    await recover(cluster.place('n1'), await inspect(cluster.place('n1')))
    await startNodes(cluster, 'n1', 'n2')
    await delay(5000)
    expect(await answerOf(cluster, 'n1', 'paid', 5000)).toEqual({ value: 'v' })
  }),
)
