// Tests that a long read does not keep a full disk full (rule 27).

import { randomBytes } from 'node:crypto'
import { readdirSync } from 'node:fs'
import { expect, it } from 'vitest'
import { openLevel } from '../../../src/store/apply/open.ts'
import { eventually } from '../../../src/testing/eventually.ts'
import { bootstrapRecord, del, set, TestStates } from '../../support/state-fixtures.ts'

const MiB = 2 ** 20
const keys = Array.from({ length: 20 }, (_, n) => `k${n}`)
const enoughSpace = { isLow: false, freeBytes: 2 ** 40 }
const lowSpace = { isLow: true, freeBytes: 0 }
const ended = { code: 'overloaded', message: expect.stringContaining('nearly full disk') }

/** Stores 20 MiB. Rows of `largeBytes` or more go into value files. */
async function filledState(states: TestStates, largeBytes: number) {
  const directory = await states.directory()
  const level = await openLevel(directory, { largeBytes, fullBytes: MiB })
  const machine = await states.open(level, {
    bootstrapRecord: { ...bootstrapRecord, valueBytes: MiB },
    watchLog: { ageMs: 0, bytes: 0 },
  })
  const { state } = machine
  await machine.run(...keys.map((key) => ({ ...set(key, ''), value: randomBytes(MiB) })))
  await state.flush()
  const open = async (valueBytes: number) => {
    const read = await state.reads.openRead([{ store: 'default' }], { limit: 1, maxBytes: MiB, valueBytes })
    return () => Array.fromAsync(read.pages())
  }
  const deleteAll = () => machine.run(...keys.map((key) => del(key))).then(() => state.flush())
  return { directory, level, state, open, deleteAll }
}

it('low space ends a read that holds removed value files, which a listing of names never does', async () => {
  await using states = new TestStates()
  const { directory, state, open, deleteAll } = await filledState(states, 2048)
  const [readNames, readEarly, readLate] = [await open(0), await open(MiB), await open(MiB)]
  state.maintain(lowSpace)
  await deleteAll()
  await eventually(() => {
    state.maintain(enoughSpace)
    expect(readdirSync(directory).filter((name) => name.endsWith('.values'))).toEqual([])
  })
  expect(await readEarly()).toHaveLength(keys.length)
  state.maintain(lowSpace)
  await expect(readLate()).rejects.toMatchObject(ended)
  expect(await readNames()).toHaveLength(keys.length)
  expect(states.failures).toEqual([])
})

it('low space ends a read that holds replaced tables', async () => {
  await using states = new TestStates()
  const { level, state, open } = await filledState(states, 2 * MiB)
  await level.tables?.flushMemtable()
  const readOldTables = await open(0)
  await level.tables?.compact({ first: Buffer.of(0), last: Buffer.of(255) }, () => true)
  const readNewTables = await open(0)
  state.maintain(lowSpace)
  await expect(readOldTables()).rejects.toMatchObject(ended)
  expect(await readNewTables()).toHaveLength(keys.length)
})

it('a lazy pin refuses a file that was removed before its first read, and that is no corruption', async () => {
  await using states = new TestStates()
  const { directory, level, state, deleteAll } = await filledState(states, 2048)
  const rows = await level.lock.read(async () =>
    level.pinValues?.({ isLazy: true }).followPointers(level.pinIterator({}), {}),
  )
  await deleteAll()
  await eventually(() => {
    state.maintain(lowSpace)
    expect(readdirSync(directory).filter((name) => name.endsWith('.values'))).toEqual([])
  })
  await expect(rows?.nextv(1000)).rejects.toMatchObject({ code: 'overloaded' })
})
