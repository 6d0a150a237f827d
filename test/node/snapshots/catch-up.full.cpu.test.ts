// Tests whole nodes whose snapshot of several chunks meets cut links, writes and a change of the leader.

import { expect, it } from 'vitest'
import { recordKey } from '../../../src/store/rows/row-keys.ts'
import { eventually } from '../../../src/testing/eventually.ts'
import { SimulatedCluster } from '../../support/simulated-cluster.ts'
import { inVirtualTime } from '../../support/virtual-time.ts'

const sleep = (ms: number) => new Promise((resolve) => setTimeout(resolve, ms))
const maxLogBytes = 50_000

/** Starts a cluster whose log is compacted. With `isStopped`, the member has missed all writes. */
async function start({ isStopped }: { readonly isStopped: boolean }) {
  const messages: string[] = []
  const cluster = await SimulatedCluster.start({
    seed: 4,
    electionMs: 1000,
    bootstrapRecord: { valueBytes: 2 ** 20, heartbeatMs: 100 },
    parts: { segmentBytes: 4096, keptLogBytes: 0, maxLogBytes },
    onLog: (_, message) => messages.push(message),
  })
  const leader = await cluster.leader()
  const [member = '', sender = ''] = cluster.ids.filter((id) => id !== leader)
  if (isStopped) await cluster.stop(member)
  for (let n = 0; n < 6; n++) await cluster.set(leader, `key-${n}`, 'x'.repeat(600_000))
  await sleep(3000)
  cluster.network.change({ delay: { min: 100, max: 100 } })
  return {
    cluster,
    leader,
    member,
    sender,
    transfers: () => messages.filter((message) => message === 'receiving a snapshot').length,
    isInstalled: () => messages.includes('installed a snapshot'),
    cutInTransfer: async () => {
      const members = () => cluster.node(leader).cluster().members
      await eventually('a chunk', () => members().some(({ snapshot }) => snapshot?.receivedBytes))
      cluster.partition([member], [leader, sender])
      expect(messages).not.toContain('the snapshot is complete and synced')
    },
    write: async (seconds: number) => {
      for (let n = 0; n < seconds; n++)
        await Promise.all([cluster.set(sender, 'busy', `${n}`.padEnd(10_000), 10_000), sleep(1000)])
    },
  }
}

it.each(['stays', 'changes'])(
  'needs one snapshot from a follower despite a long cut and many writes, if the leader %s (rule 26)',
  inVirtualTime(async (leadership) => {
    const { leader, member, sender, ...scene } = await start({ isStopped: true })
    await using cluster = scene.cluster
    await cluster.start(member)
    await scene.cutInTransfer()
    // After a minute of silence, only its snapshot keeps the log for the member.
    await scene.write(leadership === 'stays' ? 65 : 10)
    if (leadership === 'changes') {
      cluster.node(leader).internals?.replica.transferLeadership(cluster.machine(sender).peer)
      await eventually('a new leader', async () => (await cluster.leader()) === sender)
    }
    cluster.network.heal()
    await scene.write(20)
    await cluster.ready()
    expect([scene.transfers(), await cluster.get(member, 'busy')]).toEqual([1, '19'.padEnd(10_000)])
    expect(cluster.node(leader).internals?.wal.bytesAfter(0)).toBeLessThan(2 * maxLogBytes)
  }),
)

it(
  'compacts the log past a snapshot when the disk has no room, and the member still catches up (rule 26)',
  inVirtualTime(async () => {
    const { leader, member, ...scene } = await start({ isStopped: true })
    await using cluster = scene.cluster
    await cluster.start(member)
    await scene.cutInTransfer()
    cluster.setFree(leader, 2 ** 30)
    await scene.write(25)
    expect(cluster.node(leader).internals?.wal.bytesAfter(0)).toBeLessThan(2 * maxLogBytes)
    cluster.network.heal()
    await cluster.ready()
  }),
)

