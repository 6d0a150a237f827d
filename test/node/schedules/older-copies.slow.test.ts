// An operator restores a data directory from an older copy, such as a snapshot of its volume. The log in that
// copy looks intact.

import { setTimeout as delay } from 'node:timers/promises'
import { expect, it } from 'vitest'
import { maxRememberedStarts } from '../../../src/raft/log-identity.ts'
import { inVirtualTime } from '../../support/virtual-time.ts'
import {
  copy,
  copyAtRestart,
  corruptLog,
  expectWriteSurvives,
  expectWriteSurvivesFault,
  makeLeader,
  readWithRetries,
  repair,
  startNodes,
  startScheduleCluster,
  unlessRefused,
  untilVoter,
  valueAt,
  write,
} from './steps.ts'

it.each([0, maxRememberedStarts + 1])(
  'keeps an acknowledged write when a node is restored from an old copy of its disk: %i restarts while offline',
  inVirtualTime(async (starts: number) => {
    await using cluster = await startScheduleCluster()
    await write(cluster, 'n3', 'filler')
    const putBack = await copyAtRestart(cluster, 'n3')
    await write(cluster, 'n3', 'filler')
    await expectWriteSurvivesFault(cluster, async () => {
      await putBack()
      for (let round = 0; round < starts; round++) {
        await cluster.start('n3')
        await cluster.crash('n3')
      }
    })
  }),
)

it(
  'applies a new write through a node restored from an old copy, instead of mistaking it for a retry',
  inVirtualTime(async () => {
    await using cluster = await startScheduleCluster()
    await repair(cluster, 'n3')
    const putBack = await copyAtRestart(cluster, 'n3')
    await cluster.ready(['n3'])
    await makeLeader(cluster, 'n1')
    await write(cluster, 'n3', 'first')
    await cluster.crash('n3')
    await makeLeader(cluster, 'n2')
    await putBack()
    await cluster.start('n3')
    await cluster.ready(['n3'])
    await write(cluster, 'n3', 'paid')
    expect(await readWithRetries(cluster, 'n1', 'paid')).toEqual({ value: 'v' })
  }),
)

it(
  'does not commit an entry that a later leader overwrote, when a node restored from an old disk copy brings it back',
  inVirtualTime(async () => {
    await using cluster = await startScheduleCluster()
    await makeLeader(cluster, 'n1')
    await write(cluster, 'n1', 'filler')
    await cluster.crash('n2', 'n3')
    await unlessRefused(cluster.set('n1', 'orphan', 'v', 1500))
    await cluster.crash('n1')
    const putBack = await copy(cluster, 'n1')
    await startNodes(cluster, 'n2', 'n3')
    await write(cluster, 'n2', 'filler')
    await cluster.start('n1')
    await write(cluster, 'n1', 'filler')
    await delay(1000)
    await putBack()
    await cluster.start('n1')
    await delay(5000)
    await untilVoter(cluster, 'n1')
    for (const id of cluster.ids)
      expect(await readWithRetries(cluster, id, 'orphan'), id).toEqual({ value: undefined })
  }),
)

it.each(['declared restored', 'corrupt'])(
  'keeps an acknowledged write when a node is restored from a disk copy taken during a repair of its log: the log was %s',
  inVirtualTime(async (cause: string) => {
    await using cluster = await startScheduleCluster()
    await write(cluster, 'n3', 'filler')
    await delay(1000)
    await cluster.crash(...cluster.ids)
    if (cause === 'corrupt') corruptLog(cluster, 'n3')
    await cluster.start('n3', { restored: cause === 'corrupt' ? false : 'a' })
    await delay(1000)
    const putBack = await copy(cluster, 'n3')
    await startNodes(cluster, 'n1', 'n2')
    await untilVoter(cluster, 'n3')
    await makeLeader(cluster, 'n2')
    await write(cluster, 'n2', 'filler')
    cluster.machine('n2').process.freeze()
    cluster.partition(['n2'], ['n1', 'n3'])
    await write(cluster, 'n1', 'paid')
    await Promise.all([cluster.crash('n1'), putBack()])
    cluster.network.heal()
    await cluster.start('n3')
    cluster.machine('n2').process.thaw()
    await expectWriteSurvives(cluster, 'n2', ['n1'])
  }),
)

it(
  "keeps a voter's newer data when a majority of the voters is restored from old copies",
  inVirtualTime(async () => {
    await using cluster = await startScheduleCluster()
    await makeLeader(cluster, 'n1')
    const putBacks = [await copy(cluster, 'n1'), await copy(cluster, 'n2')]
    await write(cluster, 'n3', 'paid')
    await cluster.stop('n3')
    for (const putBack of putBacks) await putBack()
    await startNodes(cluster, 'n1', 'n2')
    await write(cluster, 'n1', 'fork')
    await cluster.start('n3')
    await delay(3000)
    expect(cluster.failure('n3')).toBeUndefined()
    expect(cluster.node('n3').status?.outdatedLeader).toBeDefined()
    expect(await readWithRetries(cluster, 'n3', 'fork', 3000)).toBeUndefined()
    expect(await valueAt(cluster, 'n3', 'paid')).toBe('v')
    await write(cluster, 'n1', 'fork')
  }),
)

it(
  'makes the leader warn when a member is restored from a recent copy, but not when it only restarts',
  inVirtualTime(async () => {
    const warnings: string[] = []
    const onLog = (id: string, line: string) => line.includes('gone back') && warnings.push(id)
    await using cluster = await startScheduleCluster({ onLog })
    for (const leader of ['n1', 'n3']) {
      await makeLeader(cluster, leader)
      const putBack = await copy(cluster, 'n3')
      await write(cluster, 'n3', 'paid')
      await delay(1000)
      await putBack()
      await write(cluster, 'n1', 'filler')
      await cluster.start('n3')
      await cluster.ready()
      expect(warnings.splice(0)).toEqual([await cluster.leader()])
    }
    await cluster.losePower('n3')
    await write(cluster, 'n1', 'filler')
    await cluster.start('n3')
    await cluster.ready()
    expect(warnings).toEqual([])
  }),
)
