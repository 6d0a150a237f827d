// The write buffer and row cache in front of LevelDB. It has the rows that LevelDB may not have yet, and
// recently written or read rows. Every read looks in the overlay first.

import { putLatin1 } from '../../runtime/byte-fields.ts'
import { asBuffer } from '../../runtime/bytes.ts'
import { defaultThresholds } from '../model/limits.ts'
import { rowName } from '../rows/record.ts'
import { hashRow, type RowHash } from '../rows/row-hash.ts'
import { ByteRing } from './byte-ring.ts'
import { DeferredRow } from './deferred-row.ts'
import { PackedRows } from './packed-rows.ts'

/** A row's LevelDB key, and the same key as a string for maps (`rowName`). */
export type RowLocation = { readonly key: Buffer; readonly name: string }

/**
 * A row to write to LevelDB. `value` is undefined for a delete. Key and value are immutable once the row is
 * in the overlay.
 *
 * The row may be a `DeferredRow`, which reads its value from LevelDB on every access. So read `value` only
 * once, and before the batch replaces the source of that value.
 */
export type Row = {
  readonly key: Uint8Array
  readonly value: Uint8Array | undefined
  /**
   * Set if the value moves here from another key, such as from a record into the history. It is the old key,
   * under which LevelDB may already have the value. The same batch replaces or deletes the row under that
   * key.
   */
  readonly movedFrom?: Uint8Array | undefined
  /**
   * The size of the row that this row replaces in LevelDB: 0 if there is none, and undefined if that is
   * unknown.
   */
  readonly replacedBytes?: number | undefined
  /**
   * The hash that the row adds to the state's digest. It is set only for a large row, whose pointer into a
   * value file stores the hash.
   */
  readonly hash?: RowHash | undefined
}

/** The current content of a row. `value` is undefined if the row does not exist or is being deleted. */
export type RowContent = { readonly value: Uint8Array | undefined }

/**
 * The hash that the previous version of a row added to the digest. `hash` is undefined if the row did not
 * exist.
 */
export type PreviousHash = { readonly hash: RowHash | undefined }

/** The overlay without the methods that change rows, which only `RowWriter` may call. */
export type ReadonlyOverlay = Omit<Overlay, 'put' | 'append'>

/** `value` is undefined for a delete. */
type PutObserver = (name: string, value: Uint8Array | DeferredRow | undefined) => void

/**
 * The newest version of a row in the overlay. Each write updates this object in place. A new object for each
 * version would live long enough to reach V8's old generation, where it is expensive to collect.
 */
class OverlayRow {
  readonly name: string
  /** Whether the row stays cached after it is written to LevelDB. */
  isCacheable: boolean
  /** The value, until it is written to LevelDB. Undefined for a delete. */
  value: Uint8Array | DeferredRow | undefined
  /**
   * The position and size of the cached value in the ring buffer. The position is -1 until the row is
   * written, and for a deleted row.
   */
  ringPosition = -1
  cachedBytes = 0
  /** Whether the row exists. If so, the next four fields are the 32-bit words of its hash. */
  exists = false
  hashWord0 = 0
  hashWord1 = 0
  hashWord2 = 0
  hashWord3 = 0
  /** The approximate memory that the row takes while it is dirty, in bytes. */
  memoryBytesWhileDirty = 0
  /** The size of the row that this version replaces in LevelDB (`Row.replacedBytes`). */
  replacedBytes: number | undefined
  /**
   * The number of the batch that writes, or wrote, this version to LevelDB. 0 if a read put the row into the
   * cache.
   */
  batchNumber = 0

  constructor(name: string, isCacheable: boolean) {
    this.name = name
    this.isCacheable = isCacheable
  }

  setHash(hash: RowHash | undefined): void {
    this.exists = hash !== undefined
    if (hash !== undefined)
      ({ 0: this.hashWord0, 1: this.hashWord1, 2: this.hashWord2, 3: this.hashWord3 } = hash)
  }
}

/**
 * A group of cached rows that are evicted together: the rows of one written batch, or rows that reads have
 * cached (batch number 0). `ringPosition` is where their values begin in the ring buffer.
 */
type CachedRowGroup = {
  readonly batchNumber: number
  readonly ringPosition: number
  readonly overlayRows: OverlayRow[]
}

