// The sending side of a snapshot as rows: reads a checkpoint of the state in chunks for another member.

import assert from 'node:assert/strict'
import type { Configuration } from '../../raft/types.ts'
import type { Clock } from '../../runtime/clock.ts'
import type { Rows } from '../engine/level.ts'
import { readPages } from '../engine/pages.ts'
import type { GuardedRead } from '../engine/state-guard.ts'
import { replicatedRange } from '../rows/row-keys.ts'
import { digestOf, type Meta } from '../rows/rows.ts'
import {
  type Chunk,
  ChunkRefusedError,
  chunkHeaderSizeWithCursor,
  decodeCursor,
  encodeChunk,
  encodeCursor,
  isSameOrAbsent,
  overheadOfFragment,
  type RowFragment,
  type SnapshotCursor,
  type SnapshotPosition,
} from './chunk.ts'
import {
  checkRow,
  RowHashAccumulator,
  type VerifiedState,
  type VerifyOptions,
  verifyThroughLevelDb,
} from './verify.ts'

/** A chunk with the cursor for the next chunk. `next` is undefined for the last chunk. */
export type ChunkAndCursor = Chunk & { readonly next: SnapshotCursor | undefined }

type StateSnapshotOptions = {
  /** The rows of a checkpoint, which do not change. */
  readonly rows: Rows
  /** The checkpoint's metadata row. */
  readonly meta: Meta
  readonly clock: Clock
  readonly guardRead: GuardedRead
  /** Unpins the checkpoint. */
  readonly close: () => Promise<void>
}

/** A snapshot of the state at one log index. Its checkpoint stays on disk until `close` is called. */
export class StateSnapshot {
  readonly index: number
  readonly term: number
  readonly configuration: Configuration
  readonly revision: number
  readonly digest: string
  readonly #options: StateSnapshotOptions
  /** Caches the row that is being sent in fragments, so that it is not read again for each fragment. */
  #cachedFragmentedRow: { readonly key: Uint8Array; readonly value: Uint8Array } | undefined
  readonly #rowHashSum = new RowHashAccumulator()
  /**
   * The rows are hashed while they are sent, so that `verify` need not read them again. This is the cursor up
   * to which they have been hashed. It advances only while the chunks are requested in order.
   */
  #hashedUpToCursor: SnapshotCursor | undefined | 'the end'

  constructor(options: StateSnapshotOptions) {
    const { meta } = options
    this.index = meta.lastApplied
    this.term = meta.lastAppliedTerm
    this.configuration = meta.configuration
    this.revision = meta.revision
    this.digest = digestOf(meta).digest
    this.#options = options
  }

  /**
   * Verifies the snapshot's rows against its digest. The receiver verifies them too, but the sender must
   * learn if its own state is corrupt (`safety.md`, rule 9). If all chunks were read in order, their hashes
   * are already summed, and no row is read again.
   */
  verify(options: VerifyOptions = {}): Promise<VerifiedState> {
    const { guardRead, meta } = this.#options
    return guardRead(async () =>
      this.#hashedUpToCursor === 'the end'
        ? this.#rowHashSum.checkAgainst(meta)
        : verifyThroughLevelDb(this.#options, options),
    )
  }

  /**
   * Returns the chunk that begins at the cursor, or the first chunk without a cursor. The chunk has at most
   * `maxBytes`, which must be 64 KiB or more. A larger row is split into fragments. The same arguments always
   * return the same bytes. Rejects with `ChunkRefusedError` for a cursor that cannot belong to this snapshot.
   */
  chunk(after: SnapshotCursor | undefined, maxBytes: number): Promise<ChunkAndCursor> {
    return this.#options.guardRead(() => this.#readChunk(after, maxBytes))
  }

  /** Frees the disk space that only this snapshot still needs. */
  close(): Promise<void> {
    return this.#options.close()
  }

  async #readChunk(after: SnapshotCursor | undefined, maxBytes: number): Promise<ChunkAndCursor> {
    const { rows } = this.#options
    const position = after === undefined ? undefined : decodeCursor(after)
    const builder = new ChunkBuilder(maxBytes - chunkHeaderSizeWithCursor(after))
    const partlySentRow =
      position?.sentBytes === undefined
        ? undefined
        : await this.#partlySentRow(position.key, position.sentBytes)
    if (
      partlySentRow === undefined ||
      builder.addRow(partlySentRow.key, partlySentRow.value, partlySentRow.offset)
    ) {
      const range = position === undefined ? replicatedRange : { gt: position.key }
      await this.#fillChunk(
        builder,
        readPages(rows, range, maxBytes, () => builder.estimatedRowsToFill),
      )
    }
    this.#cachedFragmentedRow = builder.fragmentedRow
    const { fragments, next } = builder
    this.#addToRowHashSum(after, { fragments, next, continuedRow: partlySentRow })
    return { ...encodeChunk({ snapshotIndex: this.index, after, next, fragments }), next }
  }

  async #fillChunk(builder: ChunkBuilder, read: ReturnType<typeof readPages>): Promise<void> {
    for await (const page of read) {
      for (const [key, value] of page) {
        checkRow(key, value)
        if (!builder.addRow(key, value, 0)) return
      }
    }
  }

  /** Returns the row of which the first `offset` bytes have been sent. */
  async #partlySentRow(key: Uint8Array, offset: number): Promise<SnapshotRow & { readonly offset: number }> {
    const { rows } = this.#options
    const isCached =
      this.#cachedFragmentedRow !== undefined && Buffer.compare(this.#cachedFragmentedRow.key, key) === 0
    const value = isCached ? this.#cachedFragmentedRow?.value : await rows.get(key)
    if (value === undefined || offset >= value.length) {
      throw new ChunkRefusedError('The cursor does not belong to this snapshot.')
    }
    if (!isCached) checkRow(key, value)
    return { key, value, offset }
  }

  /**
   * Adds the hashes of the rows that end in this chunk to the sum that `verify` checks. A chunk that is
   * repeated or out of order is skipped, because each row must be added exactly once.
   */
  #addToRowHashSum(after: SnapshotCursor | undefined, chunk: FilledChunk): void {
    const { fragments, next, continuedRow } = chunk
    const isNextInOrder =
      this.#hashedUpToCursor !== 'the end' && isSameOrAbsent(after, this.#hashedUpToCursor)
    if (!isNextInOrder) return
    for (const { key, valueSize, offset, bytes } of fragments) {
      if (bytes.length === valueSize) this.#rowHashSum.add(key, bytes)
      else if (continuedRow !== undefined && offset + bytes.length === valueSize)
        this.#rowHashSum.add(key, continuedRow.value)
    }
    this.#hashedUpToCursor = next ?? 'the end'
  }
}

