// Receives a snapshot as rows. It writes the chunks into an empty LevelDB, which becomes a state only after
// all rows are verified.

import assert from 'node:assert/strict'
import { asBuffer } from '../../runtime/bytes.ts'
import { type Clock, realClock } from '../../runtime/clock.ts'
import { isDiskFull } from '../disk/disk.ts'
import { classifyLevelError } from '../engine/failure.ts'
import type { Checkpoint, StateLevel } from '../engine/level.ts'
import { batchNumberRowOf, readLastBatch, singleVersionMarkerRow, writeBatch } from '../engine/writer.ts'
import { maxRowBytes } from '../model/bounds.ts'
import { StateCorruptError } from '../rows/record.ts'
import { cleanCloseKey, snapshotLoadingKey } from '../rows/row-keys.ts'
import {
  type Digest,
  decodeSnapshotLoading,
  encodeBatchMarker,
  encodeSnapshotLoading,
  type SealedRow,
} from '../rows/rows.ts'
import {
  type Chunk,
  type ChunkContent,
  ChunkRefusedError,
  decodeChunk,
  decodeCursor,
  encodeCursor,
  isSameOrAbsent,
  type RowFragment,
  type SnapshotCursor,
} from './chunk.ts'
import {
  checkRow,
  readMeta,
  type VerifiedState,
  type VerifyOptions,
  verifyCheckpoint,
  verifyThroughLevelDb,
} from './verify.ts'

/** The snapshot that the sender has announced. */
export type ExpectedState = Digest & { readonly term: number }

export type StateLoaderOptions = {
  /**
   * An open LevelDB (`openLevel`) that is empty, or has a part of the same snapshot. The caller closes it. A
   * state machine can be opened on it after loading.
   */
  readonly level: StateLevel
  readonly expected: ExpectedState
  /** Default: the system clock. */
  readonly clock?: Clock
}

/** A row of which only some fragments have arrived. */
type PartialRow = {
  readonly key: Uint8Array
  /** The size of the whole value in bytes. */
  readonly valueSize: number
  readonly receivedBytes: number
  readonly fragments: readonly Uint8Array[]
}

type ReassembledRows = {
  readonly rows: SealedRow[]
  /** The key of the last complete row so far. */
  readonly lastKey: Uint8Array | undefined
  readonly partialRow: PartialRow | undefined
}

/**
 * Loads a snapshot's chunks into LevelDB, and can resume after a crash. The complete rows of each chunk are
 * written in one synced batch, together with the cursor after the last of these rows. After an interruption,
 * loading resumes at that cursor. A state machine cannot open the database before `finish` has verified it.
 *
 * The loader writes one chunk while it receives and checks the next.
 */
export class StateLoader {
  readonly #options: Required<StateLoaderOptions>
  #lastBatchNumber: number
  /** The cursor after the last accepted chunk. */
  #resumeCursor: SnapshotCursor | undefined
  #isComplete: boolean
  /** The key of the last complete row. */
  #lastKey: Uint8Array | undefined
  #partialRow: PartialRow | undefined
  #isAddingChunk = false
  /** The write of the last accepted chunk. */
  #lastWrite: Promise<void> = Promise.resolve()

  /**
   * Starts or resumes loading. Rejects with `StateCorruptError` if LevelDB contains another snapshot or a
   * complete state, or has lost a batch. The caller must then delete the directory and start with an empty
   * one.
   */
  static async open(options: StateLoaderOptions): Promise<StateLoader> {
    const { level, expected } = options
    try {
      const lastWriteBatch = await readLastBatch(level)
      if (lastWriteBatch === undefined) {
        for await (const _ of level.keys({ limit: 1 })) {
          throw new StateCorruptError('A snapshot must be loaded into an empty database.')
        }
        return new StateLoader(options, { lastBatch: 0, after: undefined })
      }
      const loadingRow = await level.get(snapshotLoadingKey)
      const loadingProgress = loadingRow === undefined ? undefined : decodeSnapshotLoading(loadingRow)
      const { index, term, digest } = loadingProgress ?? {}
      if (index !== expected.index || term !== expected.term || digest !== expected.digest) {
        throw new StateCorruptError('The database holds rows that do not belong to this snapshot.')
      }
      return new StateLoader(options, { lastBatch: lastWriteBatch.number, after: loadingProgress?.after })
    } catch (error) {
      throw classifyLevelError(error, 'read')
    }
  }

  private constructor(
    { level, expected, clock = realClock }: StateLoaderOptions,
    {
      lastBatch: batchNumber,
      after,
    }: { readonly lastBatch: number; readonly after: SnapshotCursor | undefined },
  ) {
    this.#options = { level, expected, clock }
    this.#lastBatchNumber = batchNumber
    this.#resumeCursor = after
    this.#lastKey = after === undefined ? undefined : decodeCursor(after).key
    // A missing cursor can mean that no chunk has arrived, or that the last chunk has arrived. It means the
    // latter if a batch has been written.
    this.#isComplete = batchNumber > 0 && after === undefined
  }