/** The size of the row cache: 12 MiB in 24 blocks. A row that is larger than a block is not cached. */
const cacheSize = { blocks: 24, blockBytes: 512 * 1024 } as const

/**
 * Decides which rows are cached after they are read from LevelDB. Only one read in four caches its row. So a
 * hot row is cached soon, while rows that are read only once evict few others. A row above 16 KiB is never
 * cached, because it would evict too many rows. The cached rows are evicted in groups of 256.
 */
const readCachePolicy = { oneIn: 4, maxBytes: 16 * 1024, groupSize: 256 } as const

/** Work on a batch may yield to the event loop after every this many rows. */
const rowsPerStep = 1024

/**
 * The pointer to a row in a value file stores the row's hash only if the row has at least this many bytes. A
 * smaller row is cheap to read and hash again.
 */
const minRowBytesToStoreHash = 512

/**
 * A row is first dirty, then flushing while its batch is written, and then cached for some time. A recently
 * written row is likely to be read and written again. The cache then saves reading the row from LevelDB, and
 * hashing it again to subtract it from the digest.
 */
export class Overlay {
  /** The maximum number of cached rows. */
  maxCachedRows = defaultThresholds.cachedRows
  /**
   * Whether the large rows of a batch carry their `hash`, so that their pointers into value files can store
   * it.
   */
  batchesIncludeHashes = false
  readonly #overlayRows = new Map<string, OverlayRow>()
  /**
   * The number of the next batch, counted from 1 since the process started. `#dirtyRows` has the rows for
   * that batch.
   */
  #nextBatchNumber = 1
  #dirtyRows: OverlayRow[] = []
  #dirtyBytes = 0
  /** The rows that are being written. A row that has changed again meanwhile is in `#dirtyRows` too. */
  #flushingRows: readonly OverlayRow[] = []
  #flushingBytes = 0
  /** The rows that were passed to `append`, for the next batch and in the batch that is being written. */
  #appendedRows = { dirty: new PackedRows(), flushing: new PackedRows() }
  /**
   * One lookup function for each large command that has put only some of its rows so far. Given a row that
   * the command changes, the function returns the row's final content (see `showPendingChanges`).
   */
  #pendingChangeLookups: readonly ((name: string) => RowContent | undefined)[] = []
  readonly #observers = new Set<PutObserver>()
  readonly #ring = new ByteRing(cacheSize)
  /** The batches whose rows are cached, oldest first. Some of their rows have changed since. */
  readonly #cachedGroups: CachedRowGroup[] = []
  #cachedRowCount = 0
  /** The number of rows that were read from LevelDB, for sampling the reads that are cached. */
  #levelDbReadCount = 0

  /** The approximate memory of the dirty and flushing rows, in bytes. */
  get bytes(): number {
    return this.#dirtyBytes + this.#flushingBytes
  }

  /**
   * Returns the current content of the row with this name (`rowName`), or undefined if the caller must ask
   * LevelDB.
   */
  get(name: string): RowContent | undefined {
    for (const lookUp of this.#pendingChangeLookups) {
      const pendingContent = lookUp(name)
      if (pendingContent !== undefined) return pendingContent
    }
    return this.getIgnoringPendingChanges(name)
  }

  /**
   * Returns a predicate that tells whether a currently running large command changes a row. The predicate
   * keeps answering for the commands that were running at the time of this call, even after they have ended.
   */
  pendingChangePredicate(): (name: string) => boolean {
    const lookups = this.#pendingChangeLookups
    return (name) => lookups.some((lookUp) => lookUp(name) !== undefined)
  }

