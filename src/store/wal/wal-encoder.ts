// Encodes the entries of one append as batches, in a single buffer that later appends reuse.

import assert from 'node:assert/strict'
import type { Entry, HardState } from '../../raft/types.ts'
import type { BatchAddress } from './wal-format.ts'
import {
  batchBytes,
  batchHeaderBytes,
  encodedSize,
  GarbledEntryError,
  hardStateSize,
  readBody,
  sealBatch,
  sectorBytes,
  writeEntry,
  writeHardState,
} from './wal-format.ts'
import type { EntryCheck } from './wal-options.ts'
import type { BatchLocation } from './wal-state.ts'

/**
 * Consecutive entries are packed into one batch with one checksum, up to this many bytes. A read must load
 * whole batches to verify their checksums, so one large batch would make small reads expensive.
 */
const maxBatchBytes = 128 * 1024

/**
 * If a large append has grown the buffer beyond this size, the next append starts with a new, small buffer.
 */
const maxReusedBufferBytes = 2 * 1024 * 1024

const smallBufferBytes = 64 * 1024

type DraftBatch = { readonly start: number; bodyBytes: number; firstIndex: number; entryCount: number }

/** Encodes one append at a time: call `encode`, and then `seal` once the position in the segment is known. */
export class BatchEncoder {
  #buffer = Buffer.allocUnsafeSlow(smallBufferBytes)
  #end = 0
  #draftBatches: DraftBatch[] = []
  readonly #isEntryIntact: EntryCheck | undefined

  constructor(isEntryIntact: EntryCheck | undefined) {
    this.#isEntryIntact = isEntryIntact
  }

  /**
   * Writes the bodies of the batches into the buffer, and returns their total size in bytes, padded to whole
   * sectors. An append without entries has one batch.
   */
  encode(hardState: HardState | undefined, entries: readonly Entry[]): number {
    if (this.#buffer.length > maxReusedBufferBytes) this.#buffer = Buffer.allocUnsafeSlow(smallBufferBytes)
    this.#end = 0
    this.#draftBatches = []
    // Allocate the buffer for all entries at once, because growing it in steps would copy a large append
    // several times. The extra eighth is for headers and padding.
    const entryBytes = entries.reduce((sum, entry) => sum + encodedSize(entry), 0)
    this.#ensureCapacity(entryBytes + Math.ceil(entryBytes / 8))
    let draftBatch = this.#beginBatch()
    if (hardState !== undefined) {
      const size = hardStateSize(hardState)
      const end = writeHardState(this.#ensureCapacity(size), this.#end, hardState)
      draftBatch.bodyBytes += size
      this.#end = end
    }
    for (const entry of entries) {
      const size = encodedSize(entry)
      if (draftBatch.bodyBytes > 0 && draftBatch.bodyBytes + size > maxBatchBytes)
        draftBatch = this.#beginBatch(draftBatch)
      const end = writeEntry(this.#ensureCapacity(size), this.#end, entry)
      assert(end === this.#end + size, 'an entry must take exactly its computed size')
      if (draftBatch.entryCount === 0) draftBatch.firstIndex = entry.index
      draftBatch.entryCount += 1
      draftBatch.bodyBytes += size
      this.#end = end
    }
    this.#finishBatch(draftBatch)
    return this.#end
  }

  /**
   * Writes the batch headers, now that the batches' position in the log (`address`) is known. Each header
   * records that all earlier bytes of the log are durable. The returned bytes are a view of the buffer, and
   * are valid until the next `encode`. Throws `GarbledEntryError`.
   */
  seal(address: BatchAddress): { readonly bytes: Buffer; readonly batches: readonly BatchLocation[] } {
    const batches: BatchLocation[] = []
    for (const { start, bodyBytes, firstIndex, entryCount } of this.#draftBatches) {
      this.#checkEntries(start + batchHeaderBytes, bodyBytes)
      const offset = address.offset + start
      sealBatch(
        this.#buffer,
        start,
        { ...address, offset },
        { bodyBytes, firstIndex, entryCount, durablePosition: address },
      )
      if (entryCount > 0)
        batches.push({ segment: address.segment, offset, bytes: batchBytes(bodyBytes), firstIndex })
    }
    return { bytes: this.#buffer.subarray(0, this.#end), batches }
  }

  /**
   * Checks the entries as they are in the buffer, just before the batch's checksum takes over. That checksum
   * would otherwise vouch for a garbled entry, and the node would acknowledge an entry that it does not have.
   */
  #checkEntries(bodyStart: number, bodyBytes: number): void {
    if (this.#isEntryIntact === undefined) return
    for (const entry of readBody(this.#buffer.subarray(bodyStart, bodyStart + bodyBytes)).entries)
      if (!this.#isEntryIntact(entry)) throw new GarbledEntryError(entry)
  }

  #beginBatch(previousBatch?: DraftBatch): DraftBatch {
    if (previousBatch !== undefined) this.#finishBatch(previousBatch)
    const draftBatch = { start: this.#end, bodyBytes: 0, firstIndex: 0, entryCount: 0 }
    this.#draftBatches.push(draftBatch)
    this.#end += batchHeaderBytes
    return draftBatch
  }

  #finishBatch(draftBatch: DraftBatch): void {
    this.#end = draftBatch.start + batchBytes(draftBatch.bodyBytes)
  }

  /**
   * Returns the buffer, grown if necessary to hold `bytes` more bytes, their padding, and the next batch
   * header.
   */
  #ensureCapacity(bytes: number): Buffer {
    const requiredBytes = this.#end + bytes + 2 * sectorBytes
    if (requiredBytes > this.#buffer.length) {
      const largerBuffer = Buffer.allocUnsafeSlow(Math.max(requiredBytes, this.#buffer.length * 2))
      this.#buffer.copy(largerBuffer, 0, 0, this.#end)
      this.#buffer = largerBuffer
    }
    return this.#buffer
  }
}
