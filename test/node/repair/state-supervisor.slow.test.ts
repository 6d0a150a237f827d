// The state of a complete node falls behind the log, becomes corrupt or loses a row. The node must repair the
// state by itself (rules 6, 8, 9 and 26).

import { setTimeout as delay } from 'node:timers/promises'
import { describe, expect, it } from 'vitest'
import { scrubDelay } from '../../../src/node/repair/scrubber.ts'
import type { LevelFileCheckResult } from '../../../src/store/leveldb/level-files.ts'
import { recordKey } from '../../../src/store/rows/row-keys.ts'
import { eventually } from '../../../src/testing/eventually.ts'
import { SimulatedCluster } from '../../support/simulated-cluster.ts'
import { inVirtualTime } from '../../support/virtual-time.ts'

function inside(cluster: SimulatedCluster, id: string) {
  const { wal, machine, replica } = cluster.node(id).internals ?? {}
  if (wal === undefined || machine === undefined || replica === undefined)
    throw new Error(`${id} has a state`)
  return { wal, machine, replica }
}

/** Writes `count` keys through the leader. */
async function writeKeys(cluster: SimulatedCluster, count: number): Promise<void> {
  const leader = await cluster.leader()
  const writes = Array.from({ length: count }, (_, n) => cluster.set(leader, `key-${n}`, `${n}`.padEnd(200)))
  await Promise.all(writes)
}

/** Waits until the follower's LevelDB has every entry of the leader's log. */
async function waitUntilFlushed(cluster: SimulatedCluster, leader: string, follower: string): Promise<void> {
  const isWritten = () =>
    inside(cluster, follower).machine.durableIndex === inside(cluster, leader).replica.raft.log.lastIndex
  await eventually('the rows are written', isWritten)
}

async function rolesOf(cluster: SimulatedCluster) {
  const leader = await cluster.leader()
  const [follower = '', other = ''] = cluster.ids.filter((id) => id !== leader)
  return { leader, follower, other }
}

/**
 * Stops one follower, and lets the other two nodes write until their logs are compacted past that follower's
 * last entry.
 */
async function leaveBehind(cluster: SimulatedCluster) {
  const { leader, follower, other } = await rolesOf(cluster)
  const { lastIndex } = inside(cluster, follower).replica.raft.log
  await cluster.crash(...cluster.ids)
  // These two nodes have had no status from the third since their start, so they keep no log entries for it.
  await Promise.all([leader, other].map((id) => cluster.start(id)))
  await cluster.ready([leader, other])
  const isShort = () => [leader, other].every((id) => inside(cluster, id).wal.base.index > lastIndex)
  for (let round = 0; !isShort(); round++) {
    expect(round, 'the log is compacted').toBeLessThan(100)
    await writeKeys(cluster, 20)
    await delay(50)
  }
  return { leader, follower, lastIndex }
}

it(
  'compacts away the nearly empty log segments that repeated restarts leave behind',
  inVirtualTime(async () => {
    await using cluster = await SimulatedCluster.start({ seed: 1, nodes: 1, parts: { keptLogBytes: 65_536 } })
    for (let round = 0; round < 8; round++) {
      await cluster.crash('n1')
      await cluster.startAll()
    }
    await eventually('few segments', () => cluster.disk('n1').filesBelow('/data/log').length <= 4)
  }),
)

describe('a node that was offline', () => {
  const parts = { segmentBytes: 4096, keptLogBytes: 0 }

  it(
    'catches up a returning node by snapshot when the log has been compacted past it (rule 26)',
    inVirtualTime(async () => {
      await using cluster = await SimulatedCluster.start({ seed: 41, parts })
      const { leader, follower, lastIndex } = await leaveBehind(cluster)
      await cluster.start(follower)
      await cluster.ready()
      expect(inside(cluster, follower).wal.base.index).toBeGreaterThan(lastIndex)
      expect(await cluster.get(follower, 'key-19')).toBe('19'.padEnd(200))
      expect(await cluster.contentsOf(follower)).toEqual(await cluster.contentsOf(leader))
    }),
  )

  it(
    'installs a snapshot while the node is still verifying the rows of its old state',
    inVirtualTime(async () => {
      await using cluster = await SimulatedCluster.start({ seed: 47, parts })
      const { follower } = await leaveBehind(cluster)
      const closed = Promise.withResolvers<never>()
      cluster.level(follower).createCheckpoint = async () => ({
        open: () => closed.promise,
        close: async () => closed.reject(new Error('the copy was closed')),
      })
      await cluster.start(follower)
      await cluster.ready()
      await expect(closed.promise).rejects.toThrow('the copy was closed')
      expect(await cluster.get(follower, 'key-19')).toBe('19'.padEnd(200))
      expect(cluster.failure(follower)).toBeUndefined()
    }),
  )
})

