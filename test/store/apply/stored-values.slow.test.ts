// Tests small commands on many large values. The values must stay on the disk, and all results must be the
// same as with values in memory.

import assert from 'node:assert/strict'
import { readdir } from 'node:fs/promises'
import { describe, expect, it, vi } from 'vitest'
import { realClock } from '../../../src/runtime/clock.ts'
import { openLevel } from '../../../src/store/apply/open.ts'
import { DeferredRow } from '../../../src/store/engine/deferred-row.ts'
import type { StateLevel } from '../../../src/store/engine/level.ts'
import type { Command, Operation } from '../../../src/store/model/commands.ts'
import { encodeRecord } from '../../../src/store/rows/record.ts'
import { hashRow } from '../../../src/store/rows/row-hash.ts'
import { recordKey } from '../../../src/store/rows/row-keys.ts'
import { eventually } from '../../../src/testing/eventually.ts'
import { xorshift } from '../../../src/testing/simulator/storage/memory-state.ts'
import {
  backends,
  batch,
  bootstrapRecord,
  bytes,
  del,
  entry,
  type Machine,
  memory,
  set,
  TestStates,
  tokens,
} from '../../support/state-fixtures.ts'

const KiB = 1024
const token = tokens.admin.hash
const store = 'default'
const valueBytes = 32 * KiB
const overlayBytes = 128 * KiB
// The limit on values is large, because it decides how many keys one read of LevelDB may request.
const options = {
  bootstrapRecord: { ...bootstrapRecord, valueBytes: 4096 * KiB },
  overlayBytes,
  flushEveryMs: 60_000,
}
const names = Array.from({ length: 64 }, (_, n) => `film/${n}`)

const target = (key: string) => ({ store, key: bytes(key) })
const touch = (key: string, ttl = 1000): Command => ({
  type: 'touch',
  token,
  ...target(key),
  ttl,
  conditions: [],
})
const deleteRange = (prefix: string): Command => ({
  type: 'deleteRange',
  token,
  store,
  prefix: bytes(prefix),
})
const transaction = (then: readonly Operation[]): Command => ({
  type: 'transaction',
  token,
  if: [],
  then,
  else: [],
})
const transactionOnAllKeys = (type: 'get' | 'delete') =>
  transaction(names.map((name) => ({ type, ...target(name) })))
const fill = (machine: Machine) =>
  machine.run(...names.map((name) => set(name, Buffer.alloc(valueBytes, name))))

/**
 * Tracks from now on the most bytes that one batch keeps in memory, and the most bytes that one read returns.
 */
function trackPeakBytes(level: StateLevel): { readonly batch: number; readonly read: number } {
  const peak = { batch: 0, read: 0 }
  const sizeOf = (rows: readonly (Uint8Array | undefined)[]) =>
    rows.reduce((sum, row) => sum + (row?.length ?? 0), 0)
  const write = level.write.bind(level)
  const getMany = level.getMany.bind(level)
  level.write = (rows, time) => {
    peak.batch = Math.max(
      peak.batch,
      sizeOf(rows.map((row) => (row instanceof DeferredRow ? undefined : row.value))),
    )
    return write(rows, time)
  }
  level.getMany = async (keys) => {
    const rows = await getMany(keys)
    peak.read = Math.max(peak.read, sizeOf(rows))
    return rows
  }
  return peak
}

async function eventsOf({ state }: Machine): Promise<readonly string[]> {
  const history = await state.reads.openWatchLog()
  const all: string[] = []
  for await (const { events } of history.pages({
    after: { revision: 0 },
    store: 1,
    matches: () => true,
    values: true,
  })) {
    all.push(...events.map(({ type, key, record }) => `${type} ${key} ${Buffer.from(record?.value ?? [])}`))
  }
  return all
}

