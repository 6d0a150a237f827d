// Tests the recovery of a cluster without a quorum: one node becomes the first member of a new cluster, and
// the old cluster can never interfere (rule 7).

import { describe, expect, it } from 'vitest'
import { inspectStoppedNode, type RecoveryOptions, recover } from '../../../src/node/storage/recovery.ts'
import { plannedIdentity } from '../../../src/node/storage/recovery-plan.ts'
import { Storage } from '../../../src/node/storage/storage.ts'
import type { Entry } from '../../../src/raft/types.ts'
import { realClock } from '../../../src/runtime/clock.ts'
import { StateCorruptError } from '../../../src/store/rows/record.ts'
import { eventually } from '../../../src/testing/eventually.ts'
import { MemoryDisk } from '../../../src/testing/simulator/storage/memory-disk.ts'
import { MemoryState } from '../../../src/testing/simulator/storage/memory-state.ts'
import { SimulatedCluster } from '../../support/simulated-cluster.ts'
import { inVirtualTime } from '../../support/virtual-time.ts'
import { bootstrapRecord, configurationOf } from '../../support/wal-fixtures.ts'

const self = bootstrapRecord.configuration.members[0]?.peer ?? ''
const newId = 'f'.repeat(32)

/**
 * Returns a cluster of three nodes with 20 keys and a session, after a power loss on all nodes. n1 has all
 * the data.
 */
async function stopped(seed: number): Promise<SimulatedCluster> {
  const cluster = await SimulatedCluster.start({ seed })
  for (let at = 0; at < 20; at++) await cluster.set('n2', `key-${at}`, `value-${at}`)
  await cluster.openSession('n1', session)
  expect(await cluster.get('n1', 'key-19')).toBe('value-19')
  await cluster.losePower(...cluster.ids)
  return cluster
}

const session = 'ABCDEFGHIJKLMNOPQRSTUV'

async function recoverFrom(cluster: SimulatedCluster, id: string) {
  const findings = await inspectStoppedNode(cluster.dataDirectory(id))
  return { findings, recovered: await recover(cluster.dataDirectory(id), findings) }
}

