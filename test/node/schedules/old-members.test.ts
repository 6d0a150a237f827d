// A node keeps apart from members that are too old for it, and names the upgrade step (rule 21).

import { setTimeout as delay } from 'node:timers/promises'
import { expect, it } from 'vitest'
import type { StatusMessage } from '../../../src/node/transport.ts'
import { commandVersion, previousCommandVersion } from '../../../src/store/model/features.ts'
import type { SimulatedCluster } from '../../support/simulated-cluster.ts'
import { inVirtualTime } from '../../support/virtual-time.ts'
import { empty, makeLeader, soon, startNodes, startScheduleCluster, write } from './steps.ts'

const settleMs = 6000
const steps = 'stop all nodes and start them with this version, or first finish an upgrade to 0.8.0'

/** Changes the statuses that these nodes send to the others. Returns the types of what the others send them. */
function disguise(cluster: SimulatedCluster, ids: readonly string[], changes: Partial<StatusMessage>) {
  const peers = ids.map((id) => cluster.address(id).peer)
  const received = new Set<string>()
  // All recipients of a status get the same object.
  const originals = new WeakMap<StatusMessage, StatusMessage>()
  cluster.network.change({
    tap: (from, to, message) => {
      if (peers.includes(to) && !peers.includes(from)) received.add(message.type)
      if (message.type !== 'status' || !peers.includes(from)) return
      const original = originals.get(message) ?? { ...message }
      originals.set(message, original)
      Object.assign(message, original, !peers.includes(to) && changes)
    },
  })
  return received
}

const findingsAt = (cluster: SimulatedCluster, id: string) => cluster.node(id).cluster().findings ?? []

it.each([
  ['0.7.7', previousCommandVersion],
  ['0.5.0', previousCommandVersion - 1],
])('a node among members of %s at command version %i names the upgrade, and no recovery', (version, inUse) =>
  inVirtualTime(async () => {
    await using cluster = await startScheduleCluster({ commandVersion: inUse })
    await cluster.crash('n1')
    disguise(cluster, ['n2', 'n3'], { version })
    await cluster.start('n1')
    await delay(settleMs)
    expect(
      findingsAt(cluster, 'n1')
        .map(({ problem, summary }) => `${problem} ${summary}`)
        .sort(),
    ).toEqual(
      ['n2', 'n3'].map((id) => `wrong-version n1: it ignores ${id}, which runs ${version}: ${steps}.`),
    )
    await write(cluster, 'n2', 'key')
    disguise(cluster, [], {})
    await cluster.ready()
    expect(await cluster.get('n1', 'key')).toBe('v')
  })(),
)

it.each([{ version: '0.8.0' }, { version: '0.10.0' }] as const)(
  'a cluster at the previous command version accepts a member with the status %j',
  (changes) =>
    inVirtualTime(async () => {
      await using cluster = await startScheduleCluster({ commandVersion: previousCommandVersion })
      disguise(cluster, ['n3'], changes)
      await delay(settleMs)
      await cluster.set('n3', 'key', 'v')
      expect(findingsAt(cluster, 'n1')).toEqual([])
    })(),
)

it(
  'a late member that still runs a release without log ids gets no entry, even before its status arrives',
  inVirtualTime(async () => {
    await using cluster = await startScheduleCluster({ commandVersion: 8 })
    await cluster.crash('n3')
    await write(cluster, 'n1', 'key')
    await delay(settleMs)
    expect(findingsAt(cluster, 'n1')).toMatchObject([
      { problem: 'member-down', summary: expect.stringContaining('start it with this version') },
    ])
    const received = disguise(cluster, ['n3'], { version: '0.3.0' })
    await cluster.start('n3')
    await write(cluster, 'n1', 'later')
    await delay(settleMs)
    expect(received).toEqual(new Set(['status']))
    expect(findingsAt(cluster, 'n1').map(({ problem }) => problem)).toEqual([
      'wrong-version',
      'wrong-version',
    ])

    await cluster.crash('n3')
    disguise(cluster, [], {})
    cluster.network.change({ commandVersion: undefined })
    await cluster.start('n3')
    await delay(settleMs)
    expect(await cluster.get('n3', 'later')).toBe('v')
    expect(cluster.node('n3').commandVersion).toBe(commandVersion)
  }),
)