  /**
   * Tracks changes to these rows until the returned function is called. That function returns undefined if no
   * row has changed. Otherwise it returns a predicate that says whether a given row may have changed.
   */
  trackChanges(names: ReadonlySet<string>): () => ((name: string) => boolean) | undefined {
    const changedNames = new Set<string>()
    const unobserve = this.observePuts((name) => {
      if (names.has(name)) changedNames.add(name)
    })
    return () => {
      unobserve()
      if (changedNames.size === 0 && this.#pendingChangeLookups.length === 0) return undefined
      const isChangedByRunningCommand = this.pendingChangePredicate()
      return (name) => changedNames.has(name) || isChangedByRunningCommand(name)
    }
  }

  /** Calls `observer` for every row that is `put`, until the returned function is called. */
  observePuts(observer: PutObserver): () => void {
    this.#observers.add(observer)
    return () => this.#observers.delete(observer)
  }

  /**
   * Like `get`, but returns only rows that were actually `put`. It ignores the changes that a running large
   * command has announced with `showPendingChanges`, but has not put yet.
   */
  getIgnoringPendingChanges(name: string): RowContent | undefined {
    const overlayRow = this.#overlayRows.get(name)
    if (overlayRow === undefined) return undefined
    const { ringPosition, cachedBytes, value } = overlayRow
    if (ringPosition >= 0) return { value: this.#ring.read(ringPosition, cachedBytes) }
    return { value: value instanceof DeferredRow ? value.value : value }
  }

  /**
   * Returns the newest value of a row if that value is still waiting to be written to LevelDB. Returns
   * undefined for any other row, and for a deleted row.
   */
  unflushedValueOf(name: string): Uint8Array | DeferredRow | undefined {
    return this.#overlayRows.get(name)?.value
  }

  /**
   * Makes all changes of a large command visible to `get` at once, although the command puts its rows in
   * several steps. So no reader sees half of the command. `lookUp` returns the final content of a row that
   * the command changes, and undefined for any other row. Call the returned function when all rows have been
   * put.
   */
  showPendingChanges(lookUp: (name: string) => RowContent | undefined): () => void {
    this.#pendingChangeLookups = [...this.#pendingChangeLookups, lookUp]
    return () => {
      this.#pendingChangeLookups = this.#pendingChangeLookups.filter((otherLookUp) => otherLookUp !== lookUp)
    }
  }

  /**
   * Returns the dirty and flushing rows whose names are from `from`, inclusive, to `to`, exclusive, sorted by
   * name.
   */
  unflushedRowsWithin(from: string, to: string, isWanted?: (name: string) => boolean): readonly Row[] {
    const matchingRows = new Set<Pick<OverlayRow, 'name' | 'value'>>()
    for (const rowList of [this.#flushingRows, this.#dirtyRows]) {
      for (const overlayRow of rowList)
        if (overlayRow.name >= from && overlayRow.name < to && isWanted?.(overlayRow.name) !== false)
          matchingRows.add(overlayRow)
    }
    for (const rowList of Object.values(this.#appendedRows)) {
      if (!rowList.mayOverlap(from, to)) continue
      for (const row of rowList) {
        const name = rowName(asBuffer(row.key))
        if (name >= from && name < to && !this.#overlayRows.has(name) && isWanted?.(name) !== false)
          matchingRows.add({ name, value: row.value })
      }
    }
    return [...matchingRows].sort((left, right) => (left.name < right.name ? -1 : 1)).map(rowOf)
  }

  /**
   * Stores a new version of a row. Returns the hash of the previous version, or undefined if only LevelDB has
   * that version.
   *
   * - `value` is undefined for a delete.
   * - `hash` is the row's hash in the digest, if the row exists.
   * - `isCacheable` says whether the row is worth caching, because it may be looked up by name later.
   * - `replacedBytes` is the size of the row that it replaces in LevelDB (`Row.replacedBytes`).
   */
  put(
    name: string,
    value: Uint8Array | DeferredRow | undefined,
    hash: RowHash | undefined,
    isCacheable: boolean,
    replacedBytes?: number,
  ): PreviousHash | undefined {
    const bytes =
      rowOverheadBytes +
      2 * name.length +
      (value instanceof DeferredRow ? rowOverheadBytes : (value?.length ?? 0))
    this.#dirtyBytes += bytes
    if (this.#observers.size > 0) for (const observer of this.#observers) observer(name, value)
    const existingRow = this.#overlayRows.get(name)
    const overlayRow = existingRow ?? this.#addRow(name, isCacheable)
    if (overlayRow.batchNumber === this.#nextBatchNumber) this.#dirtyBytes -= overlayRow.memoryBytesWhileDirty
    else {
      overlayRow.batchNumber = this.#nextBatchNumber
      overlayRow.replacedBytes = existingRow === undefined ? replacedBytes : storedBytesOf(overlayRow)
      this.#dirtyRows.push(overlayRow)
    }
    const previousHash: PreviousHash | undefined = existingRow && {
      hash: overlayRow.exists
        ? [overlayRow.hashWord0, overlayRow.hashWord1, overlayRow.hashWord2, overlayRow.hashWord3]
        : undefined,
    }
    overlayRow.value = value
    overlayRow.ringPosition = -1
    overlayRow.memoryBytesWhileDirty = bytes
    overlayRow.setHash(hash)
    return previousHash
  }

  /**
   * Adds a small row whose key has never been used, at a fraction of the cost of `put`. Until the row is in
   * LevelDB, only `unflushedRowsWithin` finds it, and observers never see it. A later `put` replaces it.
   */
  append(key: Uint8Array, value: Uint8Array): void {
    this.#dirtyBytes += rowOverheadBytes + 2 * key.length + value.length
    this.#appendedRows.dirty.add(key, value)
  }

  #addRow(name: string, isCacheable: boolean): OverlayRow {
    const overlayRow = new OverlayRow(name, isCacheable)
    this.#overlayRows.set(name, overlayRow)
    return overlayRow
  }

  /**
   * Keeps a row out of the cache once it is written to LevelDB. Bulk changes use this, because their rows
   * will not be read again, and would evict useful rows.
   */
  skipCache(name: string): void {
    const overlayRow = this.#overlayRows.get(name)
    if (overlayRow !== undefined) overlayRow.isCacheable = false
  }

  /**
   * Takes all dirty rows for one batch, and returns a generator that builds their list in steps. Rows that
   * are put after this call go into the next batch.
   */
  takeDirtyRows(): Generator<void, Row[]> {
    this.#flushingRows = this.#dirtyRows
    this.#flushingBytes = this.#dirtyBytes
    this.#dirtyRows = []
    this.#dirtyBytes = 0
    this.#appendedRows = { dirty: new PackedRows(), flushing: this.#appendedRows.dirty }
    this.#nextBatchNumber += 1
    // The rest of the work is done in steps, during which later commands may update these row objects in
    // place. So the fields that the batch needs are copied now.
    const values = this.#flushingRows.map(({ value }) => value)
    const replacedSizes = this.#flushingRows.map(({ replacedBytes }) => replacedBytes)
    const hashes = this.#flushingRows.map(
      ({ value, hashWord0, hashWord1, hashWord2, hashWord3 }): RowHash | undefined =>
        this.batchesIncludeHashes && (value?.length ?? 0) >= minRowBytesToStoreHash
          ? [hashWord0, hashWord1, hashWord2, hashWord3]
          : undefined,
    )
    return listBatchRows(this.#appendedRows.flushing, this.#flushingRows, ({ name }, at) => {
      const value = values[at]
      if (!(value instanceof DeferredRow))
        return new RowWithLazyKey(name, value, replacedSizes[at], hashes[at])
      value.hash = hashes[at]
      return value
    })
  }

  /**
   * Moves the flushed rows into the cache. Call it when their batch is durable. Rows may be put and read
   * between the generator's steps.
   */
  *cacheFlushedRows(): Generator<void, void> {
    const batchNumber = this.#nextBatchNumber - 1
    const flushedRows = this.#flushingRows
    this.#flushingRows = []
    this.#appendedRows.flushing = new PackedRows()
    this.#flushingBytes = 0
    for (let from = 0; from < flushedRows.length; from += rowsPerStep) {
      if (from > 0) yield
      this.#cacheFlushedRowGroup(batchNumber, flushedRows.slice(from, from + rowsPerStep))
    }
  }

  #cacheFlushedRowGroup(batchNumber: number, flushedRowGroup: readonly OverlayRow[]): void {
    const rowsUnchangedSinceFlush = flushedRowGroup.filter(
      (overlayRow) => overlayRow.batchNumber === batchNumber,
    )
    const ringPosition = this.#ring.endPosition
    const overlayRows = rowsUnchangedSinceFlush.filter((overlayRow) => this.#cacheRow(overlayRow))
    if (overlayRows.length === 0) return
    this.#cachedGroups.push({ batchNumber, ringPosition, overlayRows })
    this.#cachedRowCount += overlayRows.length
    this.#evictOldest()
  }

  /**
   * Offers the cache a row that the caller has just read from LevelDB. Only a sample of such rows is cached.
   */
  offerToCache({ key, name }: RowLocation, value: Uint8Array): void {
    this.#levelDbReadCount += 1
    const { oneIn, maxBytes, groupSize } = readCachePolicy
    if (this.#levelDbReadCount % oneIn !== 0 || value.length > maxBytes || this.#overlayRows.has(name)) return
    let newestGroup = this.#cachedGroups.at(-1)
    if (
      newestGroup === undefined ||
      newestGroup.batchNumber !== 0 ||
      newestGroup.overlayRows.length === groupSize
    ) {
      newestGroup = { batchNumber: 0, ringPosition: this.#ring.endPosition, overlayRows: [] }
      this.#cachedGroups.push(newestGroup)
    }
    const overlayRow = this.#addRow(name, true)
    overlayRow.setHash(hashRow(key, value))
    overlayRow.ringPosition = this.#ring.write(value)
    overlayRow.cachedBytes = value.length
    newestGroup.overlayRows.push(overlayRow)
    this.#cachedRowCount += 1
    this.#evictOldest()
  }

  #evictOldest(): void {
    for (
      let oldestGroup = this.#cachedGroups[0];
      oldestGroup !== undefined;
      oldestGroup = this.#cachedGroups[0]
    ) {
      if (oldestGroup.ringPosition >= this.#ring.oldestPosition && this.#cachedRowCount <= this.maxCachedRows)
        break
      this.#cachedGroups.shift()
      this.#cachedRowCount -= oldestGroup.overlayRows.length
      for (const overlayRow of oldestGroup.overlayRows)
        if (overlayRow.batchNumber === oldestGroup.batchNumber) this.#overlayRows.delete(overlayRow.name)
    }
  }

  /** Caches a row that LevelDB now has. Returns false if the row is not cacheable or too large. */
  #cacheRow(overlayRow: OverlayRow): boolean {
    const { name, isCacheable, value } = overlayRow
    const size = value?.length ?? 0
    // Drop the reference to the value even if the row is not cached. `#cachedGroups` may still refer to this
    // row object, and would keep the value in memory.
    overlayRow.value = undefined
    if (!isCacheable || size > this.#ring.maxWriteBytes || value instanceof DeferredRow) {
      this.#overlayRows.delete(name)
      return false
    }
    if (value === undefined) return true
    overlayRow.ringPosition = this.#ring.write(value)
    overlayRow.cachedBytes = size
    return true
  }
}

/**
 * Lists the rows of a batch, and yields between steps. The appended rows come first, so that a later `put` wins.
 *
 * This is a top-level function to save memory. If it were nested in its caller, V8 would keep the function and
 * all rows that it captures until a full garbage collection.
 */
function* listBatchRows(
  appendedRows: PackedRows,
  overlayRows: readonly OverlayRow[],
  toBatchRow: (overlayRow: OverlayRow, at: number) => Row,
): Generator<void, Row[]> {
  const rows: Row[] = []
  for (const row of appendedRows) if (rows.push(row) % rowsPerStep === 0) yield
  for (let at = 0; at < overlayRows.length; at++) {
    rows.push(toBatchRow(overlayRows[at] as OverlayRow, at))
    if ((at + 1) % rowsPerStep === 0) yield
  }
  return rows
}

/**
 * A row that creates its key from its name on every access, so that a large batch does not keep a second copy
 * of all keys.
 */
class RowWithLazyKey {
  readonly value: Uint8Array | undefined
  readonly replacedBytes: number | undefined
  readonly hash: RowHash | undefined
  readonly #name: string

  constructor(
    name: string,
    value: Uint8Array | undefined,
    replacedBytes: number | undefined,
    hash: RowHash | undefined,
  ) {
    this.hash = hash
    this.#name = name
    this.replacedBytes = replacedBytes
    this.value = value
  }

  get key(): Buffer {
    const key = Buffer.allocUnsafe(this.#name.length)
    putLatin1(key, 0, this.#name)
    return key
  }
}

/**
 * Returns the size of this row as LevelDB has it, or will have it after the running batch. The size tells the
 * next batch whether the row may be in a value file. Undefined for a `DeferredRow`, because such a row goes
 * to a value file whatever its size.
 */
function storedBytesOf({ ringPosition, cachedBytes, value }: OverlayRow): number | undefined {
  if (ringPosition >= 0) return cachedBytes
  return value instanceof DeferredRow ? undefined : (value?.length ?? 0)
}

function rowOf({ name, value }: Pick<OverlayRow, 'name' | 'value'>): Row {
  return value instanceof DeferredRow ? value : { key: Buffer.from(name, 'latin1'), value }
}

// The approximate memory overhead of a row: a buffer, an object, the string of its key and a map entry.
const rowOverheadBytes = 300