  /** The cursor at which the next chunk must begin. Undefined for the first chunk. */
  get resumeCursor(): SnapshotCursor | undefined {
    return this.#resumeCursor
  }

  /** Whether all chunks have been accepted, so that the caller should call `finish`. */
  get isComplete(): boolean {
    return this.#isComplete
  }

  /**
   * Accepts the next chunk, which must begin at `resumeCursor`. The caller must not change the chunk's bytes
   * afterwards. The method resolves while the chunk is still being written. If that write fails, the next
   * call of `add` or `flush` rejects.
   *
   * Rejects with `ChunkRefusedError` if the chunk is out of order or was corrupted in transit. That changes
   * nothing, so the caller may request the chunk again. After a `StateDiskError` the caller must close
   * LevelDB. A new loader on the reopened LevelDB resumes from its content.
   */
  async add(chunk: Chunk): Promise<void> {
    assert(!this.#isAddingChunk, 'Calls of add must not overlap')
    this.#isAddingChunk = true
    try {
      const content = decodeChunk(chunk)
      const { rows, lastKey, partialRow } = this.#joinFragments(content)
      const { next } = content
      await this.#lastWrite
      this.#partialRow = partialRow
      this.#lastKey = lastKey && Buffer.from(lastKey)
      this.#isComplete = next === undefined
      this.#resumeCursor = next && Buffer.from(next)
      if (rows.length === 0 && !this.#isComplete) return
      this.#lastWrite = this.#write(rows, this.#isComplete ? undefined : lastKey)
      this.#lastWrite.catch(() => 'the next caller gets the error')
    } finally {
      this.#isAddingChunk = false
    }
  }

  /** Resolves when the complete rows of all accepted chunks are durable. */
  flush(): Promise<void> {
    return this.#lastWrite
  }

  /**
   * Turns the rows into a state that `StateMachine.open` accepts as complete. See `verifyAndMarkComplete`.
   */
  async finish(options: VerifyOptions = {}): Promise<VerifiedState> {
    assert(this.#isComplete, 'The last chunk must be added before finish')
    await this.flush()
    return verifyAndMarkComplete({ ...this.#options, lastBatch: this.#lastBatchNumber }, options)
  }

  /**
   * Joins a chunk's fragments into rows. Returns the complete rows, and the row that is still incomplete.
   * Does not change the loader.
   */
  #joinFragments({ snapshotIndex, after, fragments, next }: ChunkContent): ReassembledRows {
    if (this.#isComplete) throw new ChunkRefusedError('The snapshot is already complete.')
    if (snapshotIndex !== this.#options.expected.index) {
      throw new ChunkRefusedError(
        `A chunk of the snapshot at index ${snapshotIndex} arrived, but index ${this.#options.expected.index} is being loaded.`,
      )
    }
    if (!isSameOrAbsent(after, this.#resumeCursor))
      throw new ChunkRefusedError('A chunk of the snapshot arrived out of order.')
    const rows: SealedRow[] = []
    let partialRow = this.#partialRow
    let lastKey = this.#lastKey
    for (const fragment of fragments) {
      const { key } = fragment
      if (lastKey !== undefined && Buffer.compare(key, lastKey) <= 0) {
        throw new ChunkRefusedError('The rows in a chunk of the snapshot are out of order.')
      }
      // Almost every row arrives in one fragment, and is written to LevelDB without a copy.
      const isWholeRow =
        partialRow === undefined && fragment.offset === 0 && fragment.bytes.length === fragment.valueSize
      const fragmentedRow = isWholeRow ? undefined : appendFragment(partialRow, fragment)
      partialRow =
        fragmentedRow !== undefined && fragmentedRow.receivedBytes < fragmentedRow.valueSize
          ? fragmentedRow
          : undefined
      if (partialRow !== undefined) continue
      rows.push(
        verifiedRow(
          key,
          fragmentedRow === undefined ? fragment.bytes : Buffer.concat(fragmentedRow.fragments),
        ),
      )
      lastKey = key
    }
    const endCursor =
      partialRow === undefined
        ? lastKey && cursorAfter(lastKey)
        : encodeCursor({ key: partialRow.key, sentBytes: partialRow.receivedBytes })
    if (next === undefined ? partialRow !== undefined : !isSameOrAbsent(next, endCursor)) {
      throw new ChunkRefusedError('A chunk of the snapshot does not end at its cursor.')
    }
    return { rows, lastKey, partialRow }
  }

  /**
   * Writes rows in one batch, with a cursor to resume after the row `lastKey`. `lastKey` is undefined for the
   * last batch.
   */
  async #write(rows: readonly SealedRow[], lastKey: Uint8Array | undefined): Promise<void> {
    const batchNumber = this.#lastBatchNumber + 1
    const after = lastKey === undefined ? undefined : cursorAfter(lastKey)
    const loadingProgress = encodeSnapshotLoading({ ...this.#options.expected, after })
    const batchInfo = { number: batchNumber, lastApplied: 0 }
    await writeBatch(
      this.#options.level,
      [...rows, loadingProgress, singleVersionMarkerRow(batchInfo), batchNumberRowOf(batchInfo)],
      this.#options.clock,
    )
    this.#lastBatchNumber = batchNumber
  }
}

/**
 * Reads all rows back from LevelDB and compares them with the expected snapshot. If they match, it marks the
 * database as a complete state. Otherwise it rejects with `StateCorruptError`. Afterwards the caller must
 * sync the directory, so that LevelDB's new files survive a crash. `lastBatch` is the number of the last
 * write batch in LevelDB.
 */
export async function verifyAndMarkComplete(
  { lastBatch: batchNumber, ...target }: Required<StateLoaderOptions> & { readonly lastBatch: number },
  options: VerifyOptions,
): Promise<VerifiedState> {
  const { level, expected, clock } = target
  const verifiedState = await verifyMatchesExpectedSnapshot(target, options)
  const batchInfo = { number: batchNumber + 1, lastApplied: expected.index }
  const rows = [
    { key: snapshotLoadingKey, value: undefined },
    encodeBatchMarker(cleanCloseKey, batchInfo),
    singleVersionMarkerRow(batchInfo),
    batchNumberRowOf(batchInfo),
  ]
  await writeBatch(level, rows, clock)
  return verifiedState
}

async function verifyMatchesExpectedSnapshot(
  { level, expected: { index, term, digest }, clock }: Required<StateLoaderOptions>,
  options: VerifyOptions,
): Promise<VerifiedState> {
  try {
    const verifiedState = await verifyLevel(level, clock, options)
    const { lastAppliedTerm } = await readMeta(level)
    for (const [field, loadedValue, expected] of [
      ['index', verifiedState.index, index],
      ['term', lastAppliedTerm, term],
      ['digest', verifiedState.digest, digest],
    ] as const) {
      if (loadedValue === expected) continue
      throw new StateCorruptError(
        `The loaded snapshot has ${field} ${loadedValue}, but the sender announced ${expected}.`,
      )
    }
    return verifiedState
  } catch (error) {
    throw classifyLevelError(error, 'read')
  }
}

async function verifyLevel(level: StateLevel, clock: Clock, options: VerifyOptions): Promise<VerifiedState> {
  let checkpoint: Checkpoint
  try {
    checkpoint = await level.lock.read(() => level.createCheckpoint())
  } catch (error) {
    // A checkpoint allows a fast scan of the table files, but needs disk space. If the disk is full, read the
    // rows through LevelDB instead, which is slower.
    if (!isDiskFull(error)) throw error
    return verifyThroughLevelDb({ rows: level, clock }, options)
  }
  try {
    return await verifyCheckpoint({ checkpoint, clock }, options)
  } finally {
    await checkpoint.close()
  }
}

function cursorAfter(key: Uint8Array): SnapshotCursor {
  return encodeCursor({ key, sentBytes: undefined })
}

/**
 * Appends a fragment to an incomplete row. The fragment is copied, because the chunk belongs to the caller.
 */
function appendFragment(
  partial: PartialRow | undefined,
  { key, valueSize, offset, bytes }: RowFragment,
): PartialRow {
  const rowSoFar = partial ?? { key: Buffer.from(key), valueSize, receivedBytes: 0, fragments: [] }
  const receivedBytes = rowSoFar.receivedBytes + bytes.length
  const isNextFragmentOfRow =
    isSameOrAbsent(key, rowSoFar.key) && valueSize === rowSoFar.valueSize && offset === rowSoFar.receivedBytes
  if (!isNextFragmentOfRow || bytes.length === 0 || receivedBytes > valueSize || valueSize > maxRowBytes) {
    throw new ChunkRefusedError(
      'A fragment of a row in a chunk of the snapshot does not fit the fragments before it.',
    )
  }
  return { ...rowSoFar, receivedBytes, fragments: [...rowSoFar.fragments, Buffer.from(bytes)] }
}

function verifiedRow(key: Uint8Array, value: Uint8Array): SealedRow {
  try {
    checkRow(key, value)
  } catch (error) {
    if (!(error instanceof StateCorruptError)) throw error
    throw new ChunkRefusedError('A row in a chunk of the snapshot is corrupt.', { cause: error })
  }
  return { key: asBuffer(key), value: asBuffer(value) }
}
