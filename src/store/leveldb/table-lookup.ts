// Looks up one key in one LevelDB table, using the table's index and Bloom filters (LevelDB's
// `table/table.cc` and `util/bloom.cc`).

import { closeSync, openSync, readSync } from 'node:fs'
import { crc32 } from 'node:zlib'
import { realClock } from '../../runtime/clock.ts'
import { BlockCursor, type BlockHandle, blockEntries } from './block-cursor.ts'
import { BlockIndex } from './block-index.ts'
import { LevelFormatError } from './level-bytes.ts'
import { compareKeys, type LiveTable } from './level-records.ts'
import { checkStoredBlock, decompressBlock, footerSize, readFooter, trailerSize } from './level-table.ts'

/** All lookups share this cursor and these buffers, which is safe because a lookup is synchronous. */
const cursor = new BlockCursor()
const sharedBuffers = {
  stored: Buffer.allocUnsafeSlow(16 * 1024),
  content: Buffer.allocUnsafeSlow(16 * 1024),
}
/**
 * Caches the data block that was read last, whose bytes are in the shared buffers. Range deletes and watchers
 * look keys up in order, so they hit the same block repeatedly.
 */
let cachedBlock: { readonly table: TableLookup; readonly offset: number; readonly rows: Buffer } | undefined

/**
 * The limits of the cache of open files. Opening a file costs more than reading a block. But an open file
 * keeps its disk space after LevelDB has removed it, so no file stays open for long.
 */
const openFileLimits = { files: 256, ms: 1000 } as const
const openFiles = new Map<TableLookup, number>()
let cancelCloseTimer: (() => void) | undefined

/** Closes the table files of all lookups. A lookup reopens its file when it needs it. */
export function closeTables(): void {
  for (const file of openFiles.values()) closeSync(file)
  openFiles.clear()
  cachedBlock = undefined
  cancelCloseTimer?.()
  cancelCloseTimer = undefined
}

export class TableLookup {
  /** The memory that the table's index and filters take. */
  readonly memoryBytes: number
  readonly #path: string
  readonly #fileBytes: number
  readonly #index: BlockIndex
  readonly #bloomFilterBlock: Buffer
  /**
   * Speeds up repeated checks of a block. LevelDB's checksum, CRC-32C, is slow here. So once a block has
   * passed it, the block's faster zlib CRC-32 is stored in this array, and later reads compare with that. The
   * array has one slot for each 2 KiB of the file.
   */
  readonly #verifiedCrcs: Uint32Array

