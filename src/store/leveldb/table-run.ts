// Reads the rows of a sorted run: a list of non-overlapping LevelDB tables in key order.

import { join } from 'node:path'
import type { Disk, DiskFile } from '../disk/disk.ts'
import { BlockCursor, type BlockHandle } from './block-cursor.ts'
import { LevelFormatError } from './level-bytes.ts'
import { compareKeys, compareToUserKey, type LiveTable, tableFile } from './level-records.ts'
import { blockEndOffset, dataBlocksInIndex, decompressBlock, footerSize, readFooter } from './level-table.ts'
import { readAhead } from './read-ahead.ts'

/** The approximate size of one read from a table file. */
const bytesPerRead = 256 * 1024

/**
 * A cursor over the rows of a list of tables. `advance` steps to the next row in memory. When it returns
 * false, `loadMoreRows` reads more from the disk.
 */
export class SortedRunCursor extends BlockCursor {
  readonly #startKey: Uint8Array
  readonly #blockGroups: AsyncGenerator<Iterator<Buffer>, void>
  #blocks: Iterator<Buffer> = [].values()

  constructor(disk: Disk, directory: string, tables: readonly LiveTable[], from: Uint8Array) {
    super()
    this.#startKey = from
    this.#blockGroups = readAhead(blockGroups(disk, directory, tables, from))
  }

  /**
   * Steps to the next row. Returns false if the blocks in memory are exhausted, so that the caller must call
   * `loadMoreRows`.
   */
  advance(): boolean {
    while (!this.stepToNextEntry()) {
      const block = this.#blocks.next()
      if (block.done === true) return false
      this.startBlock(block.value)
    }
    return true
  }

  /** Steps to the first row. Returns false if there is none. */
  async seekToStart(): Promise<boolean> {
    let hasRow = await this.loadMoreRows()
    while (hasRow && compareKeys(this.key, this.keySize, this.#startKey) < 0) {
      hasRow = this.advance() || (await this.loadMoreRows())
    }
    return hasRow
  }

  /**
   * Compares the current rows of two cursors. The result is negative if this cursor has the smaller key, and
   * 0 if it has the newer version of the same key. Otherwise it is positive.
   */
  compare(other: SortedRunCursor): number {
    const { key, keySize } = this
    const order = compareKeys(key, keySize, other.key, other.keySize)
    if (order !== 0) return order
    return key.readBigUInt64LE(keySize) >= other.key.readBigUInt64LE(keySize) ? 0 : 1
  }

  /** Reads more rows and steps to the next one. Returns false at the end. */
  async loadMoreRows(): Promise<boolean> {
    for (;;) {
      const nextGroup = await this.#blockGroups.next()
      if (nextGroup.done === true) return false
      this.#blocks = nextGroup.value
      if (this.advance()) return true
    }
  }

  async close(): Promise<void> {
    await this.#blockGroups.return()
  }
}

/**
 * Reads the tables sequentially in groups of blocks, and skips the blocks whose keys are all before `from`.
 * Two buffers alternate, so a group stays valid while the next group is read, but no longer.
 */
async function* blockGroups(
  disk: Disk,
  directory: string,
  tables: readonly LiveTable[],
  from: Uint8Array,
): AsyncGenerator<Iterator<Buffer>, void> {
  const alternatingBuffers = [Buffer.alloc(0), Buffer.alloc(0)]
  for (const table of tables) {
    if (compareToUserKey(table.largestKey, from) < 0) continue
    const file = await disk.open(join(directory, tableFile(table)), { access: 'read' })
    try {
      const allBlocks = await blocksOf(file, table, from)
      for (const blocks of Map.groupBy(allBlocks, ({ offset }) =>
        Math.floor(offset / bytesPerRead),
      ).values()) {
        const start = blocks[0]?.offset ?? 0
        const size = Math.max(...blocks.map(blockEndOffset)) - start
        let readBuffer = alternatingBuffers.shift()
        if (readBuffer === undefined || readBuffer.length < size) readBuffer = Buffer.allocUnsafeSlow(size)
        alternatingBuffers.push(readBuffer)
        const bytes = await readPart(file, start, readBuffer.subarray(0, size))
        yield contentsOf(bytes, start, blocks)
      }
    } finally {
      await file.close()
    }
  }
}

/**
 * Decompresses one block at a time. `bytes` is the part of the table file that begins at the offset `start`.
 */
function* contentsOf(bytes: Buffer, start: number, blocks: readonly BlockHandle[]): Generator<Buffer, void> {
  for (const { offset, size } of blocks) {
    if ((bytes[offset - start + size] ?? 0) > 1)
      throw new LevelFormatError('a block is compressed in an unknown way')
    yield decompressBlock(bytes, { offset: offset - start, size })
  }
}

/** Returns the locations of the data blocks that may contain rows from the key `from` on. */
async function blocksOf(file: DiskFile, { bytes }: LiveTable, from: Uint8Array): Promise<BlockHandle[]> {
  if (bytes < footerSize) throw new LevelFormatError('a table is too short')
  const { index } = readFooter(await readPart(file, bytes - footerSize, Buffer.alloc(footerSize)))
  if (blockEndOffset(index) !== bytes - footerSize)
    throw new LevelFormatError('the index of a table does not end at its footer')
  const content = await readPart(file, index.offset, Buffer.alloc(index.size + 1))
  const blocks = dataBlocksInIndex(decompressBlock(content, { offset: 0, size: index.size }))
  if (blocks.some(({ location }) => blockEndOffset(location) > index.offset))
    throw new LevelFormatError('a block reaches past its end')
  return blocks
    .filter(({ upperBound }) => compareToUserKey(upperBound, from) >= 0)
    .map(({ location }) => location)
}

async function readPart(file: DiskFile, position: number, into: Buffer): Promise<Buffer> {
  if ((await file.read(position, into)) < into.length) throw new LevelFormatError('a table is truncated')
  return into
}