describe('a node that was recovered from a lost quorum', () => {
  it(
    'makes a recovered node the only voter, with all its keys, tokens and sessions',
    inVirtualTime(async () => {
      await using cluster = await stopped(1)
      const { findings, recovered } = await recoverFrom(cluster, 'n1')
      expect(findings.configuration.members).toHaveLength(3)
      expect(recovered.formerClusterId).toBe(findings.clusterId)
      await cluster.start('n1')
      await cluster.ready(['n1'])
      for (let at = 0; at < 20; at++) expect(await cluster.get('n1', `key-${at}`)).toBe(`value-${at}`)
      const { id, members } = cluster.node('n1').cluster()
      expect(id).toBe(recovered.clusterId)
      expect(id).not.toBe(recovered.formerClusterId)
      expect(members.map((member) => [member.id, member.voter])).toEqual([['n1', true]])
      const requestId = { type: 'session', session, seq: 1, acked: 0 } as const
      const { outcome } = await cluster.change('n1', { type: 'set', key: 'more', value: 'x', requestId })
      expect(outcome).toMatchObject({ type: 'set', revision: expect.any(Number) })
      expect(cluster.node('n1').cluster().revision).toBeGreaterThan(1_000_000_000)
      await cluster.losePower('n1')
      await cluster.start('n1')
      await cluster.ready(['n1'])
      expect(await cluster.get('n1', 'more')).toBe('x')
    }),
  )

  it(
    'keeps a recovered node and the returning members of the old cluster from connecting to each other',
    inVirtualTime(async () => {
      await using cluster = await stopped(2)
      const { recovered } = await recoverFrom(cluster, 'n1')
      await cluster.startAll()
      // A majority of the old cluster is back, and continues that cluster under its old id.
      await cluster.set('n2', 'whose', 'old')
      await cluster.set('n1', 'whose', 'new')
      expect(await cluster.get('n3', 'whose')).toBe('old')
      expect(await cluster.get('n1', 'whose')).toBe('new')
      expect(['n1', 'n2', 'n3'].map((id) => cluster.node(id).cluster().id)).toEqual([
        recovered.clusterId,
        recovered.formerClusterId,
        recovered.formerClusterId,
      ])
      for (const peer of ['peer-n2', 'peer-n3'])
        expect(cluster.network.isConnected('peer-n1', peer)).toBe(false)
      // The clusters must stay apart even if an old member is added with its old data, and has a later term.
      const { term } = cluster.node('n1').cluster()
      const deadline = performance.now() + 10_000
      await cluster.node('n1').addMember(cluster.address('n2'), { deadline })
      const other = cluster.node('n2').cluster().leader === 'n2' ? 'n3' : 'n2'
      await cluster.node('n2').transferLeadership(other, { deadline })
      await cluster.set('n2', 'whose', 'old still')
      await cluster.set('n1', 'whose', 'new still')
      expect(cluster.network.isConnected('peer-n1', 'peer-n2')).toBe(false)
      expect(cluster.node('n1').cluster()).toMatchObject({ id: recovered.clusterId, leader: 'n1', term })
      expect(await cluster.get('n1', 'whose')).toBe('new still')
    }),
  )

  it(
    'adds wiped nodes to a recovered cluster, and replicates everything to them',
    inVirtualTime(async () => {
      await using cluster = await stopped(3)
      await recoverFrom(cluster, 'n1')
      await cluster.start('n1')
      await cluster.ready(['n1'])
      for (const id of ['n2', 'n3']) {
        await cluster.build(id, `peer-${id}-anew`)
        await cluster.start(id)
        await cluster.node('n1').addMember(cluster.address(id), { deadline: performance.now() + 10_000 })
        await cluster.ready([id])
        expect(await cluster.get(id, 'key-7')).toBe('value-7')
      }
      const voters = (id: string) =>
        cluster
          .node(id)
          .cluster()
          .members.filter(({ voter }) => voter).length
      await eventually('three voters, as each knows', () => cluster.ids.every((id) => voters(id) === 3))
      await cluster.crash('n1')
      await cluster.set('n2', 'key-7', 'after n1')
      expect(await cluster.get('n3', 'key-7')).toBe('after n1')
    }),
  )
})

/** The data directory of a stopped member of a cluster of three, on an in-memory disk. */
class StoppedMember {
  readonly disk = new MemoryDisk({ seed: 7 })
  readonly corruptPaths = new Set<string>()
  #states = new Map<object, MemoryState>()
  now = 1_800_000_000_000

  get asRecovery(): RecoveryOptions {
    return {
      disk: this.disk,
      directory: '/data',
      self,
      openLevel: async (directory) => {
        if (this.corruptPaths.has(directory)) throw new StateCorruptError(`${directory} is corrupt.`)
        const stoppedMember = this.disk.directoryAt(directory)
        const state = this.#states.get(stoppedMember) ?? new MemoryState()
        this.#states.set(stoppedMember, state)
        await state.open()
        return state
      },
      reserveBytes: 4096,
      clock: { ...realClock, wall: () => this.now },
      generateClusterId: () => newId,
    }
  }

  open(peer = self): Promise<Storage> {
    return Storage.open({
      ...this.asRecovery,
      self: peer,
      segmentBytes: 4096,
      onNotice: () => {},
      onFailure: () => {},
    })
  }

