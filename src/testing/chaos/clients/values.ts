// Generates self-checking test values of 0 bytes to 1 MiB. Each value begins with a short name that
// identifies its write and its size, such as `rest-1.17:2048`. The rest is padding that is derived from that
// name, so a reader can verify every byte.

import { createHash } from 'node:crypto'
import { crc32 } from 'node:zlib'
import type { Random } from '../../simulator/random.ts'

const KiB = 1024
export const maxValueBytes = 1024 * KiB

/**
 * A test value normally begins with a text that identifies its write. A value below this size is too short
 * for that text.
 */
const minBytesToHoldName = 40

/**
 * Pseudo-random bytes from which each value takes its padding. They do not repeat, so a chunk at a wrong
 * offset is detected, and LevelDB cannot compress them.
 */
const paddingBytes = createHash('shake256', { outputLength: 2 * maxValueBytes }).digest()

/**
 * Picks a random value size. Most values are small. Many are close to 2 KiB, because from that size on a node
 * stores a row in a value file instead of in LevelDB.
 */
export function chooseValueSize(random: Random): number {
  const randomFraction = random.next()
  if (randomFraction < 0.03) return 0
  if (randomFraction < 0.06) return random.below(minBytesToHoldName)
  if (randomFraction < 0.66) return minBytesToHoldName + random.below(60)
  if (randomFraction < 0.81) return minBytesToHoldName + random.below(4 * KiB)
  if (randomFraction < 0.91) return 2 * KiB - 96 + random.below(128)
  if (randomFraction < 0.985) return random.below(128 * KiB)
  return randomFraction < 0.995 ? random.below(maxValueBytes) : maxValueBytes
}

/**
 * Returns the name of a test value: the short text that stands for the value in the recorded history. The
 * name has the id of the write and the value's size, as in `rest-1.17:2048`. If the value is too small to
 * contain the id, the name has only the size, as in `:3`.
 */
export function valueName(id: string, sizeBytes: number): string {
  return `${sizeBytes < minBytesToHoldName ? '' : id}:${sizeBytes}`
}

/**
 * Whether a value's name (see `valueName`) contains the id of its write. The names of small values have only
 * a size.
 */
export function containsWriteId(name: string): boolean {
  return !name.startsWith(':')
}

/**
 * Returns the size of a value in bytes, given its name (see `valueName`). For a counter, the size is the
 * number of digits.
 */
export function valueSizeOf(name: string): number {
  return Number(/:(\d+)$/.exec(name)?.[1] ?? name.length)
}

/** Builds the bytes of a value from its name, such as `rest-1.17:2048`. */
export function encodeValue(name: string): Buffer<ArrayBuffer> {
  const sizeBytes = valueSizeOf(name)
  // A small value has no room for its name, so every byte encodes the value's size. A truncated value then
  // differs from a valid shorter value.
  if (!containsWriteId(name)) return Buffer.alloc(sizeBytes, 0x80 + sizeBytes)
  return Buffer.concat(
    [Buffer.from(`${name}|`), paddingBytes.subarray(crc32(name) % maxValueBytes)],
    sizeBytes,
  )
}

export class WrongValueError extends Error {}

/**
 * Verifies every byte of a value, and returns its name (see `valueName`), or its number if it is a counter.
 * Throws for bytes that neither `encodeValue` nor an increment has produced.
 */
export function decodeValue(value: Uint8Array): string {
  const leadingText = Buffer.from(value.subarray(0, minBytesToHoldName)).toString('latin1')
  const containsName = value.length >= minBytesToHoldName
  if (!containsName && /^\d+$/.test(leadingText)) return leadingText
  const name = containsName ? leadingText.slice(0, leadingText.indexOf('|')) : valueName('', value.length)
  if (valueSizeOf(name) === value.length && encodeValue(name).equals(value)) return name
  throw new WrongValueError(
    `a value that nobody wrote: ${value.length} bytes that begin with ${JSON.stringify(leadingText)}`,
  )
}

/** Like `decodeValue`, for a base64 value from a JSON body. */
export function decodeBase64Value(text: string): string {
  return decodeValue(Buffer.from(text, 'base64'))
}
