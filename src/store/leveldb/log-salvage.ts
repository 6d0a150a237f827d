// Reads the surviving batches of a corrupt LevelDB log. LevelDB itself drops up to 32 KiB around one flipped
// bit, and then deletes the log.

import { maskedCrc32c } from './crc32c.ts'
import { blockSize, headerSize, recordPartTypes } from './level-records.ts'

/** A write batch from LevelDB's log. `isIntact` says whether all its parts exist and pass their checksums. */
export type LoggedBatch = { readonly bytes: Buffer; readonly isIntact: boolean }

/**
 * Returns the batches of a log up to the last intact batch. The bytes after that batch may be a torn write.
 */
export function salvageBatches(file: Buffer): readonly LoggedBatch[] {
  const batches: LoggedBatch[] = []
  let parts: Buffer[] = []
  let isIntact = true
  const finishBatch = (isComplete: boolean): void => {
    if (parts.length > 0) batches.push({ bytes: Buffer.concat(parts), isIntact: isIntact && isComplete })
    parts = []
    isIntact = true
  }
  for (const { bytes, type } of recordPartsOf(file)) {
    if (type === recordPartTypes.full || type === recordPartTypes.first) finishBatch(false)
    else if (type === undefined || parts.length === 0) isIntact = false
    parts.push(bytes)
    if (type === recordPartTypes.full || type === recordPartTypes.last) finishBatch(true)
  }
  return batches.slice(0, batches.findLastIndex((batch) => batch.isIntact) + 1)
}

/** Yields the record parts of a log. `type` is undefined for a part that fails its checksum. */
function* recordPartsOf(
  file: Buffer,
): Generator<{ readonly bytes: Buffer; readonly type: number | undefined }, void> {
  for (let blockStart = 0; blockStart < file.length; blockStart += blockSize) {
    const block = file.subarray(blockStart, blockStart + blockSize)
    for (let partOffset = 0; partOffset + headerSize <= block.length;) {
      const type = isIntactPartAt(block, partOffset) ? block[partOffset + 6] : undefined
      let partEnd = partOffset + headerSize + block.readUInt16LE(partOffset + 4)
      // The file ends within this part.
      if (partEnd > block.length && partEnd <= blockSize) return
      if (type === undefined && partEnd !== block.length && !isIntactPartAt(block, partEnd)) {
        // The length field itself may be corrupt, so search for the next intact part.
        partEnd = partOffset + headerSize
        while (partEnd < block.length && !isIntactPartAt(block, partEnd)) partEnd++
      }
      yield { bytes: block.subarray(partOffset + headerSize, partEnd), type }
      partOffset = partEnd
    }
  }
}

function isIntactPartAt(block: Buffer, partOffset: number): boolean {
  const type = block[partOffset + 6] ?? 0
  if (type < recordPartTypes.full || type > recordPartTypes.last) return false
  const partEnd = partOffset + headerSize + block.readUInt16LE(partOffset + 4)
  return (
    partEnd <= block.length && maskedCrc32c(block, partOffset + 6, partEnd) === block.readUInt32LE(partOffset)
  )
}