  async losePower(): Promise<void> {
    this.disk.losePower({ keep: 0 })
    for (const [stoppedMember, state] of this.#states)
      this.#states.set(stoppedMember, await state.afterPowerLoss(3))
  }

  async corruptHeaders(): Promise<void> {
    for (const name of await this.disk.list('/data/log')) this.disk.flip(`/data/log/${name}`, 800)
  }
}

const noop = (index: number): Entry => ({ type: 'noop', index, term: 2 })

async function createStoppedMember(
  options: { members?: readonly string[]; compacted?: boolean } = {},
): Promise<StoppedMember> {
  const stoppedMember = new StoppedMember()
  await stoppedMember.disk.makeDirectory('/data')
  await stoppedMember.disk.syncDirectory('/')
  const storage = await stoppedMember.open()
  const configuration =
    options.members === undefined ? bootstrapRecord.configuration : configurationOf(...options.members)
  await storage.bootstrap({ ...bootstrapRecord, configuration })
  await storage.finishBootstrap()
  const { logAndState } = storage
  if (logAndState === undefined) throw new Error('bootstrapped and not open')
  const { wal, machine } = logAndState
  await wal.append({ hardState: { term: 3, votedFor: 'another' }, entries: [] })
  for (let index = 1; index <= 12; index++) await wal.append({ entries: [noop(index)] })
  await machine.apply(Array.from({ length: 10 }, (_, at) => noop(at + 1)))
  if (options.compacted === true) {
    await machine.flush()
    wal.compact({ index: 8, term: 2 })
    for (let index = 13; index <= 20; index++) await wal.append({ entries: [noop(index)] })
  }
  await storage.close()
  return stoppedMember
}

describe('the source of a recovery', () => {
  it('recovers all entries of the log, including those that are not known to be committed', async () => {
    const stoppedMember = await createStoppedMember()
    const findings = await inspectStoppedNode(stoppedMember.asRecovery)
    expect(findings.log).toMatchObject({ type: 'intact', last: { index: 12, term: 2 }, term: 3 })
    expect(findings.state).toMatchObject({ meta: { lastApplied: 10 } })
    const recovered = await recover(stoppedMember.asRecovery, findings)
    expect(recovered).toMatchObject({ clusterId: newId, last: { index: 12, term: 2 } })
    const storage = await stoppedMember.open()
    expect(storage.logAndState?.hardState).toEqual({ term: 4, votedFor: undefined })
    expect(storage.logAndState?.machine).toMatchObject({ lastApplied: 12, clusterId: newId })
    expect(storage.logAndState?.machine.configuration.members).toMatchObject([{ peer: self, voter: true }])
    expect([...(await stoppedMember.disk.list('/data'))].sort()).toEqual([
      'catching-up',
      'lock',
      'log',
      'log.before-recovery-1',
      'open',
      'state-0',
    ])
  })

  it('recovers from LevelDB alone if the Raft log is completely lost', async () => {
    for (const hasMarker of [false, true]) {
      const stoppedMember = await createStoppedMember()
      await stoppedMember.corruptHeaders()
      if (hasMarker) await (await stoppedMember.open()).close()
      const findings = await inspectStoppedNode(stoppedMember.asRecovery)
      expect(findings.log.type).toBe('lost')
      const recovered = await recover(stoppedMember.asRecovery, findings)
      expect(recovered.last.index).toBe(10)
      const storage = await stoppedMember.open()
      expect(storage.rebuildingMarker).toBeUndefined()
      expect(storage.bootstrapState).toMatchObject({
        type: 'bootstrapped',
        begun: true,
        bootstrapRecord: { clusterId: newId },
      })
    }
  })

  it('recovers from a complete Raft log if LevelDB is lost', async () => {
    const stoppedMember = await createStoppedMember()
    await stoppedMember.disk.removeDirectory('/data/state-0')
    await stoppedMember.disk.syncDirectory('/data')
    const findings = await inspectStoppedNode(stoppedMember.asRecovery)
    expect(findings.state.type).toBe('lost')
    expect((await recover(stoppedMember.asRecovery, findings)).last.index).toBe(12)
  })
})

describe('a recovery', () => {
  it('refuses a recovery from an empty directory, a removed member, or a corrupt state with a compacted log', async () => {
    const empty = new StoppedMember()
    await empty.disk.makeDirectory('/data')
    await expect(inspectStoppedNode(empty.asRecovery)).rejects.toThrow('holds neither a log nor a state')
    expect(await empty.disk.list('/data')).toEqual([])

    const removed = await createStoppedMember({ members: ['n2', 'n3'] })
    await expect(inspectStoppedNode(removed.asRecovery)).rejects.toThrow('was removed from its cluster')

    const withoutState = await createStoppedMember({ compacted: true })
    withoutState.corruptPaths.add('/data/state-0')
    await expect(inspectStoppedNode(withoutState.asRecovery)).rejects.toThrow(
      'There is no intact state in /data',
    )
  })

  it('keeps a recovery atomic under a power loss at any step, and finishes it at the next start', async () => {
    let begun = 0
    for (let stop = 1; ; stop++) {
      const stoppedMember = await createStoppedMember()
      const findings = await inspectStoppedNode(stoppedMember.asRecovery)
      const halted = stoppedMember.disk.stopAfter(stop).then(() => 'stopped' as const)
      const done = await Promise.race([halted, recover(stoppedMember.asRecovery, findings)])
      if (done !== 'stopped') break
      await stoppedMember.losePower()
      const storage = await stoppedMember.open()
      const { logAndState } = storage
      expect(logAndState?.machine.lastApplied).toBeGreaterThanOrEqual(10)
      const clusterId = logAndState?.wal.base.bootstrapRecord.clusterId
      expect(logAndState?.machine.clusterId).toBe(clusterId)
      expect([bootstrapRecord.clusterId, newId]).toContain(clusterId)
      // In the old cluster the last two entries were not known to be committed.
      if (clusterId === bootstrapRecord.clusterId) expect(logAndState?.machine.lastApplied).toBe(10)
      if (clusterId === newId) {
        begun++
        expect(logAndState?.machine.lastApplied).toBe(12)
        expect(logAndState?.hardState).toEqual({ term: 4, votedFor: undefined })
        expect(await stoppedMember.disk.list('/data')).not.toContain('recovering')
      }
      await storage.close()
    }
    expect(begun).toBeGreaterThan(5)
  })
})

describe('a recovery without the peer key', () => {
  async function recoverAs(peer: string, { asRecovery }: StoppedMember) {
    const options = { ...asRecovery, replaceLostKey: async () => peer }
    return recover(options, await inspectStoppedNode(options))
  }

  it('can be finished or repeated after a power loss at any step, and never joins the old cluster', async () => {
    const counts = { finished: 0, repeated: 0 }
    for (let stop = 1; ; stop++) {
      const stoppedMember = await createStoppedMember()
      const halted = stoppedMember.disk.stopAfter(stop).then(() => 'stopped' as const)
      if ((await Promise.race([halted, recoverAs('new', stoppedMember)])) !== 'stopped') break
      await stoppedMember.losePower()
      const hasBegun =
        (await plannedIdentity(stoppedMember.asRecovery)) !== undefined ||
        (await stoppedMember.disk.list('/data')).includes('log.before-recovery-1')
      counts[hasBegun ? 'finished' : 'repeated']++
      await expect(stoppedMember.open('stranger')).rejects.toThrow('belongs to node')
      if (!hasBegun) {
        await expect(stoppedMember.open('new')).rejects.toThrow('belongs to node')
        await recoverAs('new', stoppedMember)
      }
      const storage = await stoppedMember.open('new')
      expect(storage.logAndState?.machine).toMatchObject({
        clusterId: newId,
        lastApplied: 12,
        configuration: { members: [{ peer: 'new', voter: true }] },
      })
      await storage.close()
    }
    expect(Math.min(counts.finished, counts.repeated)).toBeGreaterThan(5)
  })

  it('leaves no log of the former key that would stop a later repair', async () => {
    const stoppedMember = await createStoppedMember()
    const { disk } = stoppedMember
    // The state is ahead of a log that has only its first segment, so that log is moved aside as lost.
    for (const name of (await disk.list('/data/log')).toSorted().slice(1))
      await disk.remove(`/data/log/${name}`)
    await (await stoppedMember.open()).close()
    expect(await disk.list('/data')).toContain('log.damaged-1')
    await recoverAs('new', stoppedMember)
    stoppedMember.now += 2 * 3_600_000
    await disk.removeDirectory('/data/log')
    await (await stoppedMember.open('new')).close()
    const storage = await stoppedMember.open('new')
    expect(storage.bootstrapState).toMatchObject({ type: 'rebuilding', clusterId: newId })
    await storage.close()
  })
})
