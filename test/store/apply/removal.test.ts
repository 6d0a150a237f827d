// A range is deleted for all readers at once. Its rows are removed while further commands are applied.

import { setImmediate as turn } from 'node:timers/promises'
import { describe, expect, it } from 'vitest'
import { realClock } from '../../../src/runtime/clock.ts'
import { encodeCommand } from '../../../src/store/commands/commands.ts'
import type { StateLevel } from '../../../src/store/engine/level.ts'
import { commandVersion } from '../../../src/store/model/features.ts'
import { formatLimits } from '../../../src/store/model/limits.ts'
import { ListingDigest } from '../../../src/store/model/programs.ts'
import type { Command } from '../../../src/store/model/types.ts'
import { eventually } from '../../../src/testing/eventually.ts'
import {
  batch,
  bytes,
  del,
  entry,
  founding,
  type Machine,
  memory,
  set,
  TestStates,
  tokens,
} from '../fixtures.ts'
import { transaction } from '../logs.ts'

const { foundedAt } = founding
const token = tokens.admin.hash
const range = { type: 'deleteRange', token, store: 'default', prefix: bytes('r/') } satisfies Command
const size = { limit: 10, maxBytes: 1000 }

/** A state with 300 keys in the range. Its background work stops at the next pause until the test lets it continue. */
async function setUp(testStates: TestStates, limits = {}, store = 'default') {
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
  await machine.run(
    ...Array.from({ length: 300 }, (_, n) => set(`r/${n}`, 'v', { store })),
    set('other', 'v'),
  )
  await machine.state.flush()
  /** Holds the next pause until the returned function is called. */
  const holdNext = (): (() => void) => {
    const { promise, resolve } = Promise.withResolvers<void>()
    held = promise
    return resolve
  }
  /** Deletes the range, and stops the removal while most of its rows still exist. Returns a function that continues it. */
  const deleteAndHold = async (): Promise<() => void> => {
    const outcomes = await machine.run({ ...range, store })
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

  it.each([
    ['sessions', true],
    ['default', false],
  ])('delays only a program that lists its own store: %s', async (store, passes) => {
    await using testStates = new TestStates()
    const { machine, deleteAndHold } = await setUp(testStates)
    const goOn = await deleteAndHold()
    const expected = [{ type: 'listing', key: bytes('r/'), digest: new ListingDigest().finish() }] as const
    const run = machine.run({ type: 'effects', token, store, expected, steps: [], reply: bytes('') })
    expect(await isDone(run)).toBe(passes)
    goOn()
    expect(await run).toMatchObject([{ type: 'committed' }])
  })

  it.each<readonly [string, Command, string]>([
    ['dropped', { type: 'dropStore', token, name: 'sessions' }, 'storeDropped'],
    ['changed', { type: 'updateStore', token, name: 'sessions', changes: { maxKeys: 1 } }, 'storeUpdated'],
  ])(
    'is fully removed before its store is %s, and does not delay that for another',
    async (_, command, type) => {
      for (const store of ['sessions', 'default']) {
        await using testStates = new TestStates()
        const { machine, deleteAndHold } = await setUp(testStates, {}, store)
        const goOn = await deleteAndHold()
        const run = machine.run(command)
        const wasDone = await isDone(run)
        goOn()
        expect(wasDone).toBe(store !== 'sessions')
        expect(await run).toMatchObject([{ type }])
      }
    },
  )

  it.each([
    [400_000, ['deleteRange', 'transaction', 'updateStore']],
    [4_000_000, []],
  ])(
    'names the commands that should not enter the log yet, with %i bytes of memory',
    async (overlayBytes, types) => {
      await using testStates = new TestStates()
      const { machine, deleteAndHold } = await setUp(testStates, { overlayBytes })
      const commands: Command[] = [
        set('r/1', 'v'),
        { ...range, store: 'sessions' },
        { ...transaction([], [{ type: 'deletePrefix', store: 'sessions', prefix: bytes('') }]), token },
        { type: 'updateStore', token, name: 'default', changes: { maxKeys: 1 } },
        { type: 'dropStore', token, name: 'sessions' },
      ]
      const waiting = () =>
        commands.filter((one) => machine.state.waitsForRemoval(encodeCommand(one))).map(({ type }) => type)
      const goOn = await deleteAndHold()
      const during = waiting()
      goOn()
      await machine.state.flush()
      expect([during, waiting()]).toEqual([types, []])
    },
  )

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

describe('a range whose rows do not fit into memory (rule 22)', () => {
  const limits = { ...formatLimits, smallRangeKeys: 10, checkpointEvery: 4 }
  const stores = ['default', 'other'].map((name) => ({ name, history: 60_000 }))
  const options = {
    founding: { ...founding, stores, commandVersion },
    limits,
    overlayBytes: 40_000,
    flushEveryMs: 60_000,
  }
  const write = (key: string) =>
    ({
      type: 'set',
      store: 'default',
      key: bytes(key),
      value: bytes('new'),
      contentType: 'text/plain',
    }) as const
  const deletePrefix = (prefix: string) =>
    ({ type: 'deletePrefix', store: 'default', prefix: bytes(prefix) }) as const
  const prefixes: Command = {
    token,
    ...transaction([], [write('r/5'), deletePrefix('r/1'), deletePrefix('r/'), write('r/98')]),
  }
  const commands = [
    ['a range', range, []],
    ['prefixes', prefixes, ['r/98']],
  ] as const

  /** Applies the command, and lets two of its batches be written. The others wait for `goOn`. */
  async function deleteInPart(
    testStates: TestStates,
    command: Command,
    before?: (machine: Machine, level: StateLevel) => Promise<void>,
  ) {
    const level = await memory()
    const machine = await testStates.open(level, options)
    machine.understood = commandVersion
    await machine.run(...Array.from({ length: 300 }, (_, n) => set(`r/${n}`, 'v')))
    await machine.state.flush()
    await before?.(machine, level)
    const { digest } = machine.state
    const { promise, resolve: goOn } = Promise.withResolvers<void>()
    const write = level.write.bind(level)
    const sizes: number[] = []
    level.write = async (rows, clock) => {
      if (sizes.push(rows.length) > 2) await promise
      await write(rows, clock)
    }
    await machine.run(command)
    expect(await isDone(machine.state.settled())).toBe(false)
    return { machine, level, digest, sizes, goOn }
  }

  async function keysOf({ state }: Machine): Promise<readonly string[]> {
    const { items } = await state.list({ store: 'default', limit: 1000, maxBytes: 100_000 })
    return items.map(({ key }) => String(Buffer.from(key)))
  }

  it.each(commands)('is written in small batches, which no reader sees: %s', async (_, command, left) => {
    await using testStates = new TestStates()
    const { machine, digest, sizes, goOn } = await deleteInPart(testStates, command)
    const meanwhile = machine.state.digest
    const listed = keysOf(machine)
    const isListed = await isDone(listed)
    goOn()
    expect([meanwhile, isListed, await listed]).toEqual([digest, false, left])
    expect(Math.max(...sizes)).toBeLessThan(100)
  })

  it('is not seen by a listing that began before it', async () => {
    await using testStates = new TestStates()
    const { promise: late, resolve: readOn } = Promise.withResolvers<void>()
    let listed: Promise<readonly string[]> | undefined
    const { goOn } = await deleteInPart(testStates, range, async (machine, { lock }) => {
      const read = lock.read.bind(lock)
      lock.read = (run) => late.then(() => read(run))
      listed = keysOf(machine)
      await isDone(listed)
      lock.read = read
    })
    readOn()
    await isDone(late)
    goOn()
    expect(await listed).toEqual([])
  })

  it.each(commands)('delays neither a checkpoint nor the trim of another store: %s', async (_, command) => {
    await using testStates = new TestStates()
    const { machine, goOn } = await deleteInPart(testStates, command)
    const running = (async () => {
      for (let n = 0; n < 4; n++) await machine.run({ type: 'trimHistory', store: 2, maxBytes: 1 })
    })()
    const wasDone = await isDone(running)
    const due = machine.state.histories.due(Number.MAX_SAFE_INTEGER, 1)
    goOn()
    await running
    expect([wasDone, due, machine.state.digestAt]).toEqual([true, [], undefined])
    await machine.runAt(foundedAt + 1000)
    await machine.runAt(foundedAt + 1000)
    expect(machine.state.digestAt).toMatchObject({ index: 8 })
  })

  /** The rows that a loss of power leaves after two batches of the command, and a machine that has gone on. */
  async function losePower(testStates: TestStates, command: Command) {
    const { machine, level, digest, goOn } = await deleteInPart(testStates, command)
    const copy = await memory()
    await copy.write(
      (await level.iterator().all()).map(([key, value]) => ({ key, value })),
      realClock,
    )
    goOn()
    await machine.state.flush()
    return { machine, copy, digest }
  }

  it.each(commands)('is finished after a loss of power: %s', async (_, command, left) => {
    await using testStates = new TestStates()
    const { machine, copy, digest } = await losePower(testStates, command)
    const restarted = await testStates.open(copy, options)
    expect(restarted.state).toMatchObject({ lastApplied: 2, digest })
    expect(await restarted.text('r/99')).toBeUndefined()
    await restarted.state.recompute()
    expect(await keysOf(restarted)).toEqual(left)
    expect(restarted.state.digest).toEqual(machine.state.digest)
  })

  it('is finished after a loss of power without a further request (rule 27)', async () => {
    await using testStates = new TestStates()
    const { machine, copy } = await losePower(testStates, range)
    const { state } = await testStates.open(copy, { ...options, flushEveryMs: 0 })
    await state.recompute()
    state.maintain({ isLow: false, freeBytes: 2 ** 40 })
    await eventually('the digest', () => state.digest.digest === machine.state.digest.digest || undefined)
  })

  it('is not written to a state that is closed before it was verified', async () => {
    await using testStates = new TestStates()
    const { copy } = await losePower(testStates, range)
    const { state } = await testStates.open(copy, options)
    copy.write = () => Promise.reject(new Error('A batch was written'))
    await state.close()
    expect(state.failure).toBeUndefined()
  })

  it('is written in small batches if the next entry needs its end and comes in the same call', async () => {
    await using testStates = new TestStates()
    const level = await memory()
    const machine = await testStates.open(level, options)
    await machine.run(...Array.from({ length: 300 }, (_, n) => set(`r/${n}`, 'v')))
    await machine.state.flush()
    const write = level.write.bind(level)
    const sizes: number[] = []
    level.write = (rows, clock) => write(rows, clock).finally(() => sizes.push(rows.length))
    const both: Command[] = [range, { type: 'dropStore', token, name: 'other' }]
    await machine.apply(...both.map((one, at) => entry(2 + at, [batch([[at + 1, one]])], foundedAt + 2 + at)))
    await machine.state.flush()
    expect(await keysOf(machine)).toEqual([])
    expect(Math.max(...sizes)).toBeLessThan(100)
  })

  it('is removed at once if its own entry needs that', async () => {
    await using testStates = new TestStates()
    const machine = await testStates.open(await memory(), options)
    await machine.run(...Array.from({ length: 300 }, (_, n) => set(`r/${n}`, 'v')))
    const outcomes = await machine.run(range, { type: 'dropStore', token, name: 'other' })
    expect(outcomes).toMatchObject([{ deleted: 300 }, { type: 'storeDropped' }])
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
    const isApplied = await isDone(machine.run(command))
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
    await machine.state.flush()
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