it(
  'keeps the snapshot of a repair through a cut, instead of checking the corrupt state again',
  inVirtualTime(async () => {
    const { member, ...scene } = await start({ isStopped: false })
    await using cluster = scene.cluster
    await cluster.level(member).corrupt([{ type: 'del', key: recordKey(1, Buffer.from('key-3')) }])
    await cluster.crash(member)
    await cluster.start(member)
    await scene.cutInTransfer()
    await sleep(20_000)
    cluster.network.heal()
    await cluster.ready()
    expect(scene.transfers()).toBe(1)
  }),
)

it(
  'completes a snapshot if every link takes 20 s for each chunk',
  inVirtualTime(async () => {
    const { leader, member, sender, ...scene } = await start({ isStopped: true })
    await using cluster = scene.cluster
    for (const id of [leader, sender])
      cluster.network.throttle(cluster.machine(id).peer, cluster.machine(member).peer, 50_000)
    await cluster.start(member)
    await sleep(40_000)
    expect(cluster.node(member).notReadyReasons()).not.toEqual([])
    await sleep(320_000)
    expect([scene.transfers(), scene.isInstalled()]).toEqual([5, true])
    // Even an idle cluster has logged entries since the snapshot, and they need the slow link too.
    await sleep(90_000)
    expect(cluster.node(member).notReadyReasons()).toEqual([])
  }),
)

it(
  'leaves a follower behind a thin link for the leader',
  inVirtualTime(async () => {
    const { member, sender, ...scene } = await start({ isStopped: true })
    await using cluster = scene.cluster
    cluster.network.throttle(cluster.machine(sender).peer, cluster.machine(member).peer, 20_000)
    await cluster.start(member)
    await sleep(70_000)
    expect([scene.transfers(), cluster.node(member).notReadyReasons()]).toEqual([2, []])
  }),
)

it(
  'returns from a slow leader to a follower whose link has recovered',
  inVirtualTime(async () => {
    const { leader, member, sender, ...scene } = await start({ isStopped: true })
    await using cluster = scene.cluster
    const throttle = (id: string, bytesPerSecond: number) =>
      cluster.network.throttle(cluster.machine(id).peer, cluster.machine(member).peer, bytesPerSecond)
    for (const id of [leader, sender]) throttle(id, 30_000)
    await cluster.start(member)
    while (scene.transfers() < 2) await sleep(1000)
    throttle(sender, 1_000_000)
    await sleep(70_000)
    expect([scene.transfers(), scene.isInstalled()]).toEqual([3, true])
  }),
)

it(
  'stops without waiting for the chunks of a slow sender',
  inVirtualTime(async () => {
    const { leader, member, sender, ...scene } = await start({ isStopped: true })
    await using cluster = scene.cluster
    cluster.partition([member], [sender])
    await cluster.start(member)
    await eventually('a transfer', () => scene.transfers() > 0)
    cluster.network.throttle(cluster.machine(leader).peer, cluster.machine(member).peer, 20_000)
    await sleep(70_000)
    const stoppedAt = performance.now()
    await cluster.stop(member)
    expect(performance.now() - stoppedAt).toBeLessThan(12_000)
  }),
)

it(
  'needs one snapshot from a lone sender whose link takes 20 s for each chunk',
  inVirtualTime(async () => {
    const { leader, member, sender, ...scene } = await start({ isStopped: true })
    await using cluster = scene.cluster
    cluster.partition([member], [sender])
    await cluster.start(member)
    await eventually('a transfer', () => scene.transfers() > 0)
    cluster.network.throttle(cluster.machine(leader).peer, cluster.machine(member).peer, 50_000)
    await sleep(40_000)
    expect(cluster.node(member).notReadyReasons()).not.toEqual([])
    await sleep(120_000)
    expect([scene.transfers(), cluster.node(member).notReadyReasons()]).toEqual([1, []])
  }),
)
