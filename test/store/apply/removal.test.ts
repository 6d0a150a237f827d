// A range is deleted for all readers at once. Its rows are removed while further commands are applied.

import { setImmediate as turn } from 'node:timers/promises'
import { describe, expect, it } from 'vitest'
import { realClock } from '../../../src/runtime/clock.ts'
import { formatLimits } from '../../../src/store/model/limits.ts'
import type { Command } from '../../../src/store/model/types.ts'
import { bytes, del, founding, memory, set, TestStates, tokens } from '../fixtures.ts'
import { transaction } from '../logs.ts'

const { foundedAt } = founding
const token = tokens.admin.hash
const range: Command = { type: 'deleteRange', token, store: 'default', prefix: bytes('r/') }
const size = { limit: 10, maxBytes: 1000 }

/** A state with 300 keys in the range. Its background work stops at the next pause until the test lets it continue. */
async function setUp(testStates: TestStates, limits = {}) {
  let now = 0
  let held: Promise<void> | undefined
  const clock = {
    ...realClock,
    // Every look at the clock finds that it is time for a pause.
    monotonic: () => (now += 10),
    turn: async () => {
      const wait = held
      held = undefined
      await wait
      await turn()
    },
  }
  const machine = await testStates.open(await memory(), { flushEveryMs: 0, clock, ...limits })
  await machine.run(...Array.from({ length: 300 }, (_, n) => set(`r/${n}`, 'v')), set('other', 'v'))
  await machine.state.flush()
  /** Holds the next pause until the returned function is called. */
  const holdNext = (): (() => void) => {
    const { promise, resolve } = Promise.withResolvers<void>()
    held = promise
    return resolve
  }
  /** Deletes the range, and stops the removal while most of its rows still exist. Returns a function that continues it. */
  const deleteAndHold = async (): Promise<() => void> => {
    const outcomes = await machine.run(range)
    expect(outcomes).toEqual([{ type: 'rangeDeleted', revision: 302, deleted: 300 }])
    const goOn = holdNext()
    // Lets all other work finish, so that nothing else pauses.
    for (let turns = 0; turns < 100; turns++) await turn()
    return goOn
  }
  return { machine, holdNext, deleteAndHold }
}

/** Whether it has resolved once everything else had its turn many times over. */
async function isDone(work: Promise<unknown>): Promise<boolean> {
  let done = false
  void work.then(() => {
    done = true
  })
  for (let turns = 0; turns < 100; turns++) await turn()
  return done
}

