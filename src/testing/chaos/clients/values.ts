// Values of 0 bytes to 1 MiB that can be checked byte for byte: a name, and a filling that follows from the name.

import { createHash } from 'node:crypto'
import { crc32 } from 'node:zlib'
import type { Random } from '../../simulator/random.ts'

const KiB = 1024
export const maxValueBytes = 1024 * KiB

/** A smaller value cannot hold a name. */
const minNamedBytes = 40

/** Fillings are slices of this. It does not repeat, so a piece in the wrong place shows, and LevelDB cannot compress it. */
const noise = createHash('shake256', { outputLength: 2 * maxValueBytes }).digest()

/** Most values are small. Many lie around 2 KiB, where value files begin. */
export function chooseSize(random: Random): number {
  const draw = random.next()
  if (draw < 0.03) return 0
  if (draw < 0.06) return random.below(minNamedBytes)
  if (draw < 0.66) return minNamedBytes + random.below(60)
  if (draw < 0.81) return minNamedBytes + random.below(4 * KiB)
  if (draw < 0.91) return 2 * KiB - 96 + random.below(128)
  if (draw < 0.985) return random.below(128 * KiB)
  return draw < 0.995 ? random.below(maxValueBytes) : maxValueBytes
}

/** The name that stands for a value in a history: `rest-1.17:2048`, or `:3` if the value cannot hold the id of its write. */
export function valueName(id: string, bytes: number): string {
  return `${bytes < minNamedBytes ? '' : id}:${bytes}`
}

/** Whether only one write has this value. */
export function isUnique(name: string): boolean {
  return !name.startsWith(':')
}

/** The size of the value with this name, or of a counter's number. */
export function sizeOf(name: string): number {
  return Number(/:(\d+)$/.exec(name)?.[1] ?? name.length)
}

/** The bytes of the value with this name. */
export function sealValue(name: string): Buffer<ArrayBuffer> {
  const bytes = sizeOf(name)
  // Each byte encodes the size, so that a shortened value is not taken for another one.
  if (!isUnique(name)) return Buffer.alloc(bytes, 0x80 + bytes)
  return Buffer.concat([Buffer.from(`${name}|`), noise.subarray(crc32(name) % maxValueBytes)], bytes)
}

export class WrongValueError extends Error {}

/** The name of a value, or the number of a counter. Throws for bytes that neither `sealValue` nor an increment has made. */
export function openValue(value: Uint8Array): string {
  const head = Buffer.from(value.subarray(0, minNamedBytes)).toString('latin1')
  const isNamed = value.length >= minNamedBytes
  if (!isNamed && /^\d+$/.test(head)) return head
  const name = isNamed ? head.slice(0, head.indexOf('|')) : valueName('', value.length)
  if (sizeOf(name) === value.length && sealValue(name).equals(value)) return name
  throw new WrongValueError(
    `a value that nobody wrote: ${value.length} bytes that begin with ${JSON.stringify(head)}`,
  )
}

/** The same for a value in a JSON body. */
export function openBase64(text: string): string {
  return openValue(Buffer.from(text, 'base64'))
}
