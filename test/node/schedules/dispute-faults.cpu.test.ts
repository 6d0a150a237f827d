// A dispute protects its state although the disk fails, the log is lost, or a snapshot is already on its way
// (rule 9).

import { setTimeout as delay } from 'node:timers/promises'
import { expect, it, vi } from 'vitest'
import { StateDirectories } from '../../../src/node/storage/state-directories.ts'
import { inVirtualTime } from '../../support/virtual-time.ts'
import { remove } from './steps.ts'
import { right, WrongStateCluster } from './wrong-state.ts'

const alarm = expect.stringContaining("the members' states differ")

/** n1 is right and n2 is wrong, and both have noticed. n3 is down. */
async function startInDispute(before?: (nodes: WrongStateCluster) => void): Promise<WrongStateCluster> {
  const nodes = await WrongStateCluster.start()
  await nodes.down('n3')
  await nodes.fill(90)
  before?.(nodes)
  await nodes.garble('n2')
  await delay(6000)
  expect([nodes.alarmsOf('n1'), nodes.alarmsOf('n2')]).toEqual([[alarm], [alarm]])
  return nodes
}

/** Restarts n1 without the others, so that only its disk can tell it of the dispute. */
async function restartAlone(nodes: WrongStateCluster, meanwhile?: () => Promise<void>): Promise<void> {
  await nodes.down('n2')
  await nodes.down('n1', 'losePower')
  await meanwhile?.()
  await nodes.up('n1')
  await delay(2000)
}

it.each(['write', 'rename'] as const)('a node stores its dispute although a %s has failed twice', (call) =>
  inVirtualTime(async () => {
    await using nodes = await startInDispute(({ cluster }) => {
      for (const code of ['ENOSPC', 'EIO']) cluster.disk('n1').fail({ call, code, path: '/data/disputed' })
    })
    await restartAlone(nodes)
    expect(nodes.alarmsOf('n1')).toContainEqual(alarm)
  })(),
)

it(
  'a state that is reopened after a disk error keeps its dispute',
  inVirtualTime(async () => {
    await using nodes = await startInDispute()
    const machine = nodes.cluster.node('n1').internals?.machine
    nodes.cluster.level('n1').failWrite(1, 'EIO')
    await nodes.fill(2)
    expect(machine?.failure).toBeDefined()
    await restartAlone(nodes)
    expect(nodes.alarmsOf('n1')).toContainEqual(alarm)
  }),
)

it(
  'a state whose log is lost keeps its dispute',
  inVirtualTime(async () => {
    await using nodes = await startInDispute()
    await restartAlone(nodes, () => remove(nodes.cluster, 'n1', /^log$/))
    await nodes.up('n2', 'n3')
    await delay(10_000)
    expect([await nodes.valueAt('n1'), nodes.alarmsOf('n1')]).toEqual([
      right,
      expect.arrayContaining([alarm]),
    ])
  }),
)

it(
  'a new state does not inherit the dispute of a deleted state with the same name',
  inVirtualTime(async () => {
    await using nodes = await startInDispute()
    await nodes.down('n2')
    await remove(nodes.cluster, 'n2', /^(log|state-\d+)$/)
    await nodes.up('n2')
    await delay(5000)
    expect(await nodes.cluster.disk('n2').list('/data')).toContain('state-0')
    expect(nodes.alarmsOf('n2')).not.toContainEqual(alarm)
  }),
)

it(
  'a member that runs but is not ready tells trivet recover of its dispute',
  inVirtualTime(async () => {
    await using nodes = await startInDispute()
    await restartAlone(nodes)
    expect(nodes.cluster.node('n1').notReadyReport()?.member?.dispute).toEqual(['n1', 'n2'])
  }),
)

/**
 * n1 and n2 differ, but have not compared their states, and both are too far behind. n1 fetches a snapshot from
 * n3, and hangs where `hang` says. Then n1 hears from n2. Returns whether n1 has raised the alarm meanwhile.
 */
async function meetDuringSnapshot(nodes: WrongStateCluster, hang: () => () => void): Promise<boolean> {
  const { cluster } = nodes
  await nodes.lead('n3')
  // n2 hears no majority that would repair it.
  cluster.partition(['n2'], ['n1', 'n4', 'n5'])
  await nodes.garble('n2')
  await delay(3000)
  nodes.isolate('n1')
  nodes.isolate('n2')
  await nodes.down('n1', 'stop')
  await nodes.fill(120)
  cluster.network.heal()
  nodes.isolate('n2')
  cluster.partition(['n1'], ['n4', 'n5'])
  const resume = hang()
  await nodes.up('n1')
  await delay(3000)
  cluster.network.heal()
  cluster.partition(['n1', 'n2'], ['n4', 'n5'])
  cluster.partition(['n2'], ['n3'])
  await delay(3000)
  const hasAlarm = nodes.alarmsOf('n1').some((text) => text.includes('states differ'))
  resume()
  await delay(3000)
  return hasAlarm
}

it(
  'a complete snapshot is discarded if a dispute has begun while it was opened',
  inVirtualTime(async () => {
    await using nodes = await WrongStateCluster.start({ voters: 5 })
    const { openLoadedState } = StateDirectories.prototype
    using opening = vi.spyOn(StateDirectories.prototype, 'openLoadedState')
    const hasAlarm = await meetDuringSnapshot(nodes, () => {
      const { promise, resolve } = Promise.withResolvers<void>()
      opening.mockImplementationOnce(async function (this: StateDirectories, ...args) {
        await promise
        return openLoadedState.apply(this, args)
      })
      return resolve
    })
    expect([hasAlarm, opening.mock.calls.length]).toEqual([true, 1])
    expect(nodes.cluster.node('n1').metrics().snapshots.installed).toBe(0)
    expect(nodes.cluster.disk('n1').hasFile('/data/copied')).toBe(false)
  }),
)

it(
  'no dispute begins about a state whose replacement is decided',
  inVirtualTime(async () => {
    await using nodes = await WrongStateCluster.start({ voters: 5 })
    const hang = () => nodes.cluster.disk('n1').hang('open', { path: '/data/copied', skip: 1 })
    expect(await meetDuringSnapshot(nodes, hang)).toBe(false)
    expect(nodes.cluster.node('n1').metrics().snapshots.installed).toBe(1)
  }),
)

it(
  'a ready member stops being ready when it falls too far behind in a dispute',
  inVirtualTime(async () => {
    await using nodes = await startInDispute()
    nodes.isolate('n1')
    await nodes.up('n3')
    await delay(70_000)
    await nodes.fill(120)
    nodes.cluster.network.heal()
    await delay(5000)
    expect(nodes.cluster.node('n1').notReadyReport()?.finding.problem).toBe('states-differ')
  }),
)
