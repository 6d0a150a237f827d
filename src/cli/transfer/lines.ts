// Splits a stream into lines, each with the offset at which it ends, so that an interrupted export can
// continue there.

import { maxExportLineBytes } from '../../store/model/bounds.ts'

const newlineByte = 10

export type Line = {
  /** The line's content, without its newline. */
  readonly bytes: Buffer
  /** The position after this line and its newline, in bytes from the beginning of the file. */
  readonly endOffset: number
  /** The line number, counted from 1. */
  readonly lineNumber: number
  /** Whether the line ends with a newline. Only the last line can lack one. */
  readonly isTerminated: boolean
}

/** Yields the lines of a stream. Rejects if a line exceeds `maxExportLineBytes`. */
export async function* linesOf(chunks: AsyncIterable<Uint8Array>): AsyncGenerator<Line> {
  let lineChunks: Uint8Array[] = []
  let unfinishedLineBytes = 0
  let endOffset = 0
  let lineNumber = 0
  for await (const chunk of chunks) {
    let lineStart = 0
    for (
      let newlineIndex = chunk.indexOf(newlineByte);
      newlineIndex !== -1;
      newlineIndex = chunk.indexOf(newlineByte, lineStart)
    ) {
      lineChunks.push(chunk.subarray(lineStart, newlineIndex))
      lineStart = newlineIndex + 1
      const bytes = Buffer.concat(lineChunks)
      endOffset += bytes.length + 1
      lineNumber += 1
      lineChunks = []
      unfinishedLineBytes = 0
      yield { bytes, endOffset, lineNumber, isTerminated: true }
    }
    lineChunks.push(chunk.subarray(lineStart))
    unfinishedLineBytes += chunk.length - lineStart
    if (unfinishedLineBytes > maxExportLineBytes)
      throw new Error(`Line ${lineNumber + 1} has more than ${maxExportLineBytes} bytes.`)
  }
  if (unfinishedLineBytes === 0) return
  yield {
    bytes: Buffer.concat(lineChunks),
    endOffset: endOffset + unfinishedLineBytes,
    lineNumber: lineNumber + 1,
    isTerminated: false,
  }
}
