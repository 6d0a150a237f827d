// Tests that a listing merges the overlay's unwritten rows, so that it need not wait for a large command on
// another store (rule 22).

import { setImmediate as turn } from 'node:timers/promises'
import { expect, it, vi } from 'vitest'
import { realClock } from '../../../src/runtime/clock.ts'
import { openLevel } from '../../../src/store/apply/open.ts'
import { StoredValues } from '../../../src/store/apply/stored-values.ts'
import type { Command } from '../../../src/store/model/commands.ts'
import { defaultThresholds, formatLimits } from '../../../src/store/model/limits.ts'
import { Random } from '../../../src/testing/simulator/random.ts'
import { bootstrapRecord, bytes, del, memory, set, TestStates, tokens } from '../../support/state-fixtures.ts'
import { transaction } from '../random-logs/logs.ts'

const token = tokens.admin.hash
const store = 'default'
const all = { store, limit: 10_000, maxBytes: 1_000_000 }
const noBatches = { flushEveryMs: 3_600_000, bootstrapRecord: { ...bootstrapRecord, commandVersion: 9 } }

const sets = (count: number, value: string): Command => ({
  ...transaction(
    [],
    Array.from({ length: count }, (_, n) => ({
      type: 'set',
      store,
      key: bytes(`k${n}`),
      value: bytes(value),
      contentType: 'text/plain',
    })),
  ),
  token,
})

it.each([1, 2, 3])('lists the same pages before and after a flush to LevelDB (seed %i)', async (seed) => {
  await using testStates = new TestStates()
  const random = new Random(seed)
  const level = await openLevel(await testStates.directory(), { largeBytes: 200, fullBytes: 1_000_000 })
  const machine = await testStates.open(level, {
    ...noBatches,
    limits: { ...formatLimits, smallRangeKeys: 2 },
  })
  const { state } = machine
  machine.understood = 9
  const text = (length: number) => Array.from({ length }, () => 'ab/'[random.below(3)]).join('')
  const command = (): Command => {
    const key = text(1 + random.below(3))
    if (random.happens(0.03)) return { type: 'deleteRange', token, store, prefix: bytes(text(2)) }
    if (random.happens(0.1)) return { type: 'collectRange' }
    if (random.happens(0.3)) return del(key)
    const ttl = random.happens(0.2) ? 1 + random.below(30) : undefined
    return { ...set(key, text(random.happens(0.5) ? 3 : 400)), ...(ttl && { ttl }) }
  }
  for (let round = 0; round < 30; round++) {
    for (let count = 1 + random.below(12); count > 0; count--) await machine.run(command())
    const queries = Array.from({ length: 12 }, () => ({
      store,
      prefix: bytes(text(random.below(2))),
      after: random.happens(0.3) ? bytes(text(2)) : undefined,
      reverse: random.happens(0.5),
      delimiters: random.happens(0.3) ? [bytes('/')] : undefined,
      limit: 1 + random.below(30),
      maxBytes: 1 + random.below(4000),
      ...(random.happens(0.3) && { valueBytes: random.below(3) * 500 }),
    }))
    const pages = () => Promise.all(queries.map((query) => state.reads.list(query)))
    const before = await pages()
    expect(state.durableIndex).toBeLessThan(state.lastApplied)
    await state.flush()
    expect(before).toEqual(await pages())
  }
})

it('a listing waits for a flush to LevelDB if too many rows of its range are still only in memory', async () => {
  await using testStates = new TestStates()
  const machine = await testStates.open(await memory(), {
    ...noBatches,
    thresholds: { ...defaultThresholds, listedUnwritten: 1000 },
  })
  const { state } = machine
  await machine.run(sets(1000, 'v'))
  expect([(await state.reads.list(all)).items.length, state.durableIndex]).toEqual([1000, 0])
  await machine.run(set('more', 'v'))
  expect([(await state.reads.list({ ...all, prefix: bytes('m') })).items.length, state.durableIndex]).toEqual(
    [1, 0],
  )
  expect([(await state.reads.list(all)).items.length, state.durableIndex]).toEqual([1001, 2])
})

it('lists a store atomically while a large command changes it, without delaying listings of other stores', async () => {
  await using testStates = new TestStates()
  let now = 0
  const clock = { ...realClock, monotonic: () => (now += 10) }
  const thresholds = { ...defaultThresholds, recordsPerStep: 1 }
  const machine = await testStates.open(await memory(), { ...noBatches, clock, thresholds })
  const { state } = machine
  await machine.run(sets(100, 'old'))
  const running = machine.run(sets(100, 'new'))
  while (state.isPublished) await turn()
  const own = state.reads.list(all)
  await state.reads.list({ ...all, store: 'sessions' })
  expect(state.isPublished).toBe(false)
  expect((await own).items.map(({ value }) => String(value))).toEqual(Array(100).fill('new'))
  await running
})

