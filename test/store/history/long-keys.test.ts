// Tests the rows of a history's index for long keys, in which each zero byte takes two bytes.

import { expect, it } from 'vitest'
import { tableOf } from '../../../src/store/rows/row-keys.ts'
import { del, memory, rows, set, TestStates } from '../../support/state-fixtures.ts'
import { bootstrapRecord, hour, purge, textAt, trim } from './fixtures.ts'

it('finds, purges and trims the changes of long keys, also while their index rows are unflushed', async () => {
  await using testStates = new TestStates()
  const level = await memory()
  const machine = await testStates.open(level, { bootstrapRecord, flushEveryMs: 60_000 })
  const { state } = machine
  // The index key of 499 bytes just fits into the scratch buffer.
  const keys = [499, 500, 1024].flatMap((size) => [...'k\0'].map((filler) => filler.repeat(size)))
  await machine.run(...keys.map((key) => set(key, 'old')))
  const { revision } = state
  await machine.run(...keys.map((key) => del(key)))
  for (const key of keys) expect(await textAt(machine, key, revision)).toBe('old')
  await machine.run(...keys.flatMap((key) => [set(key, 'new'), del(key)]))
  expect(await machine.run(...keys.map((key) => purge(key)))).toMatchObject(keys.map(() => ({ purged: 2 })))
  await machine.run(...keys.flatMap((key) => [set(key, 'newest'), del(key)]))
  await trim(machine, state.time + 2 * hour)
  await state.flush()
  await state.verifyRows()
  expect((await rows(level)).filter(([key]) => tableOf(key) === 'historyChanges')).toEqual([])
})
