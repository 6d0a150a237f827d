// The row keys of a range, packed into a few buffers. With a buffer for each, 100,000 keys take 13.6 instead of 3.3 MB, and every garbage
// collection during the command visits them all.

import { keySizeOfRecord } from '../rows/rows.ts'

/** Small, because the event of one key keeps its whole piece in memory. */
const pieceBytes = 8192

type Piece = { readonly bytes: Buffer; readonly ends: number[] }

export class KeyList {
  length = 0
  /** The size of the users' keys, in bytes. */
  keyBytes = 0
  readonly #pieces: Piece[] = []

  push(rowName: string): void {
    let piece = this.#pieces.at(-1)
    let at = piece?.ends.at(-1) ?? 0
    if (piece === undefined || at + rowName.length > piece.bytes.length) {
      piece = { bytes: Buffer.allocUnsafeSlow(Math.max(pieceBytes, rowName.length)), ends: [] }
      this.#pieces.push(piece)
      at = 0
    }
    piece.ends.push(at + piece.bytes.write(rowName, at, 'latin1'))
    this.length += 1
    this.keyBytes += keySizeOfRecord(rowName)
  }

  *[Symbol.iterator](): Generator<Buffer, void> {
    for (const { bytes, ends } of this.#pieces) {
      let start = 0
      for (const end of ends) {
        yield bytes.subarray(start, end)
        start = end
      }
    }
  }
}
