// Reads the surviving rows of a corrupt LevelDB table, block by block.

import { type BlockCursor, type BlockHandle, blockEntries } from './block-cursor.ts'
import { findChecksum } from './crc32c.ts'
import { catchFormatError } from './level-bytes.ts'
import { userKey } from './level-records.ts'
import { checkBlock, checkIndexAndFilter, decompressBlock, trailerSize } from './level-table.ts'

/**
 * One version of a row. `name` is the key as a latin1 string, which sorts like the bytes. A deletion has no
 * value. A higher `sequence` is newer.
 */
export type RowVersion = {
  readonly name: string
  readonly sequence: number
  readonly value: Buffer | undefined
}

/**
 * A corrupt part of a file. Rows with names from `from` to `to` may be lost. An undefined bound is unknown.
 */
export type CorruptRange = {
  readonly why: string
  readonly from?: string | undefined
  readonly to?: string | undefined
  /** Whether the index or the filter is corrupt, so that LevelDB may have missed rows that exist. */
  readonly affectsLookups?: boolean
}

/**
 * Yields the row versions in a table, sorted by name and then newest first. Versions from a corrupt block may
 * be wrong, so the caller must verify each row.
 */
export function* salvageTable(
  file: Buffer,
  onCorruption: (range: CorruptRange) => void,
): Generator<RowVersion, void> {
  let blocks: ReturnType<typeof checkIndexAndFilter> = []
  const indexOrFilterError = catchFormatError(() => {
    blocks = checkIndexAndFilter(file)
  })
  let firstRowName: string | undefined
  for (const { location, upperBound } of blocks) {
    const lastRowName = userKey(upperBound).toString('latin1')
    const corruptionReason = catchFormatError(() => checkBlock(file, location))
    const versions = versionsIn(file, location)
    if (corruptionReason === undefined) yield* versions
    else {
      onCorruption({ why: corruptionReason, from: firstRowName, to: lastRowName })
      yield* versions
        .filter(({ name }) => name >= (firstRowName ?? '') && name <= lastRowName)
        .sort(compareByKeyThenNewest)
    }
    firstRowName = lastRowName
  }
  if (indexOrFilterError === undefined) return
  let lastVersion: RowVersion | undefined
  for (const location of blocksWithoutIndex(file)) {
    const versions = versionsIn(file, location)
    // Stop at the first block that has no rows, or whose keys are out of order. That block is the table's
    // Bloom filter, which follows the last data block.
    if (
      versions[0] === undefined ||
      (lastVersion !== undefined && compareByKeyThenNewest(lastVersion, versions[0]) >= 0)
    )
      break
    yield* versions
    lastVersion = versions.at(-1)
  }
  onCorruption({ why: indexOrFilterError, from: lastVersion?.name, affectsLookups: true })
}

export function compareByKeyThenNewest(one: RowVersion, other: RowVersion): number {
  if (one.name === other.name) return other.sequence - one.sequence
  return one.name < other.name ? -1 : 1
}

/** Returns the row versions in a block, up to the first entry that cannot be decoded. */
function versionsIn(file: Buffer, location: BlockHandle): readonly RowVersion[] {
  const versions: RowVersion[] = []
  catchFormatError(() => {
    for (const version of blockEntries(decompressBlock(file, location), versionOf)) versions.push(version)
  })
  return versions
}

function versionOf(key: Buffer, { keySize, isDeletion, value }: BlockCursor): RowVersion {
  const sequence = key.readUIntLE(keySize + 1, 6)
  return { name: key.toString('latin1', 0, keySize), sequence, value: isDeletion ? undefined : value }
}

/** Finds the blocks of a table whose index is lost, by searching for the checksum that ends each block. */
function* blocksWithoutIndex(file: Buffer): Generator<BlockHandle, void> {
  let offset = 0
  for (let end = findChecksum(file, offset); end !== undefined; end = findChecksum(file, offset)) {
    const size = end - offset - 1
    yield { offset, size }
    offset += size + trailerSize
  }
}
