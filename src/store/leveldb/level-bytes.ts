// Low-level helpers for parsing LevelDB's files: the format error, a bounds-checked reader, and Snappy
// decompression.

import { ByteReader } from '../../runtime/byte-reader.ts'

/** A file's content does not follow LevelDB's format. */
export class LevelFormatError extends Error {
  override readonly name = 'LevelFormatError'
}

/**
 * Runs a parser of a LevelDB file. Returns the message of its `LevelFormatError`, or undefined if it
 * succeeds.
 */
export function catchFormatError(read: () => void): string | undefined {
  try {
    read()
    return undefined
  } catch (error) {
    if (error instanceof LevelFormatError) return error.message
    throw error
  }
}

/** A reader that throws `LevelFormatError`. */
export function levelReader(bytes: Buffer): ByteReader {
  return new ByteReader(bytes, (fault) => new LevelFormatError(fault))
}

/**
 * Decompresses a Snappy block (see Snappy's `format_description.txt`). Writes the result into
 * `reusableBuffer` if that buffer is large enough.
 */
export function decompressSnappy(bytes: Buffer, reusableBuffer?: Buffer): Buffer {
  const reader = levelReader(bytes)
  const size = reader.varint()
  // Snappy expands three bytes to at most 64, so a larger declared size is corrupt.
  if (size > bytes.length * 32) throw new LevelFormatError('a block declares an impossible size')
  const output =
    reusableBuffer !== undefined && size <= reusableBuffer.length
      ? reusableBuffer.subarray(0, size)
      : Buffer.alloc(size)
  let outputLength = 0
  while (reader.remainingBytes > 0) {
    const tag = reader.byte()
    const elementType = tag & 3
    const tagLengthBits = tag >> 2
    const length =
      elementType === 1
        ? 4 + (tagLengthBits & 7)
        : 1 +
          (elementType === 0 && tagLengthBits >= 60
            ? readLittleEndian(reader, tagLengthBits - 59)
            : tagLengthBits)
    const end = outputLength + length
    if (end > size) throw new LevelFormatError('a block is larger than its declared size')
    if (elementType !== 0) {
      const offset =
        elementType === 1
          ? ((tag >> 5) << 8) + reader.byte()
          : readLittleEndian(reader, elementType === 2 ? 2 : 4)
      if (offset === 0 || offset > outputLength)
        throw new LevelFormatError('a block has an invalid back reference')
      // Copy byte by byte, because the source may overlap what is being written.
      for (let at = outputLength; at < end; at++) output[at] = output[at - offset] ?? 0
    } else if (length > 32) output.set(reader.take(length), outputLength)
    else for (let at = outputLength; at < end; at++) output[at] = reader.byte()
    outputLength = end
  }
  if (outputLength !== size) throw new LevelFormatError('a block is smaller than its declared size')
  return output
}

function readLittleEndian(reader: ByteReader, bytes: number): number {
  let value = 0
  let factor = 1
  for (let at = 0; at < bytes; at++) {
    value += reader.byte() * factor
    factor *= 256
  }
  return value
}
