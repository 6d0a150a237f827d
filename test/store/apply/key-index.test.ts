// Tests which rows the key index saves a range delete from reading, and the bounds of its memory (rules 22
// and 25). `key-index.cpu.test.ts` tests that it changes no result.

import assert from 'node:assert/strict'
import { setImmediate as turn } from 'node:timers/promises'
import { describe, expect, it } from 'vitest'
import { realClock } from '../../../src/runtime/clock.ts'
import type { StateLevel } from '../../../src/store/engine/level.ts'
import type { Command } from '../../../src/store/model/commands.ts'
import { commandVersion } from '../../../src/store/model/features.ts'
import { defaultThresholds, formatLimits, type Thresholds } from '../../../src/store/model/limits.ts'
import { tableRange } from '../../../src/store/rows/row-keys.ts'
import type { StateMachineOptions } from '../../../src/store/state-machine.ts'
import {
  decodePointer,
  encodePointer,
  isPointer,
  metadataInPointer,
  rowPrefixOf,
} from '../../../src/store/values/value-pointer.ts'
import {
  backends,
  bootstrapRecord,
  bytes,
  countRows,
  del,
  iterators,
  memory,
  pausingClock,
  set,
  TestStates,
  tokens,
} from '../../support/state-fixtures.ts'
import { transaction } from '../random-logs/logs.ts'

const token = tokens.admin.hash
const store = 'default'
const limits = { ...formatLimits, smallRangeKeys: 10 }
const plentyOfSpace = { isLow: false, freeBytes: 2 ** 40 }

function range(prefix = 'r/'): Command {
  return { type: 'deleteRange', token, store, prefix: bytes(prefix) }
}

function fill(count: number, prefix = 'r/', value = 'v'): readonly Command[] {
  return Array.from({ length: count }, (_, n) => set(prefix + String(n).padStart(4, '0'), value))
}

type Options = Omit<Partial<StateMachineOptions>, 'thresholds'> & {
  readonly thresholds?: Partial<Thresholds>
}

/** Opens a state whose LevelDB has these writes. `rowsRead` counts since its last call. */
async function setUp(testStates: TestStates, writes = fill(50), options: Options = {}) {
  const level = await memory()
  const machine = await testStates.open(level, {
    bootstrapRecord: { ...bootstrapRecord, commandVersion, valueBytes: 20_000 },
    limits,
    flushEveryMs: 60_000,
    ...options,
    thresholds: { ...defaultThresholds, ...options.thresholds },
  })
  machine.understood = commandVersion
  await machine.run(...writes)
  const { state } = machine
  await state.flush()
  const allRowsRead = countRows(level)
  let countedRows = 0
  const rowsRead = (): number => {
    const rows = allRowsRead() - countedRows
    countedRows += rows
    return rows
  }
  const prefetch = async (command = range()): Promise<number> => {
    await state.costs.readAhead(state.costs.rangesOf(command))
    return rowsRead()
  }
  return { level, machine, state, prefetch, rowsRead }
}