describe('a deleted range', () => {
  it('is invisible to all readers while its rows still exist', async () => {
    await using testStates = new TestStates()
    const { machine, deleteAndHold } = await setUp(testStates)
    const goOn = await deleteAndHold()
    expect(await isDone(machine.state.settled())).toBe(false)
    expect(await machine.text('r/299')).toBeUndefined()
    expect(await machine.text('other')).toBe('v')
    expect(machine.state.store('default')).toMatchObject({ keys: 1 })
    const listed = machine.state.list({ store: 'default', ...size })
    goOn()
    expect((await listed).items).toHaveLength(1)
    expect(machine.state.store('default')).toMatchObject({ keys: 1, bytes: 6 })
    expect(await machine.state.recompute()).toMatchObject({ digest: machine.state.digest.digest })
  })

  const expire = (key: string): Command => {
    return { type: 'expire', records: [{ store: 1, key: bytes(key), revision: 1 }], tokens: [] }
  }
  const read = (key: string): Command => {
    return { token, ...transaction([], [{ type: 'get', store: 'default', key: bytes(key) }]) }
  }
  const absent = { conditions: [{ type: 'absent' }] } as const

  it.each<readonly [string, Command, object]>([
    ['a write elsewhere', set('other', 'w'), { type: 'set', created: false }],
    ['a write of a key that is gone', set('r/1', 'w', absent), { type: 'set', created: true }],
    ['a delete of a key that is gone', del('r/2'), { type: 'deleted', deleted: false }],
    ['a range around it', { ...range, prefix: bytes('') } as Command, { type: 'rangeDeleted', deleted: 1 }],
    ['a transaction on a key that is gone', read('r/3'), { results: [{ type: 'get', item: undefined }] }],
    ['what expires', expire('r/4'), { type: 'done' }],
  ])('blocks no other command: %s (rule 22)', async (_, command, outcome) => {
    await using testStates = new TestStates()
    const { machine, deleteAndHold } = await setUp(testStates)
    const goOn = await deleteAndHold()
    const running = machine.run(command)
    expect(await isDone(running)).toBe(true)
    expect(await running).toMatchObject([outcome])
    expect(await isDone(machine.state.settled())).toBe(false)
    const before = [await machine.text('r/1'), await machine.text('other')]
    goOn()
    await machine.state.flush()
    expect([await machine.text('r/1'), await machine.text('other')]).toEqual(before)
    const { length } = before.filter((value) => value !== undefined)
    expect(machine.state.store('default')).toMatchObject({ keys: length })
    expect(await machine.state.recompute()).toMatchObject({ digest: machine.state.digest.digest })
  })

  it('is not found by a command that began to read while its rows were still there', async () => {
    await using testStates = new TestStates()
    const { machine, holdNext, deleteAndHold } = await setUp(testStates)
    const goOn = await deleteAndHold()
    const readOn = holdNext()
    const deleted = machine.run({ ...range, prefix: bytes('') } as Command)
    expect(await isDone(deleted)).toBe(false)
    goOn()
    await machine.state.settled()
    readOn()
    expect(await deleted).toMatchObject([{ type: 'rangeDeleted', deleted: 1 }])
  })

  it('blocks the next range delete if it is large, but no other write', async () => {
    await using testStates = new TestStates()
    const { machine, deleteAndHold } = await setUp(testStates, { overlayBytes: 400_000 })
    const goOn = await deleteAndHold()
    expect(await isDone(machine.run(set('r/new', 'v')))).toBe(true)
    const next = machine.run(range)
    const wasDone = await isDone(next)
    goOn()
    expect(wasDone).toBe(false)
    expect(await next).toMatchObject([{ deleted: 1 }])
  })

  it('is fully removed before its store is dropped', async () => {
    await using testStates = new TestStates()
    const { machine, deleteAndHold } = await setUp(testStates)
    const goOn = await deleteAndHold()
    const dropped = machine.run({ type: 'dropStore', token, name: 'sessions' })
    expect(await isDone(dropped)).toBe(false)
    goOn()
    expect(await dropped).toMatchObject([{ type: 'storeDropped' }])
  })

  it('has no rows left where members compare the digests of their states (rule 22)', async () => {
    await using testStates = new TestStates()
    const { machine, deleteAndHold } = await setUp(testStates)
    while (machine.next < formatLimits.checkpointEvery - 1) await machine.runAt(foundedAt)
    const goOn = await deleteAndHold()
    const compared = machine.run(set('other', 'w'))
    expect(await isDone(compared)).toBe(false)
    goOn()
    await compared
    await machine.state.flush()
    expect(machine.state.digestAt).toEqual(machine.state.digest)
  })
})

describe('the batch of a large command', () => {
  const overlayBytes = 20_000
  const options = { founding: { ...founding, valueBytes: 2 ** 20 }, overlayBytes, flushEveryMs: 60_000 }
  const keys = Array.from({ length: 300 }, (_, n) => `r/${n}`)
  const prefix: Command = {
    token,
    ...transaction([], [{ type: 'deletePrefix', store: 'default', prefix: bytes('r/') }]),
  }

  /** Applies the command. Its batch is not written until `goOn` is called. */
  async function holdBatchOf(testStates: TestStates, command: Command) {
    const level = await memory()
    const machine = await testStates.open(level, options)
    await machine.run(...keys.map((key) => set(key, 'v')))
    await machine.state.flush()
    const { promise, resolve: goOn } = Promise.withResolvers<void>()
    const write = level.write.bind(level)
    level.write = (rows, clock) => promise.then(() => write(rows, clock))
    const isApplied = await isDone(machine.run(command).then(() => machine.state.settled()))
    return { machine, isApplied, goOn }
  }

  it.each([
    ['a range', range],
    ['a transaction', prefix],
  ])('delays other writes only when these fill the buffer themselves: %s (rule 22)', async (_, command) => {
    await using testStates = new TestStates()
    const { machine, isApplied, goOn } = await holdBatchOf(testStates, command)
    const write = (bytes: number) => machine.run(set('other', 'v'.repeat(bytes)))
    const isSmallDone = isApplied && (await isDone(write(overlayBytes / 2)))
    const filling = isSmallDone ? write(overlayBytes) : Promise.resolve()
    const results = [isSmallDone, await isDone(filling)]
    goOn()
    expect(results).toEqual([true, false])
    await filling
    expect(machine.state.overlay).toEqual({ bytes: 0, bound: overlayBytes })
  })

  it('is written before a large entry begins', async () => {
    await using testStates = new TestStates()
    const { machine, goOn } = await holdBatchOf(testStates, prefix)
    const { revision } = machine.state
    const running = machine.run(set('large', 'v'.repeat(300_000)))
    await isDone(running)
    const meanwhile = machine.state.revision
    goOn()
    await running
    expect([meanwhile, machine.state.revision]).toEqual([revision, revision + 1])
  })
})
