// Keeps large values out of memory when a command only moves them to the history or changes their expiry
// (`safety.md`, rule 22).
//
// A log entry of a few bytes can delete or renew gigabytes of values. The history needs the deleted values,
// and a renewed record needs its old value in a new row. Nothing is written to LevelDB until the entry ends,
// so all these rows would pile up in memory. But LevelDB still has the old values until the next batch. So
// the new rows only refer to them, and that batch reads them one at a time.

import { DeferredRow, minDeferredBytes } from '../engine/deferred-row.ts'
import type { HashedDeferredRow } from '../engine/digest.ts'
import type { StateLevel } from '../engine/level.ts'
import type { Overlay, RowLocation } from '../engine/overlay.ts'
import type { SlowReadDetector } from '../engine/slow-read-detector.ts'
import type { NewRecord } from '../model/operations.ts'
import type { RecordMetadata } from '../rows/history-rows.ts'
import {
  checkRecord,
  corruptStateError,
  encodeRecord,
  encodeRecordHeader,
  RecordView,
  readRecord,
  recordSize,
  revisionOf,
  type StoredRecord,
} from '../rows/record.ts'
import { hashRow, type RowHash } from '../rows/row-hash.ts'
import { hashInPointer, isPointer, metadataInPointer } from '../values/value-pointer.ts'

type StoredValuesOptions = {
  readonly database: Pick<StateLevel, 'getSync' | 'stored'>
  readonly overlay: Pick<Overlay, 'getIgnoringPendingChanges' | 'unflushedValueOf'>
  /** How many more bytes may wait in memory for the next batch. */
  readonly freeOverlayBytes: () => number
  /** See `KeyIndex.hasNoRow`. */
  readonly hasNoRow: (name: string) => boolean
  /** Times the reads of records, so that a scan notices when the rows that it finds are not in memory. */
  readonly slowReads: Pick<SlowReadDetector, 'timeRead'>
  /** Called with the error of a failed read. Returns the error to throw. */
  readonly onError: (error: unknown) => unknown
}

/** The current record of a key, before a command changes it. */
export type PreviousRecord = Omit<StoredRecord, 'value'> & {
  /**
   * The value, or undefined if no command needs it. Each access may read the disk, and must happen before the
   * value is replaced.
   */
  readonly value: Uint8Array | undefined
  /** The size of the value in bytes. */
  readonly size: number
  /** The record's row, or only the row's hash in the digest. */
  readonly row: Uint8Array | RowHash
}

/**
 * The row of a record whose expiry has changed but whose value has not. The bytes of the row are `header`
 * followed by `recordValue`.
 */
export type RenewedRow = HashedDeferredRow & { readonly header: Buffer; readonly recordValue: Uint8Array }

/** The fields of a record that a touch can change. */
type ExpiryChangeFields = Pick<StoredRecord, 'revision' | 'expires' | 'leased'>

/**
 * Loads a row that has the value of a key at this revision. Several changes of a key's expiry share one
 * loader, because they all keep the same value.
 */
type RowLoader = (revision: number) => Uint8Array

/**
 * Verifies the checksum of a record's row, or of its pointer into a value file, and returns the record's
 * metadata. Returns undefined for a pointer that an earlier version wrote, because such a pointer contains no
 * metadata.
 */
export function checkedMetadataOf(key: Buffer, storedRow: Uint8Array): RecordMetadata | undefined {
  return isPointer(storedRow)
    ? metadataInPointer(key, storedRow)
    : new RecordView(checkRecord(key, storedRow))
}

