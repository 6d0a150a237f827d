// The CRC of LevelDB's files: CRC-32 with Castagnoli's polynomial, which `node:zlib` does not have.
//
// It takes sixteen bytes at a time with sixteen tables ("slicing by 16"). That is about 1 GB/s, faster than a disk.

const slices = 16

/** Table `n` has, for each byte, its part of the sum after `n` further bytes of zeros. */
const tables = new Int32Array(slices * 256)
for (let byte = 0; byte < 256; byte++) {
  let sum = byte
  for (let bit = 0; bit < 8; bit++) sum = sum & 1 ? (sum >>> 1) ^ 0x82f63b78 : sum >>> 1
  tables[byte] = sum
}
for (let at = 256; at < tables.length; at++) {
  const before = tables[at - 256] ?? 0
  tables[at] = (before >>> 8) ^ (tables[before & 255] ?? 0)
}

/** The part of the sum of a byte that has so many bytes after it. */
const behind = (bytes: number, byte: number): number => tables[bytes * 256 + (byte & 255)] ?? 0

/** The CRC of the bytes from `from` to `to`, without `to`, as an unsigned number. */
export function crc32c(bytes: Uint8Array, from = 0, to: number = bytes.length): number {
  const view = new DataView(bytes.buffer, bytes.byteOffset, bytes.length)
  let sum = -1
  let at = from
  for (; at + slices <= to; at += slices) {
    const a = sum ^ view.getInt32(at, true)
    const b = view.getInt32(at + 4, true)
    const c = view.getInt32(at + 8, true)
    const d = view.getInt32(at + 12, true)
    sum =
      behind(15, a) ^
      behind(14, a >>> 8) ^
      behind(13, a >>> 16) ^
      behind(12, a >>> 24) ^
      behind(11, b) ^
      behind(10, b >>> 8) ^
      behind(9, b >>> 16) ^
      behind(8, b >>> 24) ^
      behind(7, c) ^
      behind(6, c >>> 8) ^
      behind(5, c >>> 16) ^
      behind(4, c >>> 24) ^
      behind(3, d) ^
      behind(2, d >>> 8) ^
      behind(1, d >>> 16) ^
      behind(0, d >>> 24)
  }
  for (; at < to; at++) sum = (sum >>> 8) ^ behind(0, sum ^ view.getUint8(at))
  return ~sum >>> 0
}

/** The CRC as LevelDB writes it. It is rotated and shifted, because a CRC over bytes that contain CRCs would be weak. */
export function maskedCrc32c(bytes: Uint8Array, from: number, to: number): number {
  return masked(crc32c(bytes, from, to))
}

/** The first position after `from` that holds the masked CRC of the bytes in between; undefined if there is none. */
export function findChecksum(bytes: Buffer, from: number): number | undefined {
  let sum = -1
  for (let at = from + 1; at + 4 <= bytes.length; at++) {
    sum = (sum >>> 8) ^ behind(0, sum ^ (bytes[at - 1] ?? 0))
    if (masked(~sum) === bytes.readUInt32LE(at)) return at
  }
  return undefined
}

function masked(sum: number): number {
  return (((sum >>> 15) | (sum << 17)) + 0xa282ead8) >>> 0
}