  /**
   * Loads the table's index and filters. Like `find`, it throws a disk error, or `LevelFormatError` for a
   * corrupt block.
   */
  constructor(path: string, table: Pick<LiveTable, 'bytes' | 'smallestKey' | 'largestKey'>) {
    this.#path = path
    this.#fileBytes = table.bytes
    this.#verifiedCrcs = new Uint32Array(1 + (table.bytes >>> 11))
    const { metaindex, index } = readFooter(this.#readBytes(table.bytes - footerSize, footerSize))
    const [filters] = blockEntries(
      this.#readVerifiedBlock(metaindex),
      (_, { valueAsBlockHandle: handle }) => handle,
    )
    if (filters === undefined) throw new LevelFormatError('a table has no filter')
    this.#index = new BlockIndex(this.#readVerifiedBlock(index), table)
    this.#bloomFilterBlock = this.#readVerifiedBlock(filters)
    this.memoryBytes = this.#index.memoryBytes + this.#bloomFilterBlock.length + this.#verifiedCrcs.byteLength
  }

  /**
   * Returns a copy of the newest version of a row in this table, or undefined if the table lacks the key. The
   * key must lie in the table's range, and `hash` must be its `hashOfKey`.
   */
  find(key: Uint8Array, hash: number): { readonly value: Buffer | undefined } | undefined {
    const block = this.#index.findBlock(key)
    if (!this.#mayContain(block, hash) || !cursor.seek(this.#readBlockCached(block), key)) return undefined
    if (compareKeys(cursor.key, cursor.keySize, key) !== 0) return undefined
    return { value: cursor.isDeletion ? undefined : Buffer.from(cursor.value) }
  }

  // Whether the block's Bloom filter may contain the key. The layout of the filter block:
  //
  // (bits | probes u8)... | offset of each filter u32... | offset of these offsets u32 | log2 of the table
  // bytes per filter u8
  #mayContain({ offset }: BlockHandle, hash: number): boolean {
    const filters = this.#bloomFilterBlock
    const filterOffsetPosition =
      filters.readUInt32LE(filters.length - 5) + 4 * (offset >>> filters.readUInt8(filters.length - 1))
    const probeCountOffset = filters.readUInt32LE(filterOffsetPosition + 4) - 1
    return bloomMayContain(
      filters,
      filters.readUInt32LE(filterOffsetPosition),
      probeCountOffset,
      filters.readUInt8(probeCountOffset),
      hash,
    )
  }

  #readBlockCached(block: BlockHandle): Buffer {
    if (cachedBlock?.table === this && cachedBlock.offset === block.offset) return cachedBlock.rows
    // Clear the cache first, because even a failed read overwrites the shared buffer.
    cachedBlock = undefined
    cachedBlock = { table: this, offset: block.offset, rows: this.#readVerifiedBlock(block, sharedBuffers) }
    return cachedBlock.rows
  }

  /**
   * Reads a block and verifies its checksum. A corrupt block or filter would hide a row, and an older table
   * would then return a stale version.
   */
  #readVerifiedBlock(block: BlockHandle, into?: typeof sharedBuffers): Buffer {
    const storedBlock = this.#readBytes(block.offset, block.size + trailerSize, into?.stored)
    const crc = crc32(storedBlock)
    if (crc !== this.#verifiedCrcs[block.offset >>> 11]) checkStoredBlock(storedBlock, block)
    this.#verifiedCrcs[block.offset >>> 11] = crc
    return decompressBlock(storedBlock, { offset: 0, size: block.size }, into?.content)
  }

  #readBytes(position: number, size: number, into?: Buffer): Buffer {
    if (position + size > this.#fileBytes) throw new LevelFormatError('a block reaches past its end')
    const bytes =
      into !== undefined && size <= into.length ? into.subarray(0, size) : Buffer.allocUnsafeSlow(size)
    if (readSync(openFiles.get(this) ?? this.#openFile(), bytes, 0, size, position) < size)
      throw new LevelFormatError('a table is truncated')
    return bytes
  }

  #openFile(): number {
    if (openFiles.size === openFileLimits.files) closeTables()
    cancelCloseTimer ??= realClock.after(openFileLimits.ms, closeTables)
    const file = openSync(this.#path, 'r')
    openFiles.set(this, file)
    return file
  }
}

/** The hash that LevelDB's filters use (`util/hash.cc`). */
export function hashOfKey(key: Uint8Array): number {
  const factor = 0xc6a4a793
  let hash = 0xbc9f1d34 ^ Math.imul(key.length, factor)
  for (let at = 0; at < key.length; at += 4) {
    let word = 0
    for (let byte = Math.min(at + 4, key.length) - 1; byte >= at; byte--)
      word = (word << 8) | (key[byte] ?? 0)
    hash = Math.imul(hash + word, factor)
    hash ^= hash >>> (at + 4 <= key.length ? 16 : 24)
  }
  return hash
}

/** Returns the position of the n-th bit that a key sets in a Bloom filter of `bytes` bytes. */
export function bloomBit(hash: number, n: number, bytes: number): number {
  return ((hash + Math.imul(n, (hash >>> 17) | (hash << 15))) >>> 0) % ((8 * bytes) >>> 0)
}

/** Whether the Bloom filter in `bytes`, from `from` to `to`, may contain the key with this hash. */
export function bloomMayContain(
  bytes: Uint8Array,
  from: number,
  to: number,
  probes: number,
  hash: number,
): boolean {
  for (let n = 0; n < probes; n++) {
    const bit = bloomBit(hash, n, to - from)
    if (((bytes[from + (bit >>> 3)] ?? 0) & (1 << (bit & 7))) === 0) return false
  }
  return true
}
