// Records the history of each store that has the setting `history`, in replicated rows (`safety.md`, rule
// 32).
//
// The table `historyTimeline` has all changes in revision order, and the table `historyChanges` indexes some
// of them by key and revision. Each change stores the record that it replaced, instead of the record that it
// wrote. So a value that is never replaced is written only once.
//
// To read a key at a past revision, find the key's first change after that revision, and take the record that
// this change replaced. If there is no such change, the current record is the answer. A few seeks find the
// change, however long the history is (`key-changes.ts`).

import assert from 'node:assert/strict'
import { DeadRowTracker } from '../engine/dead-rows.ts'
import { DeferredRow } from '../engine/deferred-row.ts'
import type { RowWriter } from '../engine/digest.ts'
import type { Row } from '../engine/overlay.ts'
import { SlabAllocator } from '../engine/slabs.ts'
import type { ChangeInfo, HistoryReach } from '../model/history.ts'
import { defaultHistoryBytes } from '../model/settings.ts'
import { historyHeaderKey, historyValueKey } from '../rows/history-keys.ts'
import {
  type ChunkHeader,
  encodeChange,
  encodeHistoryHeader,
  type HistoryHeader,
  type RecordMetadata,
  type ReplacedRecord,
} from '../rows/history-rows.ts'
import { recordSize, rowName } from '../rows/record.ts'
import type { RecordChange } from '../rows/record-change.ts'
import { hashRow, type RowHash } from '../rows/row-hash.ts'
import type { SealedRow } from '../rows/rows.ts'
import { isOpen, type OpenStore, type StoreTable } from '../tables/stores.ts'
import { decodeChunkHeader, forEachIndexRow, OpenChunk } from './timeline.ts'

// These limits decide the bytes of replicated rows, so they must never change.

/**
 * A replaced record of up to this many bytes is stored inside its change. A larger record gets a separate
 * row, so that its value need not be loaded into memory when the record is replaced.
 */
const maxInlineRecordBytes = 512
/**
 * The parameters for estimating how many bytes a delete adds to a history: the key's size times `keyCopies`,
 * plus `fixedBytes`, plus the value's size. A value of `valueBytes` or more adds nothing, because it is
 * already in a value file, and the history only points to it.
 */
const deleteCostParameters = { keyCopies: 3, fixedBytes: 150, valueBytes: 2048 } as const

/**
 * A margin that keeps the trimming of old changes rare. A history is trimmed only once it exceeds its maximum
 * age by this fraction. A history that is too large is trimmed to this fraction below its size limit.
 */
const trimHysteresisFraction = 1 / 128

/** The estimated bytes that one trim command frees, until a real trim has been measured. */
const estimatedTrimBytes = 1024 * 1024

/**
 * The shortest interval between two warnings that a store's history was discarded. While disks are nearly
 * full, every delete may discard the history again, and would otherwise cause another warning.
 */
const minWarningIntervalMs = 1000

export function keepsHistory(store: OpenStore): boolean {
  return store.definition.history !== undefined && isOpen(store)
}

type RecordSize = Pick<RecordMetadata, 'contentType' | 'size'>

/** Estimates how many bytes a history writes for the delete of this record. */
export function historyBytesOfDelete(keyBytes: number, { contentType, size }: RecordSize): number {
  const chargedValueBytes = size < deleteCostParameters.valueBytes ? size : 0
  return (
    deleteCostParameters.fixedBytes +
    deleteCostParameters.keyCopies * keyBytes +
    contentType.length +
    chargedValueBytes
  )
}

/**
 * Estimates by how many bytes the delete of this record makes a history larger. Unlike `historyBytesOfDelete`,
 * it includes a large value, which the history takes over without writing it. A range delete also stores its
 * author's name for each key.
 */
export function historyGrowthOfDelete(keyBytes: number, metadata: RecordSize): number {
  const { size } = metadata
  return historyBytesOfDelete(keyBytes, metadata) + (size < deleteCostParameters.valueBytes ? 0 : size)
}

/** The most bytes that one delete may add to a history of this size limit, without being trimmed in part. */
export function maxUndoableBytes(historyBytes = defaultHistoryBytes): number {
  return Math.floor(historyBytes * (1 - trimHysteresisFraction))
}

/**
 * Whether a replaced record is too large to be stored inline in its change, and moves to a row of
 * `historyValues`.
 */
export function needsSeparateRow({ contentType, size }: RecordMetadata): boolean {
  return recordSize(contentType, size) > maxInlineRecordBytes
}

/** A history row to delete. `bytes` is the size of its key and value. */
export type ObsoleteRow = { readonly name: string; readonly hash: RowHash; readonly bytes: number }

/**
 * The rows that a trim or a purge removes from a history and adds to it. For a trim, `trimResult` has the
 * last removed chunk of changes and the first remaining chunk. It also says whether the command has done as
 * much work as one command may.
 */