it(
  'a node acts on no message of a member that is too old, and raises its alarm only while that member runs',
  inVirtualTime(async () => {
    await using cluster = await startScheduleCluster()
    await makeLeader(cluster, 'n2')
    await cluster.crash('n1')
    disguise(cluster, ['n2', 'n3'], { version: '0.7.7' })
    await cluster.start('n1')
    await delay(settleMs)
    expect(cluster.node('n1').leader).toBeUndefined()

    await cluster.crash('n2', 'n3')
    await delay(settleMs)
    expect(findingsAt(cluster, 'n1').map(({ problem }) => problem)).toEqual(['no-quorum'])
  }),
)

it(
  'a member that is too old gets no snapshot',
  inVirtualTime(async () => {
    await using cluster = await startScheduleCluster()
    const askForSnapshot = () => {
      const [n1, n3] = [cluster.address('n1').peer, cluster.address('n3').peer]
      const asker = cluster.network.transport(n3, { clusterId: undefined, id: 'n3', incarnation: 0 })
      const signal = new AbortController().signal
      return cluster.network.deliverRequest(asker, n1, { type: 'holdSnapshot' }, { signal })
    }
    await write(cluster, 'n1', 'key')
    expect(await askForSnapshot()).toMatchObject({ type: 'snapshot' })
    disguise(cluster, ['n3'], { version: '0.7.7' })
    await delay(settleMs)
    expect(await askForSnapshot()).toMatchObject({ type: 'refused' })
  }),
)

it(
  'a read replica that is too old raises the alarm too',
  inVirtualTime(async () => {
    await using cluster = await startScheduleCluster()
    await cluster.build('n4')
    await cluster.node('n1').addMember({ ...cluster.address('n4'), readOnly: true }, soon())
    await cluster.start('n4')
    await write(cluster, 'n4', 'key')
    disguise(cluster, ['n4'], { version: '0.7.7' })
    await delay(settleMs)
    expect(findingsAt(cluster, 'n1').map(({ summary }) => summary)).toContainEqual(
      expect.stringContaining('n1: it ignores n4'),
    )
  }),
)

it(
  'the removal of a member that is too old ends the alarm, although that member still runs',
  inVirtualTime(async () => {
    await using cluster = await startScheduleCluster()
    await makeLeader(cluster, 'n1')
    disguise(cluster, ['n3'], { version: '0.7.7' })
    await delay(settleMs)
    expect(findingsAt(cluster, 'n1')).not.toEqual([])
    await cluster.node('n1').removeMember('n3', soon())
    await delay(settleMs)
    expect(findingsAt(cluster, 'n1')).toEqual([])
  }),
)

it(
  'a node whose silent members last ran an old release names the upgrade, because they may be unable to connect',
  inVirtualTime(async () => {
    await using cluster = await startScheduleCluster({ commandVersion: 6 })
    await makeLeader(cluster, 'n1')
    await delay(settleMs)
    await cluster.crash('n2', 'n3')
    await delay(settleMs)
    expect(findingsAt(cluster, 'n1')[0]?.summary).toContain(
      `n2 and n3 last ran a release that is too old for this version: ${steps}.`,
    )
  }),
)

it(
  'a node refuses to hold a command version below the previous one, and starts without the hold',
  inVirtualTime(async () => {
    await using cluster = await startScheduleCluster({ commandVersion: previousCommandVersion - 1 })
    await write(cluster, 'n1', 'key')
    await cluster.crash(...cluster.ids)
    cluster.network.change({ commandVersion: undefined })
    cluster.holdUpgrade('n1')
    await expect(cluster.start('n1')).rejects.toThrow(
      /^--hold-upgrade cannot keep command version 10: .*0\.8\.0/,
    )
    cluster.holdUpgrade('n1', false)
    await startNodes(cluster, ...cluster.ids)
    await delay(settleMs)
    expect(await cluster.get('n1', 'key')).toBe('v')

    // This log begins at the old version, but its configuration shows the present one.
    await empty(cluster, 'n1')
    cluster.holdUpgrade('n1')
    await cluster.start('n1')
    await delay(settleMs)
    await cluster.crash('n1')
    await cluster.start('n1')
    await cluster.ready()
  }),
)
