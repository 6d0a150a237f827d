// Reads the fields of a command where it lies in its entry, for the few shapes that nearly all commands have: arrays of bytes, small
// numbers and short texts. msgpackr needs a view for each command, and makes a new string for each token, store and content type.

import { asciiAt } from '../../runtime/byte-fields.ts'

/** Marks a value that is left to the general decoder. */
const other = Symbol('another shape')

/** No command is nested as deep as this. */
const maxDepth = 8

const noBytes: Buffer = Buffer.alloc(0)
let source = noBytes
let at = 0
let limit = 0

/** Shared, because most commands have no conditions. */
const empty: readonly unknown[] = []

/**
 * Decodes the `count` fields between `start` and `end` exactly as msgpackr does. Bytes in them are views. Returns undefined for damage, and
 * for anything but bytes, ASCII text, numbers from 0 to 2^32, null, true, false and arrays of these.
 */
export function readFields(
  bytes: Buffer,
  start: number,
  end: number,
  count: number,
): readonly unknown[] | undefined {
  source = bytes
  at = start
  limit = end
  const fields = readArray(count, 0)
  // Otherwise the last entry would stay in memory.
  source = noBytes
  return fields !== other && at === end ? fields : undefined
}

function readField(depth: number): unknown {
  if (at >= limit) return other
  const head = source[at++] ?? 0
  if (head < 0x80) return head
  if (head >= 0xa0 && head < 0xc0) return readText(head & 0x1f)
  if (head >= 0x90 && head < 0xa0) return readArray(head & 0x0f, depth)
  switch (head) {
    case 0xc0:
      return null
    case 0xc2:
      return false
    case 0xc3:
      return true
    case 0xc4:
      return readBytes(readNumber(1))
    case 0xc5:
      return readBytes(readNumber(2))
    case 0xc6:
      return readBytes(readNumber(4))
    case 0xcc:
      return readNumber(1)
    case 0xcd:
      return readNumber(2)
    case 0xce:
      return readNumber(4)
    case 0xd9:
      return readText(readNumber(1))
    case 0xdc:
      return readArray(readNumber(2), depth)
    default:
      return other
  }
}

function readNumber(width: 1 | 2 | 4): number {
  let number = 0
  for (let left: number = width; left > 0; left--) number = number * 256 + (source[at++] ?? 0)
  return number
}

function readBytes(length: number): Uint8Array {
  const start = at
  at += length
  return source.subarray(start, at)
}

function readArray(length: number, depth: number): readonly unknown[] | typeof other {
  if (depth === maxDepth || length > limit - at) return other
  if (length === 0) return empty
  const fields: unknown[] = new Array(length)
  for (let n = 0; n < length; n++) {
    const field = readField(depth + 1)
    if (field === other) return other
    fields[n] = field
  }
  return fields
}

function readText(length: number): unknown {
  const start = at
  at += length
  return at <= limit ? (asciiAt(source, start, at) ?? other) : other
}
