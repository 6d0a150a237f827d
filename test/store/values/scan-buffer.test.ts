// Tests that the reads of a value file's scan share a buffer, and that the sweeper keeps no view of it.

import { afterEach, expect, it, vi } from 'vitest'
import { realClock } from '../../../src/runtime/clock.ts'
import { historyValueKey } from '../../../src/store/rows/history-keys.ts'
import { encodeRecord, revisionOf } from '../../../src/store/rows/record.ts'
import { recordKey } from '../../../src/store/rows/row-keys.ts'
import { ValueFiles } from '../../../src/store/values/value-files.ts'
import { ValueLevel } from '../../../src/store/values/value-level.ts'
import {
  originalKeyOfReplacedRow,
  watchLogKeyForReplacedRow,
} from '../../../src/store/watch-log/watch-log-rows.ts'
import { eventually } from '../../../src/testing/eventually.ts'
import { MemoryDisk } from '../../../src/testing/simulator/storage/memory-disk.ts'
import { MemoryState } from '../../../src/testing/simulator/storage/memory-state.ts'

const directory = '/state'

afterEach(() => {
  vi.restoreAllMocks()
})

function rowOf(size: number, n: number) {
  const key = recordKey(1, Buffer.from(`key-${n}`))
  const record = { revision: n + 1, createdRevision: 1, expires: undefined, contentType: '' }
  return { key, value: encodeRecord(key, { ...record, value: Buffer.alloc(size, `${n} `) }) }
}

async function createDisk(): Promise<MemoryDisk> {
  const disk = new MemoryDisk({ seed: 1 })
  await disk.makeDirectory(directory)
  return disk
}

it('scans rows of mixed sizes, and takes a new buffer only for a row that does not fit', async () => {
  const files = await ValueFiles.openAll(await createDisk(), directory)
  const rows = [100, 40_000, 40_000, 70_000, 100, 200_000, 70_000, 200_000, 100].map(rowOf)
  await files.append(rows, 1024 * 1024)
  const keys: Uint8Array[] = []
  const buffers = new Set<ArrayBufferLike>()
  for await (const { key, firstBytes } of files.scanRows(1, Number.POSITIVE_INFINITY)) {
    expect(rows[keys.length]?.value.equals(firstBytes)).toBe(true)
    keys.push(key)
    buffers.add(firstBytes.buffer)
  }
  expect(keys).toEqual(rows.map(({ key }) => key))
  expect(buffers.size).toBe(3)
  await files.close()
})

it('keeps a value that moves to the history after the sweeper has scanned it', async () => {
  const disk = await createDisk()
  const database = new MemoryState()
  await database.open()
  const level = await ValueLevel.open({
    database,
    disk,
    directory,
    watchLogKeyOf: watchLogKeyForReplacedRow,
    originalKeyOf: originalKeyOfReplacedRow,
    clock: realClock,
    limits: { largeBytes: 40, fullBytes: 1024 * 1024 },
  })
  const { key, value } = rowOf(100, 0)
  const historyKey = historyValueKey(key, revisionOf(value))
  const garbage = [rowOf(70_000, 1), rowOf(70_000, 2)]
  const { scanRows } = ValueFiles.prototype
  vi.spyOn(ValueFiles.prototype, 'scanRows').mockImplementationOnce(async function* (this: ValueFiles, file) {
    yield* scanRows.call(this, file)
    const pastValue = { key: historyKey, value, movedFrom: key }
    await level.write([pastValue, { key, value: undefined }], realClock)
  })
  await level.write([{ key, value }, ...garbage], realClock)
  const [sweptFile] = disk.filesBelow(directory)
  const deletes = garbage.map((row) => ({ key: row.key, value: undefined }))
  await level.write(deletes, realClock)
  await level.sweepFiles({ includesLast: true, isEager: false })
  await eventually(() => expect(disk.filesBelow(directory)).not.toContainEqual(sweptFile))
  expect(level.getSync(historyKey)).toEqual(value)
  await level.close()
})
