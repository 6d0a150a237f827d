// Tests which rows and values a command reads before it is decided.

import { describe, expect, it } from 'vitest'
import { openLevel } from '../../../src/store/apply/open.ts'
import type { StateLevel } from '../../../src/store/engine/level.ts'
import type { Command, Operation } from '../../../src/store/model/commands.ts'
import { formatLimits } from '../../../src/store/model/limits.ts'
import { recordKey } from '../../../src/store/rows/row-keys.ts'
import { pointedRowSize } from '../../../src/store/values/value-pointer.ts'
import { bootstrapRecord, bytes, del, memory, set, TestStates, tokens } from '../../support/state-fixtures.ts'
import { transaction } from '../random-logs/logs.ts'

const token = tokens.admin.hash
const store = 'default'
const current = { ...bootstrapRecord, commandVersion: 7, valueBytes: 2 ** 20 }

describe('a range with an expired key', () => {
  const range = (prefix: string): Command => ({ type: 'deleteRange', token, store, prefix: bytes(prefix) })

  it.each([true, false])(
    "an expired key counts toward a range delete's key limit, even after an earlier delete (rule 21): cleaned up %s",
    async (isRemoved) => {
      await using testStates = new TestStates()
      const machine = await testStates.open(await memory(), {
        bootstrapRecord: { ...current, commandVersion: 9 },
        limits: { ...formatLimits, rangeKeys: 2, smallRangeKeys: 0 },
      })
      await machine.run(
        { ...set('a/expired', ''), ttl: 1 } as Command,
        set('a/1', ''),
        set('b/1', ''),
        set('b/2', ''),
      )
      await machine.state.flush()
      if (isRemoved) await machine.run(range('a/'), { type: 'collectRange' })
      const outcomes = await machine.run(...(isRemoved ? [] : [range('a/')]), range(''))
      expect(outcomes.at(-1)).toEqual({ type: 'refused', code: 'range-too-large', limit: 2 })
    },
  )
})

describe('values of 1 MiB', () => {
  const times = <One>(make: (key: Buffer) => One) =>
    Array.from({ length: 100 }, (_, n) => make(bytes(`file/${n % 4}`)))
  const all = (type: 'exists' | 'head' | 'get' | 'delete') =>
    times((key): Operation => ({ type, store, key }))
  const deletePrefix = { type: 'deletePrefix', store, prefix: bytes('file/') } as const
  const exists = times((key) => ({ type: 'exists', store, key, exists: true }) as const)
  const absent = { conditions: [{ type: 'absent' }] } as const
  const commands: Record<string, readonly Command[]> = {
    'the operations exists and head': [{ ...transaction([], all('exists'), all('head')), token }],
    'conditions on existence': [{ ...transaction(exists, []), token }],
    'the branch that is not taken': [{ ...transaction([], [], [deletePrefix, ...all('get')]), token }],
    'a script that expects keys to exist': [
      { type: 'writeSet', token, store, expected: exists, steps: [], reply: bytes('') },
    ],
    'writes whose condition fails': times((key) => [del(key, absent), set(key, '', absent)]).flat(),
    'increments that are refused': times((key) => ({
      type: 'increment',
      token,
      store,
      key,
      delta: 1n,
      conditions: [],
    })),
  }

  it.each(Object.entries(commands))(
    'does not read a large value from disk for a command that does not need it (rule 22): %s',
    async (_, list) => {
      await using testStates = new TestStates()
      const level = await openLevel(await testStates.directory())
      const machine = await testStates.open(level, { bootstrapRecord: current })
      await machine.run(...[0, 1, 2, 3].map((n) => set(`file/${n}`, Buffer.alloc(2 ** 20, n))))
      await machine.state.flush()
      const read = countBytes(level)
      await machine.run(...list)
      expect(read()).toBeLessThan(2 ** 20)
      await machine.run({ ...transaction([], all('get').slice(0, 8)), token })
      expect(Math.round(read() / 2 ** 20)).toBe(4)
    },
  )

  const range = { type: 'deleteRange', token, store, prefix: bytes('file/') } as const
  const removals: Record<string, readonly Command[]> = {
    deletes: times((key) => del(key)),
    overwrites: times((key) => set(key, '')),
    'a transaction': [{ ...transaction([], all('delete')), token }],
    'a prefix delete': [
      { ...transaction([], [deletePrefix]), token },
      { type: 'collectRange' },
      { type: 'collectRange' },
    ],
    'a range delete with a tombstone': [range, set('file/0', ''), { type: 'collectRange' }],
  }

  it.each(Object.entries(removals))(
    'removes a large value without reading it from disk (rule 22): %s',
    async (_, list) => {
      for (const stores of [[{ name: store }], [{ name: store, history: 60_000 }]]) {
        await using testStates = new TestStates()
        const level = await openLevel(await testStates.directory())
        const machine = await testStates.open(level, {
          bootstrapRecord: { ...current, stores, commandVersion: 9 },
          limits: { ...formatLimits, smallRangeBytes: 3 * 2 ** 20 },
        })
        await machine.run(...[0, 1, 2, 3].map((n) => set(`file/${n}`, Buffer.alloc(2 ** 20, n))))
        await machine.state.flush()
        const read = countBytes(level)
        await machine.run(...list)
        await machine.state.flush()
        expect([
          read() < 2 ** 20,
          machine.state.catalog.store(store)?.bytes ?? 0,
          machine.state.garbage.tombstoneCount,
        ]).toEqual([true, expect.toSatisfy((bytes) => bytes < 100), 0])
        await machine.state.verifyRows()
      }
    },
  )

  it.each([
    [8, 16],
    [9, 17],
  ])(
    'uses the newer pointer format for large values only once all members support it (rule 21): command version %i',
    async (commandVersion, format) => {
      await using testStates = new TestStates()
      const level = await openLevel(await testStates.directory())
      const machine = await testStates.open(level, { bootstrapRecord: { ...current, commandVersion } })
      await machine.run(set('file', Buffer.alloc(2 ** 20)))
      await machine.state.flush()
      expect(level.stored?.getSync(recordKey(1, bytes('file')))?.[0]).toBe(format)
    },
  )
})

/** Returns a counter of the bytes that reads return from now on, including values from value files. */
function countBytes(level: StateLevel): () => number {
  let total = 0
  const count = <Row extends Uint8Array | undefined>(row: Row): Row => {
    total += row?.length ?? 0
    return row
  }
  const getMany = level.getMany.bind(level)
  const getSync = level.getSync.bind(level)
  const iterator = level.iterator.bind(level)
  level.getMany = async (keys) => (await getMany(keys)).map(count)
  const getSome = level.getSome?.bind(level)
  if (getSome) level.getSome = async (keys, follows) => (await getSome(keys, follows)).map(count)
  level.getSync = (key) => count(getSync(key))
  const follows = (_: Uint8Array, pointer: Uint8Array) => {
    total += pointedRowSize(pointer)
    return true
  }
  level.iterator = (range) => iterator({ ...range, follows })
  return () => total
}