/** Deletes a row from the node's LevelDB, so that a recheck confirms the corruption. */
async function loseRow(cluster: SimulatedCluster, id: string): Promise<void> {
  await writeKeys(cluster, 5)
  await waitUntilFlushed(cluster, await cluster.leader(), id)
  await cluster.level(id).corrupt([{ type: 'del', key: recordKey(1, Buffer.from('key-3')) }])
}

describe('a node that suspects that its state is corrupt', () => {
  it(
    'keeps its data after a read error that a recheck does not confirm, but replaces it if the error recurs',
    inVirtualTime(async () => {
      await using cluster = await SimulatedCluster.start({ seed: 48 })
      const { follower } = await rolesOf(cluster)
      for (const isRepeat of [false, true]) {
        const { machine } = inside(cluster, follower)
        cluster.level(follower).failWrite(1, 'corruption')
        await writeKeys(cluster, 5)
        await eventually('the write fails', () => machine.failure !== undefined)
        await cluster.ready()
        expect(await cluster.get(follower, 'key-3')).toBe('3'.padEnd(200))
        expect((await cluster.disk(follower).list('/data')).includes('repairs.json')).toBe(isRepeat)
      }
      await eventually(
        'the quarantined state to be removed',
        async () => !(await cluster.disk(follower).list('/data')).includes('state.condemned'),
      )
    }),
  )
})

describe('a node whose state is corrupt', () => {
  it(
    'keeps acknowledging log entries while it replaces its corrupt data (rule 8)',
    inVirtualTime(async () => {
      await using cluster = await SimulatedCluster.start({ seed: 42 })
      const { follower, other } = await rolesOf(cluster)
      await loseRow(cluster, follower)
      const { machine } = inside(cluster, follower)
      cluster.level(follower).failWrite(1, 'corruption')
      await writeKeys(cluster, 1)
      await eventually('the corruption is found', () => machine.failure !== undefined)
      expect(machine.failure?.type).toBe('corrupt')
      // Now the leader needs the node with the corrupt state for a majority.
      await cluster.crash(other)
      await writeKeys(cluster, 10)
      await cluster.ready([follower])
      expect(inside(cluster, follower).machine).not.toBe(machine)
      expect(await cluster.get(follower, 'key-9')).toBe('9'.padEnd(200))
      expect(cluster.failure(follower)).toBeUndefined()
    }),
  )

  it(
    'transfers leadership away when the state of the leader is corrupt',
    inVirtualTime(async () => {
      await using cluster = await SimulatedCluster.start({ seed: 43 })
      const { leader } = await rolesOf(cluster)
      await loseRow(cluster, leader)
      const { machine } = inside(cluster, leader)
      cluster.level(leader).failWrite(1, 'corruption')
      await cluster.set(leader, 'key', 'value')
      await eventually('the corruption is found', () => machine.failure !== undefined)
      await eventually('another leads', () => cluster.node(leader).status?.role === 'follower')
      await cluster.ready()
      expect(await cluster.get(leader, 'key')).toBe('value')
    }),
  )
})

describe('a node whose state differs from that of the majority', () => {
  it(
    "promptly replaces data that differs from the majority's data in an idle cluster (rule 9)",
    inVirtualTime(async () => {
      await using cluster = await SimulatedCluster.start({ seed: 47 })
      const { leader, follower } = await rolesOf(cluster)
      const machine = cluster.node(follower).internals?.machine
      if (machine === undefined) throw new Error('The follower has no state')
      // Make this member apply a different value than the log has.
      const apply = machine.apply.bind(machine)
      const altered = (data: Uint8Array) =>
        Buffer.from(Buffer.from(data).toString('latin1').replace('right', 'wrong'), 'latin1')
      machine.apply = (entries, isAwaited) =>
        apply(
          entries.map((one) => (one.type === 'commands' ? { ...one, data: altered(one.data) } : one)),
          isAwaited,
        )
      await cluster.set(leader, 'key', 'right')
      await eventually('the difference is found', () => cluster.node(follower).metrics().repairs.state === 1)
      await cluster.ready()
      expect(await cluster.get(follower, 'key')).toBe('right')
      expect(cluster.node(leader).state.lastApplied).toBeLessThan(100)
    }),
  )

  it(
    'is not repaired a second time because of an outdated digest from before its repair (rule 9)',
    inVirtualTime(async () => {
      await using cluster = await SimulatedCluster.start({ seed: 47 })
      const { leader, follower } = await rolesOf(cluster)
      const { machine } = inside(cluster, follower)
      const apply = machine.apply.bind(machine)
      const altered = (data: Uint8Array) =>
        Buffer.from(Buffer.from(data).toString('latin1').replace('right', 'wrong'), 'latin1')
      machine.apply = (entries, isAwaited) =>
        apply(
          entries.map((one) => (one.type === 'commands' ? { ...one, data: altered(one.data) } : one)),
          isAwaited,
        )
      await cluster.set(leader, 'key', 'right')
      await eventually('the difference is found', () => cluster.node(follower).metrics().repairs.state === 1)
      // Hide the members' later digests, so that only the old state has a digest at an index that they share.
      cluster.network.change({
        tap(_, to, sent) {
          if (to === `peer-${follower}` && sent.type === 'status')
            Object.assign(sent, { writtenDigest: undefined })
        },
      })
      await cluster.set(leader, 'later', 'v')
      await delay(10_000)
      expect(cluster.failure(follower)).toBeUndefined()
      expect(cluster.node(follower).metrics().repairs.state).toBe(1)
      expect(await cluster.get(follower, 'key')).toBe('right')
    }),
  )
})

