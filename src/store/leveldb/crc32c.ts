// The CRC of LevelDB's files: CRC-32 with Castagnoli's polynomial, which `node:zlib` does not have.

import castagnoli from 'crc-32/crc32c.js'

/** The CRC of the bytes from `from` to `to`, without `to`, as an unsigned number. */
export function crc32c(bytes: Uint8Array, from = 0, to: number = bytes.length): number {
  return castagnoli.buf(new Uint8Array(bytes.buffer, bytes.byteOffset + from, to - from), 0) >>> 0
}

/** The CRC as LevelDB writes it. It is rotated and shifted, because a CRC over bytes that contain CRCs would be weak. */
export function maskedCrc32c(bytes: Uint8Array, from: number, to: number): number {
  return masked(crc32c(bytes, from, to))
}

/** The first position after `from` that holds the masked CRC of the bytes in between; undefined if there is none. */
export function findChecksum(bytes: Buffer, from: number): number | undefined {
  const next = new Uint8Array(1)
  let sum = 0
  for (let at = from + 1; at + 4 <= bytes.length; at++) {
    next[0] = bytes[at - 1] ?? 0
    sum = castagnoli.buf(next, sum)
    if (masked(sum) === bytes.readUInt32LE(at)) return at
  }
  return undefined
}

function masked(sum: number): number {
  return (((sum >>> 15) | (sum << 17)) + 0xa282ead8) >>> 0
}
