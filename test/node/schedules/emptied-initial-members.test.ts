// The first node of a configuration file bootstraps the cluster. If it loses its disk later, it must not
// serve a second cluster.

import { setTimeout as delay } from 'node:timers/promises'
import { expect, it } from 'vitest'
import { inVirtualTime } from '../../support/virtual-time.ts'
import {
  addVoter,
  empty,
  hangBootstrap,
  readWithRetries,
  recoverFrom,
  settleMs,
  startNodes,
  startScheduleCluster,
  write,
} from './steps.ts'

it(
  'a wiped node that has bootstrapped a second cluster stops serving it once a member of the original cluster connects',
  inVirtualTime(async () => {
    await using cluster = await startScheduleCluster({ nodes: 1 })
    for (const id of ['n2', 'n3']) await addVoter(cluster, id)
    await write(cluster, 'n1', 'paid')
    await empty(cluster, 'n1')
    cluster.list('n1', ['n1'])
    await cluster.start('n1')
    await delay(settleMs)
    expect(await readWithRetries(cluster, 'n1', 'paid', 5000)).toBeOneOf([undefined, { value: 'v' }])
    expect(await readWithRetries(cluster, 'n2', 'paid')).toEqual({ value: 'v' })
  }),
)

it(
  'after an interrupted bootstrap, advises starting the absent node, which may have writes, instead of wiping all nodes',
  inVirtualTime(async () => {
    await using cluster = await startScheduleCluster()
    const finishWrite = await hangBootstrap(cluster)
    // n2 stops before it learns that the cluster has begun.
    await cluster.crash('n2')
    finishWrite()
    await write(cluster, 'n1', 'paid')
    await cluster.crash('n1', 'n3')
    await cluster.build('n1')
    cluster.list('n1', ['n1', 'n2', 'n3'])
    await startNodes(cluster, 'n1', 'n2')
    await delay(settleMs)
    expect(cluster.node('n1').diagnosis()).toMatchObject([
      { problem: 'bootstrapping', steps: [{ action: 'start', members: ['n3'] }, { action: 'mount' }] },
    ])
  }),
)

it(
  "a wiped node that has bootstrapped a second cluster serves it again once the original cluster's last member is stopped",
  inVirtualTime(async () => {
    await using cluster = await startScheduleCluster({ nodes: 1 })
    await addVoter(cluster, 'n2')
    await cluster.crash('n1', 'n2')
    await cluster.build('n1')
    cluster.list('n1', ['n1'])
    await cluster.start('n1')
    await write(cluster, 'n1', 'paid')
    await cluster.start('n2')
    await delay(5000)
    expect(cluster.node('n1').notReadyReport()?.finding.problem).toBe('second-cluster')
    await cluster.crash('n2')
    await delay(120_000)
    expect(await readWithRetries(cluster, 'n1', 'paid', 5000)).toEqual({ value: 'v' })
  }),
)

it(
  'keeps a recovered node serving although members of the old cluster reach it',
  inVirtualTime(async () => {
    await using cluster = await startScheduleCluster()
    await write(cluster, 'n1', 'paid')
    await cluster.crash(...cluster.ids)
    await recoverFrom(cluster, 'n1')
    await startNodes(cluster, 'n1', 'n2')
    await delay(7000)
    expect(await readWithRetries(cluster, 'n1', 'paid', 5000)).toEqual({ value: 'v' })
    expect(cluster.node('n2').notReadyReport()?.finding.problem).toBe('left-behind')
  }),
)