describe('an entry that changes many large values', () => {
  const records = names.map((name, at) => ({ store: 1, key: bytes(name), revision: at + 1 }))

  it.each<[string, readonly Command[]]>([
    ['a range delete', [deleteRange('film/')]],
    ['deletes', names.map((name) => del(name))],
    ['overwrites', names.map((name) => set(name, 'small'))],
    ['touches', names.map((name) => touch(name, 9000))],
    ['touches and a range delete', [...names.map((name) => touch(name, 9000)), deleteRange('film/')]],
    ['an expiry', [{ type: 'expire', records, tokens: [] }]],
    ['deletes in a transaction', [transactionOnAllKeys('delete')]],
    [
      'touches in a transaction',
      [transaction(names.map((name) => ({ type: 'touch', ...target(name), ttl: 9000 })))],
    ],
    [
      'a prefix delete in a transaction',
      [transaction([{ type: 'deletePrefix', store, prefix: bytes('film/') }])],
    ],
  ])(
    'keeps each LevelDB batch small, and still gives watchers the previous values (rule 22): %s',
    async (_, commands) => {
      await using testStates = new TestStates()
      const level = await (await backends[0].make(testStates)).open()
      const machine = await testStates.open(level, options)
      await fill(machine)
      await machine.run(...names.map((name) => touch(name)))
      const before = await eventsOf(machine)
      const peak = trackPeakBytes(level)
      const outcomes = await machine.runAt(bootstrapRecord.bootstrappedAt + 5000, ...commands)
      expect(outcomes.filter(({ type }) => type === 'refused')).toEqual([])
      await machine.state.flush()
      expect(peak.batch).toBeLessThan(2 * overlayBytes)
      expect((await eventsOf(machine)).slice(0, names.length)).toEqual(before)
      expect(await machine.state.verifyRows()).toMatchObject(machine.state.digest)
    },
  )

  it('reads only a few large values at a time when a transaction deletes keys again right after a range delete', async () => {
    await using testStates = new TestStates()
    const level = await memory()
    const machine = await testStates.open(level, options)
    await fill(machine)
    const peak = trackPeakBytes(level)
    await machine.run(deleteRange('film/'), transactionOnAllKeys('delete'))
    expect(peak.read).toBeLessThan(9 * valueBytes)
  })

  it('reads only a few large values into memory at a time when an entry changes the TTLs of many keys', async () => {
    await using testStates = new TestStates()
    const level = await memory()
    const machine = await testStates.open(level, options)
    const keys = names.slice(0, 30)
    await machine.run(...keys.map((name) => set(name, Buffer.alloc(1024 * KiB))))
    await machine.run(...keys.slice(0, 10).map((name) => touch(name)))
    await machine.state.flush()
    const peak = trackPeakBytes(level)
    await machine.run(...keys.map((name) => touch(name, 9000)))
    expect(peak.read).toBeLessThan(5 * 1024 * KiB)
  })

  it('returns the values that a transaction reads only on the node where its client waits, to save memory (rule 22)', async () => {
    await using testStates = new TestStates()
    const machine = await testStates.open(await memory(), options)
    await fill(machine)
    const commands = batch([1, 2].map((number) => [number, transactionOnAllKeys('get')]))
    const applied = await machine.state.apply([entry(machine.next, [commands])], ({ number }) => number === 2)
    const [first, second] = applied.map(({ outcome }) => ('results' in outcome ? outcome.results : []))
    expect(first?.map(({ type }) => type)).toEqual(names.map(() => 'recalled'))
    expect(second?.map((result) => result.type === 'get' && String(result.item?.value))).toEqual(
      names.map((name) => String(Buffer.alloc(valueBytes, name))),
    )
  })

  it('reports corruption if a value is missing on disk after its TTL was changed', async () => {
    await using testStates = new TestStates()
    const level = await memory()
    const machine = await testStates.open(level, { ...options, overlayBytes: valueBytes / 2 })
    await fill(machine)
    await machine.run(touch('film/1'))
    await level.corrupt([{ type: 'del', key: recordKey(1, bytes('film/1')) }])
    await expect(machine.text('film/1')).rejects.toThrow('the record of revision 2 is missing')
    expect(testStates.failures).toMatchObject([{ type: 'corrupt' }])
  })

  it('reads past events for a watcher about 1 MiB at a time, even if large values have replaced small values', async () => {
    await using testStates = new TestStates()
    const level = await memory()
    const machine = await testStates.open(level, options)
    await machine.run(...names.map((name) => set(name, 'small')))
    await fill(machine)
    const peak = trackPeakBytes(level)
    expect(await eventsOf(machine)).toHaveLength(2 * names.length)
    expect(peak.read).toBeLessThan(1100 * KiB)
  })
})

