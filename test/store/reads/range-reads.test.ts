// Tests reads with a limit on the size of their values: what they return, and how much they read from value
// files.

import { describe, expect, it } from 'vitest'
import { readWithoutReserving } from '../../../src/budget/reserved-read.ts'
import { realClock } from '../../../src/runtime/clock.ts'
import type { Disk } from '../../../src/store/disk/disk.ts'
import { type ItemOrMetadata, valueSize } from '../../../src/store/model/items.ts'
import { ValueLevel } from '../../../src/store/values/value-level.ts'
import {
  decodePointer,
  encodePointer,
  isPointer,
  rowPrefixOf,
} from '../../../src/store/values/value-pointer.ts'
import {
  originalKeyOfReplacedRow,
  watchLogKeyForReplacedRow,
} from '../../../src/store/watch-log/watch-log-rows.ts'
import { MemoryDisk } from '../../../src/testing/simulator/storage/memory-disk.ts'
import { MemoryState } from '../../../src/testing/simulator/storage/memory-state.ts'
import { bootstrapRecord, memory, set, TestStates, tokens } from '../../support/state-fixtures.ts'

const sizes = { a: 30_000, b: 90_000, c: 20_000 }
const keys = Object.keys(sizes).map((name) => Buffer.from(name))
const query = { store: 'default', limit: 10, maxBytes: 1_000_000 }

/** Counts the reads of all files that are opened from now on. */
function countReads(disk: Disk): { count: number } {
  const reads = { count: 0 }
  const open = disk.open.bind(disk)
  const counted =
    <Result>(read: (position: number, into: Uint8Array) => Result) =>
    (position: number, into: Uint8Array) => {
      reads.count += 1
      return read(position, into)
    }
  disk.open = async (...how) => {
    const file = await open(...how)
    return Object.assign(file, {
      read: counted(file.read.bind(file)),
      readBlocking: counted(file.readBlocking.bind(file)),
    })
  }
  return reads
}

/** Returns a restarted state, so that its large values are only in value files and not in the cache. */
async function filled(testStates: TestStates, { isCold = false, isOld = false }) {
  const disk = new MemoryDisk({ seed: 1 })
  await disk.makeDirectory('/state')
  const reads = countReads(disk)
  let now = 0
  // If each read seems to take a millisecond, the state soon switches to the thread pool.
  const clock = { ...realClock, monotonic: () => (isCold ? now++ : 0) }
  const open = async (level: MemoryState) => {
    await level.open()
    const moves = { watchLogKeyOf: watchLogKeyForReplacedRow, originalKeyOf: originalKeyOfReplacedRow }
    return testStates.open(
      await ValueLevel.open({ database: level, disk, directory: '/state', clock, ...moves }),
      {
        bootstrapRecord: { ...bootstrapRecord, valueBytes: 100_000 },
        clock,
      },
    )
  }
  const first = new MemoryState()
  const machine = await open(first)
  for (const [name, size] of Object.entries(sizes)) await machine.run(set(name, Buffer.alloc(size)))
  await machine.state.close()
  const level = await first.restart()
  const { state } = await open(level)
  const pointers = (await level.iterator().all()).filter(([, row]) => isPointer(row))
  expect(pointers).toHaveLength(3)
  const shortened = pointers.map(([key, row]) => ({
    key,
    value: encodePointer(key, decodePointer(key, row), rowPrefixOf(row)),
  }))
  if (isOld) await level.write(shortened, clock)
  for (let n = 0; n < 12; n++) await state.reads.get('default', Buffer.from('missing'))
  reads.count = 0
  return { state, reads }
}

it('a range delete removes a large value without reading it from disk, even after its TTL was changed', async () => {
  await using testStates = new TestStates()
  const disk = new MemoryDisk({ seed: 1 })
  await disk.makeDirectory('/state')
  const reads = countReads(disk)
  const level = await memory()
  const moves = { watchLogKeyOf: watchLogKeyForReplacedRow, originalKeyOf: originalKeyOfReplacedRow }
  const values = await ValueLevel.open({
    database: level,
    disk,
    directory: '/state',
    clock: realClock,
    ...moves,
  })
  const machine = await testStates.open(values, {
    bootstrapRecord: { ...bootstrapRecord, valueBytes: 1_000_000, commandVersion: 9 },
    overlayBytes: 100_000,
    flushEveryMs: 60_000,
  })
  await machine.run(set('k', Buffer.alloc(600_000)))
  await machine.state.flush()
  const token = tokens.admin.hash
  await machine.run({
    type: 'touch',
    token,
    store: 'default',
    key: Buffer.from('k'),
    ttl: 9000,
    conditions: [],
  })
  await machine.state.flush()
  reads.count = 0
  await machine.run({ type: 'deleteRange', token, store: 'default', prefix: Buffer.from('k') })
  expect([reads.count, await machine.text('k')]).toEqual([0, undefined])
})

function describeItems(items: readonly (ItemOrMetadata | undefined)[]): string {
  return items
    .map((item) => item && `${item.value === undefined ? 'head' : 'value'} ${valueSize(item)}`)
    .join(', ')
}

describe.each([{}, { isCold: true }, { isOld: true }, { isCold: true, isOld: true }])(
  'reads of large values, with a fast or slow disk and new or old pointers: %j',
  (how) => {
    it("returns only metadata for a value that exceeds the caller's byte limit, without loading the value", async () => {
      await using testStates = new TestStates()
      const { state, reads } = await filled(testStates, how)
      expect(describeItems(await readWithoutReserving(state.reads, 'default', keys, 50_000))).toBe(
        'value 30000, head 90000, value 20000',
      )
      expect(reads.count).toBe(how.isOld === true ? 3 : 2)
      expect(describeItems((await state.reads.list({ ...query, valueBytes: 50_000 })).items)).toBe(
        'value 30000, head 90000, head 20000',
      )
      expect(reads.count).toBe(how.isOld === true ? 6 : 3)
    })

    it('lists keys without reading their values', async () => {
      await using testStates = new TestStates()
      const { state, reads } = await filled(testStates, how)
      const withoutValues = await state.reads.list({ ...query, valueBytes: 0 })
      expect(reads.count).toBe(how.isOld === true ? 3 : 0)
      const { items } = await state.reads.list(query)
      expect(withoutValues.items).toEqual(
        items.map(({ value, ...metadata }) => ({ ...metadata, size: value.length })),
      )
    })
  },
)
