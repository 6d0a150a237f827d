// Tests lookup, scan and salvage on one small LevelDB table, with intact and with corrupt blocks.

import { readFile, writeFile } from 'node:fs/promises'
import { dirname, join } from 'node:path'
import { expect, it, onTestFinished } from 'vitest'
import { realClock } from '../../../src/runtime/clock.ts'
import { realDisk } from '../../../src/store/disk/real-disk.ts'
import { LevelOnDisk, writeRows } from '../../../src/store/engine/level.ts'
import { catchFormatError } from '../../../src/store/leveldb/level-bytes.ts'
import { loadManifest } from '../../../src/store/leveldb/level-files.ts'
import { keyTagBytes, type LiveTable, tableFile } from '../../../src/store/leveldb/level-records.ts'
import {
  blockEndOffset,
  checkIndexAndFilter,
  dataBlocksInIndex,
  footerSize,
  readFooter,
  trailerSize,
} from '../../../src/store/leveldb/level-table.ts'
import { closeTables, hashOfKey, TableLookup } from '../../../src/store/leveldb/table-lookup.ts'
import { SortedRunCursor } from '../../../src/store/leveldb/table-run.ts'
import { salvageTable } from '../../../src/store/leveldb/table-salvage.ts'
import { seeded } from '../../../src/testing/simulator/storage/memory-disk.ts'
import { TestStates } from '../../support/state-fixtures.ts'

/** A row with an incompressible value. */
const large = {
  key: Buffer.of(1),
  value: Buffer.from(Array.from({ length: 5000 }, seeded(1)).map((share) => share * 256)),
}
const empty = { key: Buffer.of(2), value: Buffer.alloc(0) }
const deleted = { key: Buffer.of(3), value: undefined }

async function writeTable(testStates: TestStates, written = [large, empty, deleted]) {
  const directory = await testStates.directory()
  // The second opening flushes the rows from the log to a table.
  for (const rows of [written, []]) {
    const level = new LevelOnDisk(directory, { writeBufferSize: 1 << 20, minBytesForPointReads: 0 })
    await level.open()
    await writeRows(level, rows, realClock)
    await level.close()
  }
  const table = (await loadManifest(realDisk, directory)).tables[0] as LiveTable
  const path = join(directory, tableFile(table))
  return { table, path, file: await readFile(path) }
}

it("detects a flipped bit in a block that was verified before, including in the block's trailer", async () => {
  await using testStates = new TestStates()
  onTestFinished(closeTables)
  const { table, path, file } = await writeTable(testStates)
  const lookup = new TableLookup(path, table)
  const find = () => lookup.find(large.key, hashOfKey(large.key))?.value
  expect(find()).toEqual(large.value)
  const end = blockEndOffset(checkIndexAndFilter(file)[0]?.location ?? expect.fail('The table has a block'))
  for (const at of [0, end >>> 1, end - 100, end - trailerSize, end - 1]) {
    await writeFile(path, file.with(at, file.readUInt8(at) ^ 2))
    closeTables()
    expect(catchFormatError(find), `byte ${at}`).toMatch('fails its checksum')
  }
})

it('salvages a deleted row as a deletion, not as an empty value', async () => {
  await using testStates = new TestStates()
  const { file } = await writeTable(testStates)
  const versions = [...salvageTable(file, ({ why }) => expect.fail(why))]
  expect(versions.map(({ value }) => value)).toEqual([large.value, empty.value, undefined])
})

it('finds the newest version of a row whose versions fill several blocks', async () => {
  await using testStates = new TestStates()
  onTestFinished(closeTables)
  const key = Buffer.of(2)
  const versions = Array.from({ length: 2000 }, (_, n) => ({ key, value: Buffer.from(`${n}`) }))
  const { table, path, file } = await writeTable(testStates, [large, ...versions, deleted])
  const blocks = checkIndexAndFilter(file).filter(({ upperBound }) => upperBound[0] === key[0])
  expect(blocks.length).toBeGreaterThan(2)
  const lookup = new TableLookup(path, table)
  expect(lookup.find(key, hashOfKey(key))).toEqual({ value: Buffer.from('1999') })
  expect(lookup.find(deleted.key, hashOfKey(deleted.key))).toEqual({ value: undefined })
})

it("refuses to scan a data block that overlaps the table's index", async () => {
  await using testStates = new TestStates()
  const { table, path, file } = await writeTable(testStates, [empty])
  const { index } = readFooter(file.subarray(-footerSize))
  // The index is not compressed. Its entry has three lengths, a key, and the offset and size of the block.
  const sizeAt = index.offset + 3 + file.readUInt8(index.offset + 1) + 1
  expect(file[sizeAt]).toBe(checkIndexAndFilter(file)[0]?.location.size)
  await writeFile(path, file.with(sizeAt, index.offset - trailerSize + 1))
  const run = new SortedRunCursor(realDisk, dirname(path), [table], empty.key)
  onTestFinished(() => run.close())
  await expect(run.seekToStart()).rejects.toThrow('reaches past its end')
})

// A scan verifies no checksums, so only these checks keep it from skipping a block.
it.each([
  ['begins after the start of the file', [[1, 10]], 'does not follow'],
  [
    'leaves a gap between two blocks',
    [
      [0, 10],
      [11 + trailerSize, 10],
    ],
    'does not follow',
  ],
  ['has a block handle that is too short', [[0]], 'handle is invalid'],
  ['has a block handle that is too long', [[0, 10, 0]], 'handle is invalid'],
])('refuses a table index that %s', (_, handles, fault) => {
  const entries = handles.flatMap((handle) => [
    0,
    keyTagBytes,
    handle.length,
    ...Buffer.alloc(keyTagBytes),
    ...handle,
  ])
  expect(() => dataBlocksInIndex(Buffer.from([...entries, 0, 0, 0, 0]))).toThrow(fault)
})