describe('the rows that a range delete reads', () => {
  it('are none after a prefetch, and the delete sees all writes since', async () => {
    await using testStates = new TestStates()
    const { machine, state, prefetch, rowsRead } = await setUp(testStates)
    expect([state.keyIndexBytes, await prefetch(), await prefetch()]).toEqual([0, 50, 0])
    await machine.run(del('r/0000'), set('r/0001', 'longer'), ...fill(500, 'r/new'))
    await state.flush()
    expect([await machine.run(range()), rowsRead()]).toMatchObject([[{ deleted: 549 }], 0])
    expect(state.catalog.store(store)).toMatchObject({ keys: 0, bytes: 0 })
  })

  it('are none after its cost was measured', async () => {
    await using testStates = new TestStates()
    const { machine, state, rowsRead } = await setUp(testStates)
    const cost = await state.costs.measure(range())
    expect([rowsRead(), await state.costs.measure(range())]).toEqual([50, cost])
    expect([await machine.run(range()), rowsRead()]).toMatchObject([[{ deleted: 50 }], 0])
  })

  it('are none if it is refused for too many keys after a prefetch, which stops at that limit', async () => {
    await using testStates = new TestStates()
    const options = { limits: { ...limits, rangeKeys: 20 } }
    const { machine, prefetch, rowsRead } = await setUp(testStates, fill(600), options)
    expect(await prefetch()).toBe(8 + 512)
    expect([await machine.run(range()), rowsRead()]).toMatchObject([[{ code: 'range-too-large' }], 0])
  })

  it('include few neighbours of a lone range, and more if adjacent ranges are deleted', async () => {
    await using testStates = new TestStates()
    const folders = Array.from({ length: 40 }, (_, n) => `r/${10 + n}/`)
    const writes = folders.flatMap((prefix) => fill(3, prefix))
    const { machine, rowsRead } = await setUp(testStates, writes)
    const rows: number[] = []
    for (const prefix of ['r/40/', ...folders.slice(0, 5)]) {
      expect(await machine.run(range(prefix))).toMatchObject([{ deleted: 3 }])
      rows.push(rowsRead())
    }
    expect(rows).toEqual([8, 8, 0, 64, 0, 0])
  })

  it('are read once if a prefetch of the range is still running', async () => {
    await using testStates = new TestStates()
    const { machine, prefetch, rowsRead } = await setUp(testStates, fill(2000))
    const [prefetchedRows, outcomes] = await Promise.all([prefetch(), machine.run(range())])
    expect([outcomes, prefetchedRows + rowsRead()]).toMatchObject([[{ deleted: 2000 }], 2000])
  })

  it('are those of a small range, but not of a large one, while reads of the disk are slow', async () => {
    await using testStates = new TestStates()
    let now = 0
    const clock = { ...realClock, monotonic: () => (now += 0.5) }
    const { machine, prefetch, rowsRead } = await setUp(testStates, fill(50), { clock })
    await prefetch()
    // By this clock, each read of a row is slow.
    for (const command of fill(20, 'a/')) await machine.run(command)
    expect([await machine.run(range('r/000')), rowsRead()]).toMatchObject([[{ deleted: 10 }], 10])
    expect([await machine.run(range()), rowsRead()]).toMatchObject([[{ deleted: 40 }], 0])
  })
})

