// Checks every byte of a LevelDB table. LevelDB writes a CRC for each block, but does not check it when it
// reads.
//
// Data blocks, filter, metaindex, index and footer follow each other without a gap. So the positions in the
// footer, the index and the metaindex confirm each other, and no byte of the file is left unchecked.

import { type BlockHandle, blockEntries } from './block-cursor.ts'
import { maskedCrc32c } from './crc32c.ts'
import { decompressSnappy, LevelFormatError, levelReader } from './level-bytes.ts'
import type { LiveTable } from './level-records.ts'

/** The size of a table's footer: two block handles, padded to 40 bytes, and a magic number. */
export const footerSize = 48
const footerHandlesSize = 40
const magic = Buffer.from('57fb808b247547db', 'hex')
/** The size of the trailer after each block: compression type u8, masked CRC u32. */
export const trailerSize = 5
const filterName = 'filter.leveldb.BuiltinBloomFilter2'

/**
 * A data block as the table's index lists it. `upperBound` is a LevelDB internal key, and no key in the block
 * is above it.
 */
export type IndexedBlock = { readonly location: BlockHandle; readonly upperBound: Buffer }

/** Throws `LevelFormatError` unless `file` is intact and matches the MANIFEST's description in `table`. */
export function checkTable(file: Buffer, table: LiveTable): void {
  if (file.length !== table.bytes)
    throw new LevelFormatError(`it has ${file.length} bytes, not ${table.bytes}`)
  const dataBlocks = checkIndexAndFilter(file).map(({ location }) => location)
  for (const location of dataBlocks) checkBlock(file, location)
  checkKeyRange(file, dataBlocks, table)
}

/** Checks the footer, index and filter, which LevelDB uses to look up a row. Returns the data blocks. */
export function checkIndexAndFilter(file: Buffer): readonly IndexedBlock[] {
  const bytes = file.length
  if (bytes < footerSize) throw new LevelFormatError('it is too short')
  const { metaindex, index } = readFooter(file.subarray(bytes - footerSize))
  checkContiguous(index, metaindex)
  if (blockEndOffset(index) !== bytes - footerSize)
    throw new LevelFormatError('its index does not end at its footer')
  const filters = [
    ...blockEntries(blockAt(file, metaindex), (key, { valueAsBlockHandle: handle }) => ({
      key,
      filter: handle,
    })),
  ]
  const dataBlocks = dataBlocksInIndex(blockAt(file, index))
  let previousBlock = dataBlocks.at(-1)?.location
  if (filters.length > 1 || (filters[0] !== undefined && filters[0].key.toString() !== filterName)) {
    throw new LevelFormatError('it has a filter that is not known')
  }
  for (const { filter } of filters) {
    checkContiguous(filter, previousBlock)
    checkBlock(file, filter)
    previousBlock = filter
  }
  checkContiguous(metaindex, previousBlock)
  return dataBlocks
}

/**
 * Returns the data blocks that an index block lists. Throws `LevelFormatError` unless they are contiguous
 * from the start of the file.
 */
export function dataBlocksInIndex(index: Buffer): IndexedBlock[] {
  const blocks = [
    ...blockEntries(index, (upperBound, { valueAsBlockHandle: handle }) => ({
      location: handle,
      upperBound,
    })),
  ]
  for (const [at, { location }] of blocks.entries()) checkContiguous(location, blocks[at - 1]?.location)
  return blocks
}

/**
 * Parses a table's footer, which locates the metaindex and the index. Throws `LevelFormatError` if it is
 * malformed.
 */
export function readFooter(footer: Buffer): { readonly metaindex: BlockHandle; readonly index: BlockHandle } {
  const footerReader = levelReader(footer)
  const metaindex = { offset: footerReader.varint(), size: footerReader.varint() }
  const index = { offset: footerReader.varint(), size: footerReader.varint() }
  const isPadded = !footer
    .subarray(footerSize - footerReader.remainingBytes, footerHandlesSize)
    .some((byte) => byte !== 0)
  if (!isPadded || !footer.subarray(footerHandlesSize).equals(magic)) {
    throw new LevelFormatError('its footer is invalid')
  }
  return { metaindex, index }
}

/**
 * Compares the table file's first and last key with the MANIFEST. That detects a file that passes all
 * checksums, but is not the table that the MANIFEST lists under its name.
 */
function checkKeyRange(
  file: Buffer,
  dataBlocks: readonly BlockHandle[],
  { smallestKey, largestKey }: LiveTable,
): void {
  const firstBlock = dataBlocks[0]
  const lastBlock = dataBlocks.at(-1)
  if (firstBlock === undefined || lastBlock === undefined) throw new LevelFormatError('it has no rows')
  const [firstKey] = blockEntries(blockAt(file, firstBlock), (key) => key)
  const lastKey = [...blockEntries(blockAt(file, lastBlock), (key) => key)].at(-1)
  if (firstKey?.equals(smallestKey) !== true || lastKey?.equals(largestKey) !== true) {
    throw new LevelFormatError('its first or last key differs from the MANIFEST')
  }
}

/** The position after a block and its trailer. */
export function blockEndOffset({ offset, size }: BlockHandle): number {
  return offset + size + trailerSize
}

function checkContiguous(location: BlockHandle, previousBlock: BlockHandle | undefined): void {
  if (location.offset !== (previousBlock === undefined ? 0 : blockEndOffset(previousBlock)))
    throw new LevelFormatError('a block does not follow the one before it')
}

/** Throws `LevelFormatError` unless the block passes its checksum. */
export function checkBlock(file: Buffer, block: BlockHandle): void {
  if (blockEndOffset(block) > file.length - footerSize)
    throw new LevelFormatError('a block reaches past its end')
  checkStoredBlock(file.subarray(block.offset), block)
}

/** Like `checkBlock`, for a buffer that begins with the block and its trailer. */
export function checkStoredBlock(storedBlock: Buffer, { offset, size }: BlockHandle): void {
  if (maskedCrc32c(storedBlock, 0, size + 1) !== storedBlock.readUInt32LE(size + 1)) {
    throw new LevelFormatError(`the block at ${offset} fails its checksum`)
  }
  if ((storedBlock[size] ?? 0) > 1)
    throw new LevelFormatError(`the block at ${offset} is compressed in an unknown way`)
}

/** Verifies a block's checksum, and returns its decompressed content. */
function blockAt(file: Buffer, location: BlockHandle): Buffer {
  checkBlock(file, location)
  return decompressBlock(file, location)
}

/**
 * Returns a block's decompressed content without verifying its checksum. Decompresses into `reusableBuffer`
 * if that buffer is large enough.
 */
export function decompressBlock(
  file: Buffer,
  { offset, size }: BlockHandle,
  reusableBuffer?: Buffer,
): Buffer {
  const bytes = file.subarray(offset, offset + size)
  return file[offset + size] === 1 ? decompressSnappy(bytes, reusableBuffer) : bytes
}
