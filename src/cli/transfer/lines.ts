// Splits bytes into lines, each with the position where it ends, so that work on a file can continue there.

import { maxLineBytes } from '../../store/model/bounds.ts'

const newline = 10

export type Line = {
  /** Without its newline. */
  readonly bytes: Buffer
  /** The position after this line and its newline, in bytes from the beginning of the file. */
  readonly end: number
  /** Counted from 1. */
  readonly number: number
  /** False for a last line without a newline. */
  readonly whole: boolean
}

/** Rejects when a line is too long. */
export async function* linesOf(chunks: AsyncIterable<Uint8Array>): AsyncGenerator<Line> {
  let parts: Uint8Array[] = []
  let waiting = 0
  let end = 0
  let number = 0
  for await (const chunk of chunks) {
    let at = 0
    for (let next = chunk.indexOf(newline); next !== -1; next = chunk.indexOf(newline, at)) {
      parts.push(chunk.subarray(at, next))
      at = next + 1
      const bytes = Buffer.concat(parts)
      end += bytes.length + 1
      number += 1
      parts = []
      waiting = 0
      yield { bytes, end, number, whole: true }
    }
    parts.push(chunk.subarray(at))
    waiting += chunk.length - at
    if (waiting > maxLineBytes) throw new Error(`Line ${number + 1} has more than ${maxLineBytes} bytes.`)
  }
  if (waiting === 0) return
  yield { bytes: Buffer.concat(parts), end: end + waiting, number: number + 1, whole: false }
}