describe('loading a range', () => {
  it.each([
    ['is merged into the index', 10_000, 0],
    ['keeps the range out of the index, if there are too many', 0, 50],
  ])('an unflushed key %s', async (_, keyIndexUnflushedRows, rows) => {
    await using testStates = new TestStates()
    const options = { thresholds: { keyIndexUnflushedRows } }
    const { machine, prefetch, rowsRead } = await setUp(testStates, fill(50), options)
    const prefixes = ['s/', 'r/'].map((one) => ({ type: 'deletePrefix', store, prefix: bytes(one) }) as const)
    const both = { ...transaction([], prefixes), token }
    await machine.run(set('r/new', 'v'), set('s/new', 'v'))
    await prefetch(both)
    expect(await machine.run(both)).toMatchObject([{ results: [{ deleted: 1 }, { deleted: 51 }] }])
    expect(Math.min(rowsRead(), 50)).toBe(rows)
  })

  it('pauses while a different range delete is applied', async () => {
    await using testStates = new TestStates()
    const { clock, blockNextPause } = pausingClock()
    const { machine, prefetch } = await setUp(testStates, [...fill(20, 'a/'), ...fill(50)], {
      clock,
    })
    const pause = blockNextPause()
    const applying = machine.run(range(), range('a/'))
    const resume = await pause
    let isRead = false
    const reading = prefetch(range('a/')).then(() => (isRead = true))
    for (let turns = 0; turns < 100; turns++) await turn()
    const wasRead = isRead
    resume()
    expect([wasRead, await applying]).toMatchObject([false, [{ deleted: 50 }, { deleted: 20 }]])
    await reading
  })

  it.each(['before', 'after'])('%s a renewal whose row is deferred, finds the new expiry', async (when) => {
    await using testStates = new TestStates()
    const writes = [...fill(3), set('r/0001', 'v'.repeat(20_000), { ttl: 100 })]
    const { machine, state, prefetch } = await setUp(testStates, writes, { overlayBytes: 10_000 })
    if (when === 'before') await prefetch()
    await machine.run({ type: 'touch', token, store, key: bytes('r/0001'), ttl: 10_000, conditions: [] })
    if (when === 'after') await prefetch()
    expect(await machine.runAt(state.time + 1000, range())).toMatchObject([{ deleted: 3 }])
  })

  it('stops at the lowest of several deferred rows, whichever was written first', async () => {
    await using testStates = new TestStates()
    const large = ['r/0003', 'r/0001']
    const writes = [...fill(5), ...large.map((key) => set(key, 'v'.repeat(20_000), { ttl: 100 }))]
    const { machine, prefetch } = await setUp(testStates, writes, { overlayBytes: 10_000 })
    for (const key of large)
      await machine.run({ type: 'touch', token, store, key: bytes(key), ttl: 10_000, conditions: [] })
    await prefetch()
    expect(await machine.run(range())).toMatchObject([{ deleted: 5 }])
  })

  it('does not take the keys after the range for missing, if too many of them are unflushed to merge', async () => {
    await using testStates = new TestStates()
    const { machine, prefetch } = await setUp(testStates, fill(3))
    await machine.run(...fill(200, 's/'))
    await prefetch()
    expect(await machine.run(range('s/'))).toMatchObject([{ deleted: 200 }])
  })

  it('stops at a pointer of an older version, from where the delete reads the rows', async () => {
    await using testStates = new TestStates()
    const level = await (await backends[0].make(testStates)).open()
    const machine = await testStates.open(level, {
      bootstrapRecord: { ...bootstrapRecord, commandVersion, valueBytes: 20_000 },
    })
    await machine.run(...fill(5), set('r/0002', 'v'.repeat(20_000)))
    await machine.state.flush()
    // This is the LevelDB below the value files.
    const storedRows = level.stored as StateLevel
    const [key, pointer] =
      (await storedRows.iterator(tableRange('records')).all()).find(([, row]) => isPointer(row)) ??
      assert.fail()
    const oldPointer = encodePointer(key, decodePointer(key, pointer), rowPrefixOf(pointer))
    await storedRows.write([{ key, value: oldPointer }], realClock)
    expect(metadataInPointer(key, storedRows.getSync(key) ?? pointer)).toBeUndefined()
    expect(await machine.run(range())).toMatchObject([{ deleted: 5 }])
    expect(machine.state.catalog.store(store)).toMatchObject({ keys: 0, bytes: 0 })
  })

  it('needs no iterator for each gap between the leaves of earlier small deletes', async () => {
    await using testStates = new TestStates()
    const { level, machine } = await setUp(testStates, fill(500))
    for (let n = 1; n < 500; n += 10) await machine.run(range(`r/${String(n).padStart(4, '0')}`))
    const iteratorCount = iterators(level)
    expect([await machine.run(range()), iteratorCount()]).toMatchObject([[{ deleted: 450 }], 2])
  })

  it('adds no leaf where a concurrent load has added one', async () => {
    await using testStates = new TestStates()
    const sizes: number[] = []
    for (const isConcurrent of [false, true]) {
      const { state, prefetch } = await setUp(testStates, fill(6))
      const outer = prefetch()
      if (!isConcurrent) await outer
      await Promise.all([outer, prefetch(range('r/0003'))])
      sizes.push(state.keyIndexBytes)
    }
    expect(sizes[1]).toBe(sizes[0])
  })

  it('ignores a range of rows that are no records', async () => {
    await using testStates = new TestStates()
    const { state } = await setUp(testStates)
    for (const from of ['', '\x01', '\x10', '\x10\xff\xff\xff\xff', '\x11'])
      await state.costs.readAhead([{ from, to: '\xff' }])
    expect([state.keyIndexBytes, state.failure]).toEqual([0, undefined])
  })
})