/** A record whose value and row are read from the disk on first use, unless they are already in memory. */
export class FetchedRecord {
  readonly revision: number
  readonly createdRevision: number
  readonly expires: number | undefined
  readonly leased: true | undefined
  readonly contentType: string
  readonly size: number
  /**
   * Whether the command may read the value. The flag can decide the command's outcome, and every member must
   * reach the same outcome. So it must not depend on whether this node happens to have the value in memory.
   */
  mayReadValue = false
  /** The row, or only its hash if the row was read but not kept in memory. */
  rowOrHash: Uint8Array | RowHash | undefined
  /**
   * The row's hash, if the pointer to its value file contains the hash. Replacing a record needs only that
   * hash, to update the digest, so the value need not be read.
   */
  readonly hash: RowHash | undefined
  readonly #location: RowLocation
  readonly #storedValues: StoredValues

  /** `storedRow` is the record's verified row, or its pointer into a value file. */
  constructor(
    location: RowLocation,
    metadata: RecordMetadata,
    storedRow: Uint8Array,
    storedValues: StoredValues,
  ) {
    this.hash = hashInPointer(storedRow)
    this.revision = metadata.revision
    this.createdRevision = metadata.createdRevision
    this.expires = metadata.expires
    this.leased = metadata.leased
    this.contentType = metadata.contentType
    this.size = metadata.size
    this.#location = location
    this.#storedValues = storedValues
  }

  get value(): Uint8Array | undefined {
    if (!this.mayReadValue) return undefined
    const { rowOrHash } = this
    return readRecord(
      rowOrHash instanceof Uint8Array
        ? rowOrHash
        : this.#storedValues.readRowSync(this.#location, this.revision),
    ).value
  }

  get row(): Uint8Array | RowHash {
    this.rowOrHash ??=
      this.hash ?? hashRow(this.#location.key, this.#storedValues.readRowSync(this.#location, this.revision))
    return this.rowOrHash
  }
}

/** Reads the rows of current records on demand. Call each method before the record changes in the overlay. */
export class StoredValues {
  readonly #options: StoredValuesOptions
  readonly #rowLoaders = new WeakMap<DeferredRow, RowLoader>()

  constructor(options: StoredValuesOptions) {
    this.#options = options
  }

  /**
   * Whether a row of this size may stay in memory, in addition to the `retainedBytes` that the caller already
   * keeps.
   */
  fitsInMemory(bytes: number, retainedBytes = 0): boolean {
    return bytes < minDeferredBytes || retainedBytes + bytes <= this.#options.freeOverlayBytes()
  }

  /**
   * Reads a record synchronously, even if a tombstone hides it. The read is usually fast, because the
   * record was fetched or indexed a short time ago.
   */
  readRecordSync(location: RowLocation): RecordView | FetchedRecord | undefined {
    const { database, overlay, hasNoRow, slowReads, onError } = this.#options
    const { key, name } = location
    const overlayRow = overlay.getIgnoringPendingChanges(name)
    if (overlayRow !== undefined) return overlayRow.value && new RecordView(overlayRow.value)
    if (hasNoRow(name)) return undefined
    try {
      const rowOrPointer = slowReads.timeRead(() => (database.stored ?? database).getSync(key))
      if (rowOrPointer === undefined) return undefined
      if (!isPointer(rowOrPointer)) return new RecordView(checkRecord(key, rowOrPointer))
      const metadata = metadataInPointer(key, rowOrPointer)
      if (metadata !== undefined) return new FetchedRecord(location, metadata, rowOrPointer, this)
      return new RecordView(checkRecord(key, database.getSync(key) ?? rowOrPointer))
    } catch (error) {
      throw onError(error)
    }
  }

  /**
   * Reads the row of a key's current record, whose revision is `revision`. Use only the value in the row. The
   * expiry in the row may be out of date, because a change of the expiry may not have reached LevelDB yet.
   */
  readRowSync(location: RowLocation, revision: number): Uint8Array {
    return this.#rowLoaderOf(location, revision)(revision)
  }