export type HistoryEdit = {
  readonly store: number
  readonly removedRows: readonly ObsoleteRow[]
  /**
   * The rows to delete from the per-key index `historyChanges`. The other removed rows are neighbours, whose
   * key range is compacted later. These rows are scattered, so compacting their range would not pay off.
   */
  readonly removedIndexRows?: readonly ObsoleteRow[]
  readonly addedRows: readonly SealedRow[]
  readonly trimResult?: {
    readonly lastRemovedChunk: ChunkHeader
    readonly firstRemainingChunk: ChunkHeader | undefined
    readonly hasReachedWorkLimit: boolean
  }
}

/**
 * Says how much a trim removes from the old end of a history. It removes the changes up to `revision`, the
 * changes before the log time `time`, and further changes while the history is larger than `bytes`.
 */
export type TrimTarget = { readonly revision: number; readonly time: number; readonly bytes: number }

type HistoriesOptions = {
  readonly rowWriter: RowWriter
  readonly stores: StoreTable
  readonly clusterId: string
  readonly chunkBytes: number
  readonly budgetBytes: number | undefined
  readonly onNotice: ((error: Error) => void) | undefined
  /** The current revision and log time of the applied state. */
  readonly appliedState: { readonly revision: number; readonly logTime: number }
}

export class Histories {
  /** Tracks the rows that trims have deleted, whose disk space LevelDB has not reclaimed yet. */
  readonly deadRows = new DeadRowTracker()
  /** How many more bytes deletes may add to all histories; undefined for no limit (`LimitHistoryCommand`). */
  budgetBytes: number | undefined
  readonly #options: HistoriesOptions
  readonly #headers: Map<number, HistoryHeader>
  /** The stores whose header in LevelDB is out of date. */
  readonly #dirtyHeaders = new Set<number>()
  readonly #openChunkByStore = new Map<number, OpenChunk>()
  /** The chunk that was closed last. The next chunk reuses its buffer. */
  #reusableChunk: OpenChunk | undefined
  readonly #slabs = new SlabAllocator()
  /**
   * Two statistics for each store: the bytes added to its history since `takeGrowthInTrimCommands`, and the
   * bytes that the last trim command of full size freed. No replicated row depends on them.
   */
  readonly #recentGrowthBytesByStore = new Map<number, number>()
  readonly #lastTrimBytesByStore = new Map<number, number>()
  /** By store: the earliest log time for the next warning that its history was discarded. */
  readonly #nextWarningTimeByStore = new Map<number, number>()

  constructor(headers: readonly HistoryHeader[], options: HistoriesOptions) {
    this.#options = options
    this.budgetBytes = options.budgetBytes
    this.#headers = new Map(headers.map((header) => [header.store, header]))
  }

  get isEmpty(): boolean {
    return this.#headers.size === 0
  }

  headerOf(store: number): Readonly<HistoryHeader> | undefined {
    return this.#headers.get(store)
  }

