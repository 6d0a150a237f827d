// Tests the scan that replaces pointers with their rows: how it reads, and what it refuses.

import { expect, it } from 'vitest'
import { historyValueKey, keyCoveredByChecksum } from '../../../src/store/rows/history-keys.ts'
import { encodeRecord, StateCorruptError } from '../../../src/store/rows/record.ts'
import { recordKey } from '../../../src/store/rows/row-keys.ts'
import { ValueFiles } from '../../../src/store/values/value-files.ts'
import { encodePointer, type ValueLocation } from '../../../src/store/values/value-pointer.ts'
import { scanWithValues } from '../../../src/store/values/value-scan.ts'
import { MemoryDisk } from '../../../src/testing/simulator/storage/memory-disk.ts'

type Row = { readonly key: Buffer; readonly value: Buffer; readonly location: ValueLocation }

const keyOf = (n: number) => recordKey(1, Buffer.from(`key-${1000 + ((n * 37) % 601)}`))
const textOf = (key: Buffer, value: Buffer) => `${key.toString('hex')} ${value.toString('latin1')}`

/** Writes rows of these sizes to value files. Every third is a past value, and half of those were moved. */
async function stored(sizes: readonly number[]) {
  const disk = new MemoryDisk({ seed: 1 })
  await disk.makeDirectory('/state')
  const files = await ValueFiles.openAll(disk, '/state')
  const rows: Row[] = []
  for (const [n, size] of sizes.entries()) {
    const record = { revision: n + 1, createdRevision: 1, expires: undefined, contentType: '' }
    const value = encodeRecord(keyOf(n), { ...record, value: Buffer.alloc(size, `${n} `) })
    const key = n % 3 === 0 ? historyValueKey(keyOf(n), n + 1) : keyOf(n)
    const keyInFile = n % 2 === 0 ? keyCoveredByChecksum(key) : key
    for (const location of await files.append([{ key: keyInFile, value }], 1024 * 1024))
      rows.push({ key, value, location })
  }
  return { disk, rows }
}

async function scanned(disk: MemoryDisk, liveRows: readonly Row[], maxPointers?: number) {
  const reads: ValueLocation[] = []
  const found: string[] = []
  let passes = 0
  let closeCount = 0
  const scan = scanWithValues(
    async function* (_, onRow) {
      for (const { key, value, location } of liveRows.toSorted((a, b) => a.key.compare(b.key)))
        yield onRow(key, encodePointer(key, location, value))
    },
    async () => {
      passes += 1
      const files = await ValueFiles.openAll(disk, '/state')
      const read = files.read.bind(files)
      files.read = (location) => {
        reads.push(location)
        return read(location)
      }
      const close = files.close.bind(files)
      files.close = () => {
        closeCount += 1
        return close()
      }
      return files
    },
    maxPointers,
  )
  await Array.fromAsync(scan(Buffer.of(1), (key, value) => found.push(textOf(key, value))))
  expect(found.sort()).toEqual(liveRows.map(({ key, value }) => textOf(key, value)).sort())
  expect(closeCount).toBe(passes)
  return { reads, passes }
}

it('reads each value file from front to back, with many rows in a read', async () => {
  const { disk, rows } = await stored(Array(200).fill(8000))
  const { reads } = await scanned(
    disk,
    rows.filter((_, n) => n % 5 !== 0),
  )
  expect(reads.length).toBeLessThanOrEqual(5)
  expect(reads).toEqual(reads.toSorted((a, b) => a.file - b.file || a.position - b.position))
  expect(Math.max(...reads.map(({ size }) => size))).toBeLessThanOrEqual(512 * 1024)
})

it('skips long garbage, and reads a row that is larger than a read', async () => {
  const { disk, rows } = await stored([3000, 40_000, 3000, 1024 * 1024])
  const { reads } = await scanned(disk, rows.toSpliced(1, 1))
  expect(reads.map(({ size }) => Math.floor(size / 1000))).toEqual([3, 3, 1048])
})

it('makes several passes instead of keeping more pointers than its limit', async () => {
  const { disk, rows } = await stored(Array(25).fill(100))
  expect((await scanned(disk, rows, 10)).passes).toBe(3)
})

it.each<[string, Record<number, Buffer>]>([
  ['has another key than its row', { 1: keyOf(100) }],
  ['has changed places with another', { 1: keyOf(2), 2: keyOf(1) }],
  ['names another revision than its past value has', { 3: historyValueKey(keyOf(3), 99) }],
  ['has a key that cannot fit before its row', { 0: recordKey(1, Buffer.alloc(100)) }],
])('fails if a pointer with a valid checksum %s', async (_, wrongKeys) => {
  const { disk, rows } = await stored(Array(5).fill(100))
  const wrongRows = rows.map((row, n) => ({ ...row, key: wrongKeys[n] ?? row.key }))
  await expect(scanned(disk, wrongRows)).rejects.toThrow(StateCorruptError)
})