  /**
   * Returns the row of a record that is being replaced or removed, so that the history or the watch log can
   * keep it. If memory is short, the result is a deferred row, which reads its value from LevelDB later.
   */
  rowOfReplacedRecord(location: RowLocation, record: PreviousRecord): Uint8Array | DeferredRow {
    const { row, revision, contentType, size, expires, leased } = record
    if (row instanceof Uint8Array && this.fitsInMemory(row.length)) return row
    const unflushedRow = this.#options.overlay.unflushedValueOf(location.name)
    if (unflushedRow instanceof Uint8Array) return unflushedRow
    const loadRow = this.#rowLoaderOf(location, revision)
    const hash = row instanceof Uint8Array ? undefined : row
    return deferredRowOf(
      location.name,
      loadRow,
      { revision, expires, leased },
      recordSize(contentType, size),
      hash,
    )
  }

  /**
   * Builds the row for a record whose expiry changes. If memory is short, it returns a deferred row, which
   * leaves the value on disk. Otherwise it returns undefined, and the caller puts the whole row into the
   * overlay.
   */
  deferRenewedRow(location: RowLocation, before: PreviousRecord, after: NewRecord): RenewedRow | undefined {
    const { key, name } = location
    const rowBytes = recordSize(before.contentType, before.size)
    if (this.fitsInMemory(rowBytes)) return undefined
    // The old row may still be in the overlay, with its value in memory. If the revision stays the same, the
    // new row just takes the old row's place there. Leaving the value on disk would then save no memory.
    if (
      after.revision === before.revision &&
      this.#options.overlay.unflushedValueOf(name) instanceof Uint8Array
    )
      return undefined
    // `after.value` is a getter that may read the disk on each access. The copy calls it only once.
    const record = { ...after }
    const header = encodeRecordHeader(key, record)
    const { revision, expires, leased } = new RecordView(header)
    const loadRow = this.#rowLoaderOf(location, before.revision)
    const row = deferredRowOf(name, loadRow, { revision, expires, leased }, rowBytes)
    this.#rowLoaders.set(row, loadRow)
    return { deferredRow: row, hash: hashRow(key, header, record.value), header, recordValue: record.value }
  }

  #rowLoaderOf({ name }: RowLocation, revision: number): RowLoader {
    const unflushedRow = this.#options.overlay.unflushedValueOf(name)
    if (unflushedRow instanceof Uint8Array) return () => unflushedRow
    return (
      (unflushedRow && this.#rowLoaders.get(unflushedRow)) ??
      ((latestRevision) => this.#readStoredRow(Buffer.from(name, 'latin1'), revision, latestRevision))
    )
  }

  /**
   * Reads a record's row from LevelDB, for its value. The record may have got newer revisions that changed
   * only its expiry, and LevelDB may have any of them. So every revision from `oldestRevision` to `revision`
   * is accepted.
   */
  #readStoredRow(key: Buffer, oldestRevision: number, revision: number): Uint8Array {
    const { database, onError } = this.#options
    try {
      const row = database.getSync(key)
      const storedRevision = row === undefined ? 0 : revisionOf(checkRecord(key, row))
      if (row !== undefined && storedRevision >= oldestRevision && storedRevision <= revision) return row
      throw corruptStateError(`the record of revision ${revision} is missing`)
    } catch (error) {
      throw onError(error)
    }
  }
}

/** Returns a deferred row that loads its value from `loadRow` and combines the value with this metadata. */
function deferredRowOf(
  name: string,
  loadRow: RowLoader,
  metadata: ExpiryChangeFields,
  length: number,
  hashBeforeMove?: RowHash,
): DeferredRow {
  const loadUpdatedRow = () => {
    const storedRow = loadRow(metadata.revision)
    const storedRecord = readRecord(storedRow)
    const hasSameMetadata =
      storedRecord.revision === metadata.revision &&
      storedRecord.expires === metadata.expires &&
      storedRecord.leased === metadata.leased
    return hasSameMetadata
      ? storedRow
      : encodeRecord(Buffer.from(name, 'latin1'), { ...storedRecord, ...metadata })
  }
  return new DeferredRow({ name, length, hashBeforeMove, load: loadUpdatedRow })
}
