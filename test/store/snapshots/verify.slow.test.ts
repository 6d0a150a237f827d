// Tests the verification of all rows of a state on a real disk.

import { open, readdir } from 'node:fs/promises'
import { join } from 'node:path'
import { setTimeout } from 'node:timers/promises'
import { expect, it } from 'vitest'
import { realClock } from '../../../src/runtime/clock.ts'
import { openLevel } from '../../../src/store/apply/open.ts'
import { recordKey } from '../../../src/store/rows/row-keys.ts'
import { verifyCheckpoint, verifyThroughLevelDb } from '../../../src/store/snapshots/verify.ts'
import { batch, bootstrapRecord, entry, set, TestStates } from '../../support/state-fixtures.ts'

const limits = { largeBytes: 200, fullBytes: 20_000 }
const large = { bootstrapRecord: { ...bootstrapRecord, valueBytes: 1 << 20 } }

/** Entries with small rows, and with large rows that fill several value files. Some rows are replaced. */
const entries = Array.from({ length: 300 }, (_, n) => {
  const size = n % 3 === 0 ? 2000 : 20
  return entry(n + 1, [batch([[n + 1, set(`key-${n % 200}`, Buffer.alloc(size, `${n} `))]])])
})

async function filled(testStates: TestStates) {
  const directory = await testStates.directory()
  const level = await openLevel(directory, limits)
  const { state } = await testStates.open(level, large)
  await state.apply(entries)
  await state.flush()
  return { directory, level, state }
}

it('verifies an intact state from its files without opening LevelDB, with the same result as through LevelDB', async () => {
  await using testStates = new TestStates()
  const { level } = await filled(testStates)
  const checkpoint = await level.createCheckpoint()
  const open = () => Promise.reject(new Error('LevelDB is not needed'))
  const found = await verifyCheckpoint({ checkpoint: { ...checkpoint, open }, clock: realClock }, {})
  await checkpoint.close()
  expect(found).toEqual(await verifyThroughLevelDb({ rows: level, clock: realClock }, {}))
  expect(found.rows).toBeGreaterThan(200)
})

it('names the corrupt row when the verification fails', async () => {
  await using testStates = new TestStates()
  const { level } = await filled(testStates)
  const checkpoint = await level.createCheckpoint()
  const directory = checkpoint.directory ?? ''
  const [name] = (await readdir(directory)).filter((file) => file.endsWith('.values')).sort()
  const file = await open(join(directory, name ?? ''), 'r+')
  await file.write(Buffer.from('?'), 0, 1, 1000)
  await file.close()
  const verified = verifyCheckpoint({ checkpoint, clock: realClock }, {})
  await expect(verified).rejects.toThrow(/the row [0-9a-f]+ fails its checksum/)
  await checkpoint.close()
})

it("finds a state intact if only a value file's copy of a key is corrupt", async () => {
  await using testStates = new TestStates()
  const { directory, state } = await filled(testStates)
  const intact = await state.verifyRows()
  const key = recordKey(1, Buffer.from('key-150'))
  let flips = 0
  for (const name of (await readdir(directory)).filter((file) => file.endsWith('.values'))) {
    await using file = await open(join(directory, name), 'r+')
    const position = (await file.readFile()).indexOf(key)
    for (const at of position < 0 ? [] : [key.length - 1, 0]) {
      await file.write(Buffer.of(key.readUInt8(at) ^ 0x80), 0, 1, position + at)
      expect(await state.verifyRows()).toEqual(intact)
      flips += 1
    }
  }
  expect(flips).toBe(2)
})

it('stops verifying when the state closes, without reporting corruption', async () => {
  await using testStates = new TestStates()
  const { state } = await filled(testStates)
  const reading = state.verifyRows({ bytesPerSecond: 100_000 })
  const rejected = expect(reading).rejects.toMatchObject({ code: 'shutting-down' })
  await setTimeout(50)
  await state.close()
  await rejected
  expect(state.failure).toBeUndefined()
})

it('stops verifying when the caller aborts', async () => {
  await using testStates = new TestStates()
  const { state } = await filled(testStates)
  const signal = AbortSignal.abort(new Error('enough'))
  await expect(state.verifyRows({ signal })).rejects.toThrow('enough')
  expect(state.failure).toBeUndefined()
})
