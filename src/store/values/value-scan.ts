// Scans all rows of a checkpoint, including the large rows in its value files.
//
// In the order of the keys, each large row would cost one scattered read. So the scan first collects the
// pointers, and then reads each value file from front to back.
//
// It keeps no keys meanwhile, because a key may be larger than its value. It takes them from the value file,
// where a row follows its record's key. A sum of hashes proves that these are the keys of the pointers.

import { emptySum, RowSum } from '../engine/digest.ts'
import type { Checkpoint } from '../engine/level.ts'
import type { RowCallback } from '../leveldb/level-scan.ts'
import { historyValueKey, isHistoryValue, keyCoveredByChecksum } from '../rows/history-keys.ts'
import { corruptStateError, revisionOf } from '../rows/record.ts'
import { hashRow, type RowHash } from '../rows/row-hash.ts'
import { isRecord } from '../rows/row-keys.ts'
import type { ValueFiles } from './value-files.ts'
import { decodePointer, isPointer, type ValueLocation } from './value-pointer.ts'

type Scan = NonNullable<Checkpoint['scan']>

/** A record's key lies from `start` to `position` in a value file, and its row from there to `end`. */
type Extent = {
  readonly start: number
  readonly position: number
  readonly end: number
  readonly isHistory: boolean
}

/** Neighbouring rows share a read of up to this size. */
const maxReadBytes = 512 * 1024

/** A read includes up to this much garbage between two rows, because that is cheaper than another read. */
const maxGapBytes = 32 * 1024

/** These take 96 MB. A state with more large rows needs one pass over its value files for each such number. */
const defaultMaxPointers = 8_000_000

/**
 * Wraps a scan of LevelDB's replicated rows so that it delivers each large row instead of its pointer. Large
 * rows come late, and their keys are proven only when the scan ends. A `StateCorruptError` may concern bytes
 * that no key needs, so the caller must confirm it through LevelDB. Only tests pass `maxPointers`.
 */
export function scanWithValues(
  scan: Scan,
  openValueFiles: () => Promise<ValueFiles>,
  maxPointers = defaultMaxPointers,
): Scan {
  return async function* (from, onRow) {
    const pointersByFile = new Map<number, FilePointers>()
    let pointerCount = 0
    const rows = scan(from, (key, value) => {
      if (!isPointer(value)) return onRow(key, value)
      const location = decodePointer(key, value)
      const pointers = pointersByFile.get(location.file) ?? new FilePointers(location.file)
      pointersByFile.set(location.file, pointers)
      pointers.add(key, location)
      pointerCount += 1
    })
    async function* deliverLargeRows(): AsyncGenerator<void, void> {
      const files = await openValueFiles()
      try {
        for (const [, pointers] of [...pointersByFile].sort(([a], [b]) => a - b))
          yield* pointers.deliverRows(files, onRow)
      } finally {
        await files.close()
      }
      pointersByFile.clear()
      pointerCount = 0
    }
    for await (const _ of rows) {
      yield
      if (pointerCount >= maxPointers) yield* deliverLargeRows()
    }
    if (pointerCount > 0) yield* deliverLargeRows()
  }
}

/** A pointer is kept as three numbers: position, size, and twice the key's size plus 1 for a past value. */
const wordsPerPointer = 3

/** The pointers into one value file. */
class FilePointers {
  readonly #file: number
  #words = new Uint32Array(16 * wordsPerPointer)
  #count = 0
  /** The hashes of the added keys with their positions, minus those of the delivered keys. */
  readonly #undelivered = new RowSum()

  constructor(file: number) {
    this.#file = file
  }

  add(key: Uint8Array, { position, size }: ValueLocation): void {
    const at = this.#count * wordsPerPointer
    if (at === this.#words.length) {
      const words = new Uint32Array(Math.ceil(1.25 * this.#count) * wordsPerPointer)
      words.set(this.#words)
      this.#words = words
    }
    this.#words.set([position, size, 2 * keyCoveredByChecksum(key).length + Number(isHistoryValue(key))], at)
    this.#count += 1
    this.#undelivered.add(hashKeyAt(key, position))
  }

  /** Yields after each read. */
  async *deliverRows(files: ValueFiles, onRow: RowCallback): AsyncGenerator<void, void> {
    for (const { from, to, extents } of groupIntoReads(this.#sortedExtents())) {
      if (from < 0) throw this.#wrongKeyError()
      const bytes = await files.read({ file: this.#file, position: from, size: to - from })
      for (const { start, position, end, isHistory } of extents) {
        const recordKey = bytes.subarray(start - from, position - from)
        // The caller would take a key of an unknown table for the work of a later version.
        if (!isRecord(recordKey)) throw this.#wrongKeyError()
        const row = bytes.subarray(position - from, end - from)
        const key = isHistory ? historyValueKey(recordKey, revisionOf(row)) : recordKey
        this.#undelivered.remove(hashKeyAt(key, position))
        onRow(key, row)
      }
      yield
    }
    if (this.#undelivered.hex !== emptySum) throw this.#wrongKeyError()
  }

  *#sortedExtents(): Generator<Extent, void> {
    const word = (at: number): number => this.#words[at] ?? 0
    const offsets = new Uint32Array(this.#count).map((_, n) => n * wordsPerPointer)
    for (const at of offsets.sort((a, b) => word(a) - word(b))) {
      const position = word(at)
      const start = position - (word(at + 2) >>> 1)
      yield { start, position, end: position + word(at + 1), isHistory: word(at + 2) % 2 === 1 }
    }
  }

  #wrongKeyError(): Error {
    return corruptStateError(`value file ${this.#file} has other keys than its pointers`)
  }
}

type Read = { readonly from: number; to: number; readonly extents: Extent[] }

function* groupIntoReads(sortedExtents: Iterable<Extent>): Generator<Read, void> {
  let read: Read | undefined
  for (const extent of sortedExtents) {
    const { start, end } = extent
    if (read && start >= read.to && start - read.to <= maxGapBytes && end - read.from <= maxReadBytes) {
      read.to = end
      read.extents.push(extent)
      continue
    }
    if (read !== undefined) yield read
    read = { from: start, to: end, extents: [extent] }
  }
  if (read !== undefined) yield read
}

const positionBytes = Buffer.alloc(6)

function hashKeyAt(key: Uint8Array, position: number): RowHash {
  positionBytes.writeUIntBE(position, 0, positionBytes.length)
  return hashRow(key, positionBytes)
}