it('needs few LevelDB reads to list a range with many unflushed deletes', async () => {
  await using testStates = new TestStates()
  const level = await memory()
  const machine = await testStates.open(level, noBatches)
  await machine.run(sets(500, 'v'), set('last', 'v'))
  await machine.state.flush()
  await machine.run(...Array.from({ length: 500 }, (_, n) => del(`k${n}`)))
  const opened = level.iterator()
  await opened.close()
  using reads = vi.spyOn(Object.getPrototypeOf(opened), 'nextv')
  const { items } = await machine.state.reads.list({ ...all, limit: 1 })
  expect(items.map(({ key }) => String(key))).toEqual(['last'])
  expect(reads.mock.calls.length).toBeLessThan(12)
})

it('rejects a waiting listing if a command fails halfway, instead of showing partial changes', async () => {
  await using testStates = new TestStates()
  const level = await memory()
  const machine = await testStates.open(level, {
    ...noBatches,
    limits: { ...formatLimits, smallRangeKeys: 0 },
  })
  const { state } = machine
  machine.understood = 9
  await machine.run(set('hidden', 'v'), { type: 'deleteRange', token, store, prefix: bytes('h') })
  const batch = Promise.withResolvers<void>()
  void level.lock.write(() => batch.promise)
  const listing = state.reads.list(all)
  // The second write removes the hidden row first.
  using _ = vi.spyOn(StoredValues.prototype, 'readRecordSync').mockImplementation(() => {
    throw new Error('Input/output error')
  })
  const step = ['a', 'hidden'].map(
    (key) =>
      ({
        type: 'set',
        key: bytes(key),
        value: bytes('v'),
        contentType: 'text/plain',
        expires: undefined,
      }) as const,
  )
  const writeSet = { type: 'writeSet', token, store, expected: [], steps: [step], reply: bytes('') } as const
  await expect(machine.run(writeSet).finally(batch.resolve)).rejects.toThrow('Input/output error')
  await expect(listing).rejects.toThrow('Input/output error')
})

it("a listing that starts during a large transaction sees the transaction's last write, even in another store", async () => {
  await using testStates = new TestStates()
  let now = 0
  const clock = { ...realClock, monotonic: () => (now += 10) }
  const thresholds = { ...defaultThresholds, recordsPerStep: 1 }
  const machine = await testStates.open(await memory(), { ...noBatches, clock, thresholds })
  const { state } = machine
  const writes = [...Array(20).fill(store), 'sessions'].map(
    (store, n) =>
      ({ type: 'set', store, key: bytes(`k${n}`), value: bytes('v'), contentType: 'text/plain' }) as const,
  )
  const running = machine.run({ ...transaction([], writes), token })
  while (state.isPublished) await turn()
  expect((await state.reads.list({ ...all, store: 'sessions' })).items).toHaveLength(1)
  await running
})

it('a long listing with a delimiter includes keys that are not yet flushed to LevelDB', async () => {
  await using testStates = new TestStates()
  const machine = await testStates.open(await memory(), noBatches)
  const folders = (count: number) => Array.from({ length: count }, (_, n) => `${100 + n}/`)
  const keys = folders(70).flatMap((folder) => Array.from({ length: 20 }, (_, n) => `${folder}${n}`))
  await machine.run(...keys.map((key) => set(key, 'v')))
  await machine.state.flush()
  await machine.run(set('170/0', 'v'))
  const { items } = await machine.state.reads.list({ ...all, delimiters: [bytes('/')] })
  expect(items.map(({ key }) => String(key))).toEqual(folders(71))
  expect(machine.state.durableIndex).toBe(1)
})

it('waits for a flush before listing a key whose TTL has changed and whose value is not in memory', async () => {
  await using testStates = new TestStates()
  const machine = await testStates.open(await memory(), { ...noBatches, overlayBytes: 20_000 })
  const { state } = machine
  const keys = Array.from({ length: 30 }, (_, n) => `k${n}`)
  await machine.run(...keys.map((key) => set(key, Buffer.alloc(1000))))
  await state.flush()
  const touches = keys.map(
    (key): Command => ({ type: 'touch', token, store, key: bytes(key), ttl: 9000, conditions: [] }),
  )
  // No batch begins within an entry, so the listing starts before the batch that the full overlay triggers.
  let listing: Promise<number> | undefined
  state.follow({
    onChanges: () => {
      listing ??= state.reads.list(all).then(() => state.durableIndex)
    },
  })
  await machine.run(...touches, set('k', 'v'), { type: 'deleteRange', token, store, prefix: bytes('none') })
  expect(await listing).toBe(2)
})