it('a range delete yields to the event loop while it visits the index (rule 22)', async () => {
  await using testStates = new TestStates()
  let now = 0
  let pauses = 0
  const clock = { ...realClock, monotonic: () => (now += 10), turn: async () => void pauses++ }
  const options = { clock, limits: { ...limits, rangeKeys: 40 } }
  const { machine, prefetch } = await setUp(testStates, fill(50, 'r/', 'v'.repeat(20_000)), options)
  await prefetch()
  pauses = 0
  // The delete is refused, so the yields come from the scan.
  expect(await machine.run(range())).toMatchObject([{ code: 'range-too-large' }])
  expect(pauses).toBeGreaterThanOrEqual(40)
})

describe('the memory of the key index (rule 25)', () => {
  const keyIndexBytes = 100_000

  it('stays within the budget, by evicting the range that was used least recently', async () => {
    await using testStates = new TestStates()
    let now = 0
    const options = { clock: { ...realClock, monotonic: () => now }, thresholds: { keyIndexBytes } }
    const writes = ['a/', 'b/', 'c/'].flatMap((prefix) => fill(205, prefix))
    const { state, prefetch } = await setUp(testStates, writes, options)
    const rowsRead: number[] = []
    for (const prefix of ['a/', 'b/', 'a/', 'c/', 'a/', 'c/', 'b/']) {
      now += 1
      rowsRead.push(await prefetch(range(prefix)))
      expect(state.keyIndexBytes).toBeLessThanOrEqual(keyIndexBytes)
    }
    expect(rowsRead.map((rows) => rows > 0)).toEqual([true, true, false, true, false, false, true])
  })

  it('stays within the budget while a larger range is deleted, whose rows are read once', async () => {
    await using testStates = new TestStates()
    const options = { thresholds: { keyIndexBytes, keyIndexLeafKeys: 16 } }
    const { machine, state, rowsRead } = await setUp(testStates, fill(2000), options)
    expect([await machine.run(range()), rowsRead()]).toMatchObject([[{ deleted: 2000 }], 2000])
    expect(state.keyIndexBytes).toBeLessThanOrEqual(keyIndexBytes)
  })

  it.each([
    ['short', 'r/', keyIndexBytes / 2],
    ['long', `r/${'k'.repeat(1000)}`, keyIndexBytes],
  ])('is bounded while %s keys are written into an indexed range', async (_, prefix, maxBytes) => {
    await using testStates = new TestStates()
    const { machine, state, prefetch } = await setUp(testStates, [], { thresholds: { keyIndexBytes } })
    await prefetch()
    for (const command of fill(600, prefix)) {
      await machine.run(command)
      expect(state.keyIndexBytes).toBeLessThanOrEqual(maxBytes)
    }
    expect(await machine.run(range())).toMatchObject([{ deleted: 600 }])
  })

  it('shrinks to two leaves when all keys are gone', async () => {
    await using testStates = new TestStates()
    const { machine, state } = await setUp(testStates, fill(1000), { limits: formatLimits })
    await machine.run(range())
    expect(state.keyIndexBytes).toBeLessThan(1100)
  })

  it('is freed a minute after the last scan, even if keys are still written', async () => {
    await using testStates = new TestStates()
    let now = 0
    const clock = { ...realClock, monotonic: () => now }
    const { machine, state, prefetch, rowsRead } = await setUp(testStates, fill(50), { clock })
    await prefetch()
    now = 60_000
    await machine.run(set('r/0000', 'new'))
    state.maintain(plentyOfSpace)
    expect(state.keyIndexBytes).toBeGreaterThan(0)
    now += 1
    state.maintain(plentyOfSpace)
    expect([state.keyIndexBytes, await prefetch()]).toEqual([0, 50])
    await machine.run(set('r/new', 'v'))
    expect([await machine.run(range()), rowsRead()]).toMatchObject([[{ deleted: 51 }], 0])
  })
})
