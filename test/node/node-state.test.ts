// How a node answers reads while its state is lost, is being reopened, or does not exist yet.

import { describe, expect, it } from 'vitest'
import { NodeState } from '../../src/node/node-state.ts'
import type { Command } from '../../src/store/model/commands.ts'
import { MemoryState } from '../../src/testing/simulator/storage/memory-state.ts'
import { text } from '../store/reference/records.ts'
import { bootstrapRecord, bytes, set, TestStates, tokens } from '../support/state-fixtures.ts'

const { bootstrappedAt } = bootstrapRecord

const notReady = expect.objectContaining({ code: 'not-ready' })

/** Runs six kinds of reads, and returns the result or the error of each. */
async function runAllReads(state: NodeState): Promise<readonly unknown[]> {
  const all = [
    async () => state.token(tokens.admin.hash)?.name,
    async () => state.store('default')?.name,
    async () => state.stores().length,
    async () => state.clusterId.length,
    async () => (await state.get('default', bytes('k')))?.revision,
    async () => (await state.list({ store: 'default', limit: 9, maxBytes: 999 })).items.length,
  ]
  const settled = await Promise.allSettled(all.map((ask) => ask()))
  return settled.map((one) => (one.status === 'fulfilled' ? one.value : one.reason))
}

describe('the state view of a node', () => {
  it('answers not-ready instead of "not found" while the node has no state', async () => {
    await using testStates = new TestStates()
    const machine = await testStates.open(new MemoryState())
    await machine.run(set('k', 'v'))
    const state = new NodeState()
    expect(await runAllReads(state)).toEqual(Array(6).fill(notReady))
    state.setMachine(machine.state)
    expect(await runAllReads(state)).toEqual(['admin', 'default', 2, 32, 1, 1])
    state.setMachine(undefined)
    expect(await runAllReads(state)).toEqual(Array(6).fill(notReady))
    expect(state.revision).toBe(0)
  })

  it("reports the cluster's limit on values, and no limit while the node has no state", async () => {
    await using testStates = new TestStates()
    const state = new NodeState()
    state.setMachine((await testStates.open(new MemoryState())).state)
    expect(state.maxValueBytes).toBe(bootstrapRecord.valueBytes)
    state.setMachine(undefined)
    expect(state.maxValueBytes).toBe(Number.POSITIVE_INFINITY)
  })

  it('rejects every kind of read with not-ready after the state machine has failed', async () => {
    await using testStates = new TestStates()
    const level = new MemoryState()
    const machine = await testStates.open(level)
    for (const key of ['a', 'b', 'c']) await machine.run(set(key, 'v'))
    const state = new NodeState()
    state.setMachine(machine.state)
    const open = () => state.openRead([{ store: 'default' }], { limit: 1, maxBytes: 999 })
    const stream = await open()
    level.failWrite(1, 'ENOSPC')
    await machine.run(set('k', 'v'))
    await expect(machine.state.flush()).rejects.toThrow('No space')
    await expect(open()).rejects.toEqual(notReady)
    await expect(state.list({ store: 'default', limit: 9, maxBytes: 999 })).rejects.toEqual(notReady)
    await expect(state.get('default', bytes('k'))).rejects.toEqual(notReady)
    await expect(state.getAll('default', [bytes('k')])).rejects.toEqual(notReady)
    await expect(stream.pages().next()).rejects.toEqual(notReady)
    await stream.close()
  })

  it('rejects reads with not-ready while a rebuilt state machine is still behind the one that it replaces', async () => {
    await using testStates = new TestStates()
    const before = await testStates.open(new MemoryState())
    await before.run(set('k', 'v'))
    await before.run(set('k', 'w'))
    const state = new NodeState()
    state.setMachine(before.state)
    state.setMachine(undefined)
    const again = await testStates.open(new MemoryState())
    await again.run(set('k', 'v'))
    state.setMachine(again.state)
    expect(await runAllReads(state)).toEqual(Array(6).fill(notReady))
    await again.run(set('k', 'w'))
    expect(await runAllReads(state)).toEqual(['admin', 'default', 2, 32, 2, 1])
  })
})

