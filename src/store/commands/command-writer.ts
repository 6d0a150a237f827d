// Writes the fields of a command as MessagePack, with exactly the same bytes as msgpackr.
//
// The writer computes the size first, so that a command gets exactly the memory that it needs. msgpackr
// writes into a shared buffer that grows fourfold, and each of its results keeps that whole buffer in memory.

/** The fallback encoder for texts, and for fields of a type that this writer does not handle. */
type FallbackEncoder = (field: unknown) => Uint8Array

/** A field of bytes that exists only as its parts, until the writer asks for it. That saves one copy. */
export abstract class DeferredBytes {
  abstract readonly length: number
  /** Writes exactly `length` bytes, and returns the offset after them. */
  abstract writeTo(target: Buffer, at: number): number
}

/** Encodes a command as the MessagePack array of `version`, `typeCode` and the fields. */
export function writeCommand(
  version: number,
  typeCode: number,
  fields: readonly unknown[],
  packFallback: FallbackEncoder,
): Buffer {
  const fieldCount = fields.length + 2
  const size = typeAndLengthSize(fieldCount, 16, false) + 2 + itemsSize(fields, packFallback)
  const target = Buffer.allocUnsafe(size)
  const at = writeArrayHeader(target, 0, fieldCount)
  // Version and type code are below 128, so MessagePack encodes each as a single byte.
  target[at] = version
  target[at + 1] = typeCode
  writeItems(target, at + 2, fields, packFallback)
  return target
}

function itemsSize(items: readonly unknown[], packFallback: FallbackEncoder): number {
  let size = 0
  for (let n = 0; n < items.length; n++) {
    const item = items[n]
    if (typeof item === 'string') size += encodeTextCached(item, packFallback).length
    else if (isUint32(item)) size += typeAndLengthSize(item, 128, true)
    else if (item instanceof Uint8Array) size += typeAndLengthSize(item.length, 0, true) + item.length
    else if (Array.isArray(item))
      size += typeAndLengthSize(item.length, 16, false) + itemsSize(item, packFallback)
    else if (item instanceof DeferredBytes) size += typeAndLengthSize(item.length, 0, true) + item.length
    // An array with a missing element is refused. Validation iterates over the array and would skip that
    // element, but members that decode the bytes would find an invalid element there.
    else if (!(n in items)) throw new RangeError('A list must have no gaps')
    else size += item === null || typeof item === 'boolean' ? 1 : packFallback(item).length
  }
  return size
}

function writeItems(
  target: Buffer,
  start: number,
  items: readonly unknown[],
  packFallback: FallbackEncoder,
): number {
  let at = start
  for (let n = 0; n < items.length; n++) {
    const item = items[n]
    if (typeof item === 'string') at = writeBytes(target, at, encodeTextCached(item, packFallback))
    else if (isUint32(item)) {
      if (item < 128) target[at++] = item
      else at = writeTypeAndLength(target, at, 0xcc, item)
    } else if (item instanceof Uint8Array) {
      at = writeBytes(target, writeTypeAndLength(target, at, 0xc4, item.length), item)
    } else if (Array.isArray(item)) {
      at = writeItems(target, writeArrayHeader(target, at, item.length), item, packFallback)
    } else if (item === null) target[at++] = 0xc0
    else if (typeof item === 'boolean') target[at++] = item ? 0xc3 : 0xc2
    else if (item instanceof DeferredBytes)
      at = item.writeTo(target, writeTypeAndLength(target, at, 0xc4, item.length))
    else at = writeBytes(target, at, packFallback(item))
  }
  return at
}

/**
 * Caches the last encoded text of each length. Consecutive commands usually repeat their token, store,
 * content type and session, and encoding these texts would take most of a command's time.
 */
const recentTexts = new Array<string | undefined>(64).fill(undefined)
const recentEncodings = new Array<Uint8Array>(64).fill(new Uint8Array(0))

function encodeTextCached(text: string, packFallback: FallbackEncoder): Uint8Array {
  const { length } = text
  const cachedBytes = recentEncodings[length]
  if (cachedBytes === undefined) return packFallback(text)
  // The bytes are copied, because a view would keep msgpackr's buffer in memory.
  const bytes = recentTexts[length] === text ? cachedBytes : new Uint8Array(packFallback(text))
  // The text is stored even after a cache hit. The next call probably passes this same string object, and
  // comparing an object with itself is faster than comparing characters.
  recentTexts[length] = text
  recentEncodings[length] = bytes
  return bytes
}

function isUint32(item: unknown): item is number {
  return typeof item === 'number' && item >>> 0 === item
}

/**
 * Returns the size in bytes of a MessagePack type byte followed by a length or number. A value below
 * `limitWithinTypeByte` fits into the type byte itself. `has8BitFormat` is false for arrays, whose length
 * takes at least 16 bits.
 */
function typeAndLengthSize(length: number, limitWithinTypeByte: number, has8BitFormat: boolean): number {
  if (length < limitWithinTypeByte) return 1
  return length < 0x100 && has8BitFormat ? 2 : length < 0x10000 ? 3 : 5
}

/**
 * Writes a MessagePack type byte and a length or number. `typeByte` is the type byte of the 8-bit format. The
 * 16-bit and 32-bit formats use the next two values.
 */
function writeTypeAndLength(target: Buffer, at: number, typeByte: number, length: number): number {
  if (length >= 0x100) return writeTypeAndWideLength(target, at, typeByte + 1, length)
  target[at] = typeByte
  target[at + 1] = length
  return at + 2
}

function writeTypeAndWideLength(target: Buffer, at: number, typeByte: number, length: number): number {
  target[at] = length < 0x10000 ? typeByte : typeByte + 1
  return length < 0x10000 ? target.writeUInt16BE(length, at + 1) : target.writeUInt32BE(length, at + 1)
}

function writeArrayHeader(target: Buffer, at: number, count: number): number {
  if (count >= 16) return writeTypeAndWideLength(target, at, 0xdc, count)
  target[at] = 0x90 | count
  return at + 1
}

function writeBytes(target: Buffer, at: number, bytes: Uint8Array): number {
  target.set(bytes, at)
  return at + bytes.length
}