describe('a node that was stopped uncleanly', () => {
  it(
    'serves no unverified rows after a crash, and gets a new state if a row is missing (rule 9)',
    inVirtualTime(async () => {
      await using cluster = await SimulatedCluster.start({ seed: 44 })
      const { leader, follower } = await rolesOf(cluster)
      await writeKeys(cluster, 5)
      await waitUntilFlushed(cluster, leader, follower)
      await cluster.crash(follower)
      const key = recordKey(1, Buffer.from('key-3'))
      expect(await cluster.level(follower).get(key)).toBeDefined()
      await cluster.level(follower).corrupt([{ type: 'del', key }])
      await cluster.start(follower)
      expect(cluster.node(follower).notReadyReasons()).not.toEqual([])
      await cluster.ready()
      // LevelDB is written a little later than the state is served.
      await eventually('the row to be written', () => {
        const level = cluster.level(follower)
        return level.lock.read(() => level.get(key))
      })
      expect(await cluster.contentsOf(follower)).toEqual(await cluster.contentsOf(leader))
    }),
  )
})

describe('a full scrub', () => {
  it('schedules a scrub about a day after the last one, and within minutes if it is overdue', () => {
    const minute = 60_000
    const day = 24 * 60 * minute
    for (const random of [0, 0.5, 1]) {
      expect(scrubDelay(0, random)).toBeGreaterThan(0.8 * day)
      expect(scrubDelay(day / 2, random)).toBeLessThan(0.6 * day)
      for (const readAgo of [day, 3 * day]) {
        expect(scrubDelay(readAgo, random)).toBeGreaterThan(4 * minute)
        expect(scrubDelay(readAgo, random)).toBeLessThan(6 * minute)
      }
    }
  })
})

describe('a node whose files are intact', () => {
  const key = recordKey(1, Buffer.from('key-3'))

  /**
   * Stops a follower cleanly and deletes a row without corrupting a file, as if LevelDB had compacted a
   * rotten block. Returns the follower's id.
   */
  async function stopWithLostRow(cluster: SimulatedCluster) {
    const { leader, follower } = await rolesOf(cluster)
    await writeKeys(cluster, 5)
    await waitUntilFlushed(cluster, leader, follower)
    await cluster.stop(follower)
    await cluster.level(follower).corrupt([{ type: 'del', key }])
    return follower
  }

  it(
    'skips the verification of rows after a clean stop with intact files, but not after a crash (rule 9)',
    inVirtualTime(async () => {
      const files: LevelFileCheckResult = { type: 'intact', bytes: 1 }
      await using cluster = await SimulatedCluster.start({
        seed: 45,
        parts: { checkFiles: async () => files },
      })
      const follower = await stopWithLostRow(cluster)
      await cluster.start(follower)
      await cluster.ready()
      expect(await cluster.get(follower, 'key-3')).toBeUndefined()

      await cluster.crash(follower)
      await cluster.start(follower)
      await cluster.ready()
      expect(await cluster.get(follower, 'key-3')).toBe('3'.padEnd(200))
    }),
  )

  it(
    'scrubs its rows once within minutes of a start, if the scrub is overdue (rule 9)',
    inVirtualTime(async () => {
      let scrubCount = 0
      await using cluster = await SimulatedCluster.start({
        seed: 45,
        nodes: 1,
        bootstrapRecord: { heartbeatMs: 200, electionMs: 1000 },
        parts: { checkFiles: async () => ({ type: 'intact', bytes: 1 }) },
        onLog: (_, message) => {
          if (message.startsWith('scrub:')) scrubCount += 1
        },
      })
      await cluster.stop('n1')
      cluster.machine('n1').clockOffsetMs = 2 * 86_400_000
      await cluster.startAll()
      await delay(6 * 60_000)
      expect(scrubCount).toBe(1)
    }),
  )

  it(
    'verifies every database row at startup if the check of the LevelDB files is inconclusive',
    inVirtualTime(async () => {
      let files: LevelFileCheckResult = { type: 'intact', bytes: 1 }
      await using cluster = await SimulatedCluster.start({
        seed: 46,
        parts: { checkFiles: async () => files },
      })
      const follower = await stopWithLostRow(cluster)
      files = { type: 'unverified', why: 'the log ends within a record' }
      await cluster.start(follower)
      await cluster.ready()
      expect(await cluster.get(follower, 'key-3')).toBe('3'.padEnd(200))
    }),
  )
})