it('loses no large value if garbage collection runs on its value file while the batch is still being written', async () => {
  await using testStates = new TestStates()
  const directory = await testStates.directory()
  const level = await openLevel(directory)
  const value = Buffer.alloc(4096 * KiB)
  const rowOf = (key: Buffer) =>
    encodeRecord(key, { value, contentType: 'x', revision: 1, createdRevision: 1, expires: undefined })
  const dead = recordKey(1, bytes('dead'))
  const { length } = rowOf(dead)
  for (const row of [rowOf(dead), undefined]) await level.write([{ key: dead, value: row }], realClock)
  const rows = names.slice(0, 13).map((name, at) => {
    const key = recordKey(1, bytes(name))
    const load = () => {
      // The first four rows are in the file by now, and LevelDB has no pointer to them.
      if (at === 4) void level.sweepFiles?.({ includesLast: true, isEager: true })
      return rowOf(key)
    }
    return new DeferredRow({ name: key.toString('latin1'), length, load })
  })
  await level.write(rows, realClock)
  await eventually(async () => expect(await readdir(directory)).not.toContain('000001.values'))
  for (const { key } of rows) expect(level.getSync(key)?.length).toBe(length)
  await level.close()
})

it('keeps no copy of the key in a batch that reuses the pointer of a moved value', async () => {
  await using testStates = new TestStates()
  const level = await openLevel(await testStates.directory())
  const formerKey = recordKey(1, bytes('former'))
  const value = encodeRecord(formerKey, {
    value: Buffer.alloc(1024 * KiB),
    contentType: 'x',
    revision: 1,
    createdRevision: 1,
    expires: undefined,
  })
  const hash = hashRow(formerKey, value)
  await level.write([{ key: formerKey, value, hash }], realClock)
  const newKey = recordKey(1, bytes('new'))
  const movedRow = new DeferredRow({
    name: newKey.toString('latin1'),
    formerName: formerKey.toString('latin1'),
    length: value.length,
    hashBeforeMove: hash,
    load: () => assert.fail('The batch has read the value instead of reusing the pointer'),
  })
  const writeToLevelDb = vi.spyOn(level.stored as StateLevel, 'write')
  await level.write([movedRow], realClock)
  await level.close()
  const pointerRow = writeToLevelDb.mock.calls[0]?.[0].find(({ key }) => newKey.equals(key))
  // A row without its own copy has to ask the moved row for the key.
  const keyOfMovedRow = vi.spyOn(movedRow, 'key', 'get')
  expect(pointerRow?.key).toEqual(newKey)
  expect(keyOfMovedRow).toHaveBeenCalledOnce()
})

describe.each(backends)('a member with little memory: $name', ({ make }) => {
  it.each([1, 2, 3])(
    'gives the same results whether the buffer for unflushed rows is tiny or large: seed %i',
    async (seed) => {
      await using testStates = new TestStates()
      const largeOverlay = await testStates.open(await memory(), { ...options, overlayBytes: 2 ** 30 })
      const tinyOverlay = await testStates.open(await (await make(testStates)).open(), {
        ...options,
        overlayBytes: 6 * KiB,
      })
      const random = xorshift(seed)
      const below = (count: number) => Math.floor(random() * count)
      const key = () => `${below(3)}/${below(3)}`
      const value = () => Buffer.alloc(2 ** (7 + below(7)), String(below(2)))
      const some = <T>(makers: readonly (() => T)[]): T[] =>
        Array.from({ length: 1 + below(5) }).flatMap(() => makers[below(makers.length)]?.() ?? [])
      const operations: (() => Operation)[] = [
        () => ({ type: 'get', ...target(key()) }),
        () => ({ type: 'touch', ...target(key()), ttl: 1000 + below(9) }),
        () => ({ type: 'set', ...target(key()), value: value(), contentType: 'text/plain' }),
        () => ({ type: 'deletePrefix', store, prefix: bytes(key()) }),
      ]
      const writes = [() => set(key(), value()), () => touch(key(), 1000 + below(9))]
      const commands = [
        ...writes,
        ...writes,
        () => del(key()),
        () => deleteRange(key()),
        () => transaction(some(operations)),
      ]
      const text = (found: unknown) => JSON.stringify(found, (_, one) => one?.data?.join('') ?? one)
      const flushes: Promise<void>[] = []
      for (let round = 0; round < 60; round++) {
        const next = some(commands)
        expect(text(await tinyOverlay.run(...next))).toBe(text(await largeOverlay.run(...next)))
        // The next entry is applied while this batch is written.
        if (below(2) === 0) flushes.push(tinyOverlay.state.flush())
        const read = bytes(key())
        expect(text(await tinyOverlay.state.reads.get(store, read))).toBe(
          text(await largeOverlay.state.reads.get(store, read)),
        )
      }
      await Promise.all(flushes)
      expect(await eventsOf(tinyOverlay)).toEqual(await eventsOf(largeOverlay))
      expect(await tinyOverlay.state.verifyRows()).toMatchObject(largeOverlay.state.digest)
    },
  )
})
