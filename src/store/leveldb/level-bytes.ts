// Reads the numbers, strings and blocks in LevelDB's files, and checks every length.

import { ByteReader } from '../../runtime/byte-reader.ts'

/** The file has bytes that LevelDB does not write. */
export class LevelFormatError extends Error {
  override readonly name = 'LevelFormatError'
}

/** A reader that throws `LevelFormatError`. */
export function levelReader(bytes: Buffer): ByteReader {
  return new ByteReader(bytes, (fault) => new LevelFormatError(fault))
}

export type BlockEntry = { readonly key: Buffer; readonly value: Buffer }

/** The entries of an uncompressed block, in order. Each key leaves out the beginning that it shares with the previous key. */
export function* blockEntries(block: Buffer): Generator<BlockEntry, void> {
  if (block.length < 4) throw new LevelFormatError('a block is too short')
  const end = block.length - 4 - 4 * block.readUInt32LE(block.length - 4)
  if (end < 0) throw new LevelFormatError('a block is too short')
  const reader = levelReader(block.subarray(0, end))
  let key = Buffer.alloc(0)
  while (reader.left > 0) {
    const shared = reader.varint()
    const added = reader.varint()
    const size = reader.varint()
    if (shared > key.length) throw new LevelFormatError('a key has an invalid shared prefix')
    key = Buffer.concat([key.subarray(0, shared), reader.take(added)])
    yield { key, value: reader.take(size) }
  }
}

/** Decompresses Snappy (its `format_description.txt`). */
export function unsnap(bytes: Buffer): Buffer {
  const reader = levelReader(bytes)
  const size = reader.varint()
  // No element turns three bytes into more than 64.
  if (size > bytes.length * 32) throw new LevelFormatError('a block declares an impossible size')
  const out = Buffer.alloc(size)
  let filled = 0
  const room = (length: number): void => {
    if (length > size - filled) throw new LevelFormatError('a block is larger than it says')
  }
  while (reader.left > 0) {
    const tag = reader.byte()
    const kind = tag & 3
    if (kind === 0) {
      const short = tag >> 2
      const length = 1 + (short < 60 ? short : little(reader, short - 59))
      room(length)
      out.set(reader.take(length), filled)
      filled += length
      continue
    }
    const length = kind === 1 ? 4 + ((tag >> 2) & 7) : 1 + (tag >> 2)
    const offset = kind === 1 ? ((tag >> 5) << 8) + reader.byte() : little(reader, kind === 2 ? 2 : 4)
    room(length)
    if (offset === 0 || offset > filled) throw new LevelFormatError('a block has an invalid back reference')
    // Copy byte by byte, because the source may overlap what is being written.
    for (const end = filled + length; filled < end; filled++) out[filled] = out[filled - offset] ?? 0
  }
  if (filled !== size) throw new LevelFormatError('a block is smaller than it says')
  return out
}

function little(reader: ByteReader, bytes: number): number {
  return reader.take(bytes).readUIntLE(0, bytes)
}