  /** Returns how far back a store's history goes, or undefined if the store keeps no history. */
  reachOfHistory(store: number): HistoryReach | undefined {
    const header = this.#headers.get(store)
    if (header?.clusterId !== this.#options.clusterId) return undefined
    return { revision: header.since, time: header.sinceTime, bytes: header.bytes }
  }

  /** The size of the largest history, in bytes. */
  get largestHistoryBytes(): number {
    return [...this.#headers.values()].reduce((max, { bytes }) => Math.max(max, bytes), 0)
  }

  /** Applies a `limitHistory` command: sets how many more bytes deletes may add to all histories. */
  setBudget(budgetBytes: number | undefined): void {
    this.budgetBytes = budgetBytes
  }

  /**
   * Starts or stops the history of each store whose definition has changed. Call it before each entry and
   * after each command.
   */
  syncWithStores(): void {
    for (const store of this.#options.stores.takeRedefinedStores()) {
      const clusterId = keepsHistory(store) ? this.#options.clusterId : undefined
      if (this.#headers.get(store.number)?.clusterId !== clusterId)
        this.#restartHistory(store.number, clusterId)
    }
  }

  /**
   * Restarts every history after a restore, because the earlier changes do not lead to the restored state.
   */
  restartAll(): void {
    for (const { store, clusterId } of this.#headers.values()) {
      // A store that the restore has replaced is skipped here. Its history must stop instead of restarting,
      // and the next `syncWithStores` does that.
      const openStore = this.#options.stores.byNumber(store)
      if (clusterId === undefined || (openStore !== undefined && keepsHistory(openStore)))
        this.#restartHistory(store, clusterId)
    }
  }

  /**
   * While disks are nearly full, deletes may add only a limited number of bytes to the histories. This
   * deducts the deletes of one revision from that budget. Call it before the deletes are executed.
   *
   * If the budget is too small, the deletes still happen, but are not recorded. Reads of earlier revisions
   * would then be wrong. So the store's history is discarded, and starts again after this revision
   * (`safety.md`, rule 27).
   */
  chargeBudget(store: OpenStore, bytes: number, revision: number): void {
    if (this.budgetBytes === undefined) return
    if (bytes <= this.budgetBytes) {
      this.budgetBytes -= bytes
      return
    }
    this.#closeChunk(store.number)
    const header = this.#getHeaderAndMarkDirty(store.number)
    header.since = revision
    header.sinceTime = this.#options.appliedState.logTime
    if (header.sinceTime < (this.#nextWarningTimeByStore.get(store.number) ?? 0)) return
    this.#nextWarningTimeByStore.set(store.number, header.sinceTime + minWarningIntervalMs)
    this.#options.onNotice?.(
      new Error(
        `The disks are too full to keep the values of a delete, so the history of the store ${store.definition.name} begins again after revision ${revision}.`,
      ),
    )
  }

  /** Whether the history of this store records the changes of this revision. */
  isRevisionRecorded(store: OpenStore, revision: number): boolean {
    return keepsHistory(store) && revision > (this.#headers.get(store.number)?.since ?? 0)
  }

  /**
   * Moves a replaced record into the history: inline in its change if it is small, and otherwise into a
   * separate row. `hash` is the hash of the record's row.
   */
  storeReplacedRecord(
    store: number,
    rowKey: Buffer,
    metadata: RecordMetadata,
    row: Uint8Array | DeferredRow,
    hash: RowHash,
  ): ReplacedRecord {
    const isDeferred = row instanceof DeferredRow
    if (!needsSeparateRow(metadata)) return { storage: 'inline', metadata, row: isDeferred ? row.value : row }
    const key = historyValueKey(rowKey, metadata.revision)
    const name = rowName(key)
    this.#options.rowWriter.add(name, isDeferred ? row.withRowName(name) : row, hash)
    this.#addBytes(this.#getHeaderAndMarkDirty(store), key.length + row.length)
    return { storage: 'moved', metadata, hash }
  }

  /**
   * Records in the history that a range delete has deleted one key, with the key's old record. It is called
   * when the key's row is physically removed, which may be long after the delete. The history's rows for that
   * revision are already written by then, so the change gets a separate row.
   */
  recordRangeDelete(
    store: number,
    rowKey: Buffer,
    deletion: ChangeInfo,
    before: ReplacedRecord | undefined,
  ): void {
    const { type, revision, time, by } = deletion
    const { key, value } = encodeChange(rowKey, { type, revision, time, by, before, after: undefined })
    this.#addRow(this.#getHeaderAndMarkDirty(store), { key, value: this.#slabs.copy(value) })
  }

  /**
   * Appends a change to its store's timeline (the list of all changes in revision order), if the store keeps
   * a history.
   */
  recordChange(change: RecordChange): void {
    const { store } = change
    let chunk = this.#openChunkByStore.get(store)
    if (chunk === undefined) {
      const header = this.#headers.get(store)
      if (header?.clusterId === undefined || change.revision <= header.since) return
      chunk = this.#reusableChunk ?? new OpenChunk()
      this.#reusableChunk = undefined
      chunk.begin(this.#options.appliedState.logTime)
      this.#openChunkByStore.set(store, chunk)
    }
    chunk.add(change)
    if (chunk.bytes >= this.#options.chunkBytes) this.#closeChunk(store)
  }

  /**
   * Finishes the chunks (rows of consecutive changes) that are being filled. Call it at the end of each log
   * entry. A LevelDB batch may follow any entry, and members write their batches at different times. Closing
   * the chunks after every entry gives all members equal rows.
   */
  closeChunks(): void {
    for (const store of this.#openChunkByStore.keys()) this.#closeChunk(store)
  }

  /**
   * Returns the numbers of the stores that need a trim at this log time, given that no history may exceed
   * `maxBytes`.
   */
  storesDueForTrim(time: number, maxBytes: number): number[] {
    const isDue = ({ store, oldest, since, bytes }: HistoryHeader): boolean => {
      if (oldest === undefined) return false
      const limits = this.#retentionLimitsOf(store, maxBytes)
      return (
        oldest.revision <= since ||
        bytes > limits.bytes ||
        oldest.time < time - limits.ms * (1 + trimHysteresisFraction)
      )
    }
    return [...this.#headers.values()].filter(isDue).map(({ store }) => store)
  }

  /**
   * Returns how much each store's history has grown since the last call. The growth is not given in bytes,
   * but as the estimated number of trim commands that would remove it.
   */
  takeGrowthInTrimCommands(): ReadonlyMap<number, number> {
    const trimCountByStore = new Map<number, number>()
    for (const [store, bytes] of this.#recentGrowthBytesByStore)
      trimCountByStore.set(store, bytes / (this.#lastTrimBytesByStore.get(store) ?? estimatedTrimBytes))
    this.#recentGrowthBytesByStore.clear()
    return trimCountByStore
  }

  trimTarget({ store, since, bytes }: HistoryHeader, maxBytes: number): TrimTarget {
    const limits = this.#retentionLimitsOf(store, maxBytes)
    return {
      revision: since,
      time: this.#options.appliedState.logTime - limits.ms,
      bytes: bytes > limits.bytes ? limits.bytes * (1 - trimHysteresisFraction) : bytes,
    }
  }

  applyEdit({ store, removedRows, removedIndexRows = [], addedRows, trimResult }: HistoryEdit): void {
    if (removedRows.length === 0) return
    const header = this.#getHeaderAndMarkDirty(store)
    const bytesBefore = header.bytes
    for (const { name, bytes } of removedRows) this.deadRows.add(name, bytes)
    for (const { name, hash, bytes } of [...removedRows, ...removedIndexRows]) {
      this.#options.rowWriter.remove(name, hash)
      header.bytes -= bytes
    }
    for (const row of addedRows) this.#addRow(header, row)
    if (trimResult === undefined) return
    if (trimResult.hasReachedWorkLimit) this.#lastTrimBytesByStore.set(store, bytesBefore - header.bytes)
    header.since = Math.max(header.since, trimResult.lastRemovedChunk.revision)
    header.sinceTime = Math.max(header.sinceTime, trimResult.lastRemovedChunk.time)
    header.oldest = trimResult.firstRemainingChunk
    this.#forgetIfEmpty(header)
  }

  /**
   * Yields the history headers that have changed since the last call, and encodes each on demand. Consume
   * them all before the next change.
   */
  *takeDirtyRows(): Generator<Row, void> {
    for (const store of this.#dirtyHeaders) {
      const header = this.#headers.get(store)
      yield header === undefined
        ? { key: historyHeaderKey(store), value: undefined }
        : encodeHistoryHeader(header)
    }
    this.#dirtyHeaders.clear()
  }

  #retentionLimitsOf(store: number, maxBytes: number): { readonly ms: number; readonly bytes: number } {
    const { history = 0, historyBytes = defaultHistoryBytes } =
      this.#options.stores.byNumber(store)?.definition ?? {}
    return { ms: history, bytes: Math.min(historyBytes, maxBytes) }
  }

  #restartHistory(store: number, clusterId: string | undefined): void {
    this.#closeChunk(store)
    // The old history is now waiting to be trimmed as a whole. Writers are throttled if trims fall behind a
    // history's growth. So the recorded growth is reset, or writers would have to wait until the old history
    // is gone.
    this.#recentGrowthBytesByStore.delete(store)
    const { revision: since, logTime: sinceTime } = this.#options.appliedState
    const { bytes = 0, oldest } = this.#headers.get(store) ?? {}
    this.#headers.set(store, { store, clusterId, since, sinceTime, bytes, oldest })
    this.#forgetIfEmpty(this.#getHeaderAndMarkDirty(store))
  }

  #forgetIfEmpty({ store, clusterId, oldest }: HistoryHeader): void {
    if (clusterId !== undefined || oldest !== undefined) return
    this.#headers.delete(store)
    this.#lastTrimBytesByStore.delete(store)
    this.#nextWarningTimeByStore.delete(store)
  }

  #closeChunk(store: number): void {
    const chunk = this.#openChunkByStore.get(store)
    if (chunk === undefined) return
    this.#openChunkByStore.delete(store)
    const header = this.#getHeaderAndMarkDirty(store)
    const row = chunk.seal(store)
    this.#reusableChunk = chunk
    this.#addRow(header, row)
    let indexBytes = 0
    forEachIndexRow(row, (key, value) => {
      this.#options.rowWriter.append(key, value)
      indexBytes += key.length + value.length
    })
    this.#addBytes(header, indexBytes)
    header.oldest ??= decodeChunkHeader(row.key, row.value)
  }

  #addRow(header: HistoryHeader, { key, value }: SealedRow): void {
    this.#options.rowWriter.add(rowName(key), value, hashRow(key, value))
    this.#addBytes(header, key.length + value.length)
  }

  #addBytes(header: HistoryHeader, bytes: number): void {
    header.bytes += bytes
    this.#recentGrowthBytesByStore.set(
      header.store,
      (this.#recentGrowthBytesByStore.get(header.store) ?? 0) + bytes,
    )
  }

  #getHeaderAndMarkDirty(store: number): HistoryHeader {
    const header = this.#headers.get(store)
    assert(header !== undefined, 'A store with history must have a header')
    this.#dirtyHeaders.add(store)
    return header
  }
}
