// Ages an open LevelDB: appends what past compactions leave in its MANIFEST and LOG. It writes through
// LevelDB's own descriptors, so it needs Linux, and must run in LevelDB's process while nothing compacts.

import { fstatSync, readdirSync, readFileSync, readlinkSync, realpathSync, writeSync } from 'node:fs'
import { join } from 'node:path'
import { writeVarint } from '../../src/runtime/byte-reader.ts'
import { ignoreMissing } from '../../src/store/disk/disk.ts'
import { maskedCrc32c } from '../../src/store/leveldb/crc32c.ts'
import { blockSize, headerSize, recordPartTypes } from '../../src/store/leveldb/level-records.ts'

export type Ageing = {
  /** The MANIFEST first grows by this much, as fast as the node can follow. The node then prints `aged`. */
  readonly headStartBytes?: number
  /** After that, it grows by `stepBytes` every `everyMs`. */
  readonly stepBytes: number
  readonly everyMs: number
  /** A file that gets one byte whenever a node reopens LevelDB. */
  readonly reopeningsFile?: string
}

/** The flag for Node that makes a node age while it runs. */
export function ageingFlag(ageing: Ageing): string {
  const url = new URL('../system/fixtures/ageing-preload.ts', import.meta.url)
  url.searchParams.set('ageing', JSON.stringify(ageing))
  return `--import=${url}`
}

export function manifestPathOf(directory: string): string {
  return join(directory, readFileSync(join(directory, 'CURRENT'), 'utf8').trimEnd())
}

/** Far above the numbers of real tables. */
let tableNumber = 100_000_000

const minRecordBytes = headerSize + 2

/**
 * Appends records of tables that came and went, in whole blocks, so that LevelDB's own position in its block
 * stays right. Returns the bytes added: 0 if the file must first get another record from LevelDB.
 */
export function growManifest(directory: string, bytes: number, keyBytes = 57): number {
  const descriptor = descriptorOf(manifestPathOf(directory))
  const { size } = fstatSync(descriptor)
  const offset = size % blockSize
  if (Math.min(offset, blockSize - offset) < minRecordBytes) return 0
  const added = Buffer.alloc(Math.ceil(bytes / blockSize) * blockSize)
  for (let end = blockSize - offset; end < added.length + blockSize; end += blockSize)
    fillWithRecords(added.subarray(Math.max(0, end - blockSize), end), keyBytes)
  return fstatSync(descriptor).size === size ? writeSync(descriptor, added) : 0
}

export function growLog(directory: string, bytes: number): void {
  writeSync(descriptorOf(join(directory, 'LOG')), Buffer.alloc(bytes, 'a past compaction\n'))
}

function fillWithRecords(block: Buffer, keyBytes: number): void {
  let start = 0
  let at = headerSize
  const put = (...numbers: readonly number[]) => {
    for (const number of numbers) at = writeVarint(block, at, number)
  }
  const endRecord = () => {
    block.writeUInt16LE(at - start - headerSize, start + 4)
    block[start + 6] = recordPartTypes.full
    block.writeUInt32LE(maskedCrc32c(block, start + 6, at), start)
    start = at
    at += headerSize
  }
  while (block.length - at > 2 * keyBytes + 80) {
    tableNumber += 1
    put(7, 1, tableNumber, 900_000, keyBytes)
    at += keyBytes
    put(keyBytes)
    at += keyBytes
    endRecord()
    put(6, 1, tableNumber)
    endRecord()
  }
  // The rest is padded with the field "no previous log", which can be written in two or three bytes.
  if ((block.length - at) % 2 === 1) at += Buffer.of(9, 128, 0).copy(block, at)
  while (at < block.length) put(9, 0)
  endRecord()
}

function descriptorOf(path: string): number {
  const realPath = realpathSync(path)
  for (const descriptor of readdirSync('/proc/self/fd')) {
    try {
      if (readlinkSync(`/proc/self/fd/${descriptor}`) !== realPath) continue
      const isWritable = /^flags:\s+\d*1$/m.test(readFileSync(`/proc/self/fdinfo/${descriptor}`, 'utf8'))
      // A reader's descriptor may have been closed and reused in between.
      if (isWritable && readlinkSync(`/proc/self/fd/${descriptor}`) === realPath) return Number(descriptor)
    } catch (error) {
      ignoreMissing(error)
    }
  }
  throw new Error(`This process does not write to ${path}`)
}