/**
 * Sets up a single node with the keys a to d, of which a and d expire after 10 ms. The test sets the leader's
 * time, and `reached` records how reads advance the log time.
 */
async function setUpExpiringKeys(testStates: TestStates) {
  const machine = await testStates.open(new MemoryState())
  machine.understood = 4
  await machine.runAt(bootstrappedAt, { type: 'expire', records: [], tokens: [] })
  const reached: number[] = []
  const time = {
    leaderTime: bootstrappedAt,
    advanceLogTimeTo: async (wanted: number) => {
      reached.push(wanted)
      await machine.runAt(wanted, { type: 'expire', records: [], tokens: [] })
    },
  }
  const state = new NodeState()
  state.setMachine(machine.state)
  state.setLeaderClock(time)
  const setWithTtl = (key: string, ttl: number) => ({ ...set(key, 'v'), ttl }) as Command
  await machine.runAt(
    bootstrappedAt,
    setWithTtl('a', 10),
    set('b', 'v'),
    setWithTtl('c', 20),
    setWithTtl('d', 10),
  )
  return { machine, state, time, reached }
}

const page = { limit: 10, maxBytes: 1000 }

describe("a key that has expired by the leader's clock", () => {
  const reads: readonly (readonly [string, (state: NodeState) => Promise<readonly string[]>])[] = [
    [
      'a read of a key',
      async (state) => {
        const found: string[] = []
        for (const key of ['a', 'b', 'c', 'd']) {
          if ((await state.get('default', bytes(key))) !== undefined) found.push(key)
        }
        return found
      },
    ],
    [
      'a read of several keys',
      async (state) => {
        const items = await state.getAll('default', ['b', 'a', 'c', 'd'].map(bytes))
        const found = items.map((item, at) => (item === undefined ? `no ${at}` : text(item.key)))
        return found.filter((one) => !['no 1', 'no 3'].includes(one))
      },
    ],
    [
      'a listing',
      async (state) => (await state.list({ store: 'default', ...page })).items.map(({ key }) => text(key)),
    ],
    [
      'a short stream',
      async (state) =>
        (await state.openRead([{ store: 'default' }], page)).allItems?.map(({ key }) => text(key)) ?? [],
    ],
    [
      'a read across stores',
      async (state) => {
        const keys = ['a', 'b', 'c', 'd'].map((key) => ({ store: 'default', key: bytes(key) }))
        return (await state.getAcrossStores(keys, {})).items.flatMap((item) => (item ? [text(item.key)] : []))
      },
    ],
    [
      'a stream of keys',
      async (state) => {
        const read = await state.openRead([{ store: 'default' }], { ...page, limit: 1 })
        const keys: string[] = []
        for await (const items of read.pages()) keys.push(...items.map(({ key }) => text(key)))
        await read.close()
        return keys
      },
    ],
  ]

  it.each(reads)('is hidden from every kind of read: %s (rule 23)', async (_, read) => {
    await using testStates = new TestStates()
    const { state, time, reached } = await setUpExpiringKeys(testStates)
    time.leaderTime = bootstrappedAt + 9
    expect(await read(state)).toHaveLength(4)
    expect(reached).toEqual([])
    time.leaderTime = bootstrappedAt + 10
    expect(await read(state)).toEqual(['b', 'c'])
    expect(new Set(reached)).toEqual(new Set([bootstrappedAt + 10]))
    reached.length = 0
    // Later reads at the same time need no further log entry.
    expect(await read(state)).toEqual(['b', 'c'])
    expect(reached).toEqual([])
  })

  it('keeps an expired key visible if no entry can be committed to expire it', async () => {
    await using testStates = new TestStates()
    const { state, time } = await setUpExpiringKeys(testStates)
    time.advanceLogTimeTo = () => Promise.resolve()
    time.leaderTime = bootstrappedAt + 10
    expect(await state.get('default', bytes('a'))).toBeDefined()
    expect((await state.list({ store: 'default', ...page })).items).toHaveLength(4)
  })
})