type SnapshotRow = { readonly key: Uint8Array; readonly value: Uint8Array }

type FilledChunk = {
  readonly fragments: readonly RowFragment[]
  readonly next: SnapshotCursor | undefined
  /** The large row that an earlier chunk began and that this chunk continues, if any. */
  readonly continuedRow: SnapshotRow | undefined
}

/** A chunk that is being filled. */
class ChunkBuilder {
  readonly fragments: RowFragment[] = []
  readonly #capacityBytes: number
  #bytesLeft: number
  /** The position after the last fragment. */
  #endPosition: SnapshotPosition | undefined
  #hasMoreRows = false
  /** The row that did not fit into the chunk completely, if any. */
  fragmentedRow: SnapshotRow | undefined

  constructor(capacityBytes: number) {
    this.#capacityBytes = capacityBytes
    this.#bytesLeft = capacityBytes
  }

  /** The cursor of the next chunk; undefined if there is none. */
  get next(): SnapshotCursor | undefined {
    return this.#hasMoreRows && this.#endPosition !== undefined ? encodeCursor(this.#endPosition) : undefined
  }

  /**
   * Estimates how many more rows to read for this chunk, from the average size of its rows so far. The
   * estimate includes one extra row, which shows whether another chunk follows.
   */
  get estimatedRowsToFill(): number {
    const { length } = this.fragments
    return length === 0
      ? Infinity
      : Math.ceil((this.#bytesLeft / (this.#capacityBytes - this.#bytesLeft)) * length) + 1
  }

  /**
   * Adds as much of a row as fits, starting at `offset`. Returns false if the chunk is full, and the caller
   * must then stop adding.
   */
  addRow(key: Uint8Array, value: Uint8Array, offset: number): boolean {
    const { overheadBytes, extraBytesIfLast } = overheadOfFragment(key)
    const remainingValueBytes = value.length - offset
    const fitsCompletely = overheadBytes + remainingValueBytes + extraBytesIfLast <= this.#bytesLeft
    this.#hasMoreRows = !fitsCompletely
    // A row is split only if it does not even fit into an empty chunk.
    if (!fitsCompletely && this.fragments.length > 0) return false
    assert(
      fitsCompletely || overheadBytes + extraBytesIfLast < this.#bytesLeft,
      'A chunk must have space for a key and both cursors',
    )
    const bytes = value.subarray(
      offset,
      offset + (fitsCompletely ? remainingValueBytes : this.#bytesLeft - overheadBytes - extraBytesIfLast),
    )
    this.fragments.push({ key, valueSize: value.length, offset, bytes })
    this.#bytesLeft -= overheadBytes + bytes.length
    this.#endPosition = { key, sentBytes: fitsCompletely ? undefined : offset + bytes.length }
    this.fragmentedRow = fitsCompletely ? undefined : { key, value }
    return fitsCompletely
  }
}
