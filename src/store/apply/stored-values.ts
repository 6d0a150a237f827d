// Leaves values on the disk that a command only moves or renews (`safety.md`, rule 22).
//
// No batch is written within an entry, and an entry of a few bytes can delete or renew gigabytes. The history needs the deleted values, and
// a renewed record needs its old value. LevelDB has both until the next batch, so that batch can read them one at a time.

import { DeferredRow, minDeferredBytes } from '../rows/deferred-row.ts'
import type { Rows } from '../rows/level.ts'
import type { Overlay, RowLocation } from '../rows/overlay.ts'
import {
  checkRecord,
  encodeRecord,
  readRecord,
  recordSize,
  revisionOf,
  StateDamagedError,
  type StoredRecord,
} from '../rows/record.ts'
import type { RowHash } from '../rows/row-hash.ts'

type StoredValuesOptions = {
  readonly level: Pick<Rows, 'getSync'>
  readonly overlay: Pick<Overlay, 'unwritten'>
  /** How many more bytes may wait in memory for the next batch. */
  readonly freeBytes: () => number
  /** Called with the error of a read. Returns the error to throw. */
  readonly onError: (error: unknown) => unknown
}

/** The present record of a key, with its row or only the hash of the row. `size` is the size of the value in bytes. */
type PresentRecord = Pick<StoredRecord, 'revision' | 'contentType' | 'expires' | 'leased'> & {
  readonly size: number
  readonly row: Uint8Array | RowHash
}

/** Call each method before the record changes in the overlay. */
export class StoredValues {
  readonly #options: StoredValuesOptions

  constructor(options: StoredValuesOptions) {
    this.#options = options
  }

  /** Whether a row of this size may stay in memory, in addition to `heldBytes` that the caller holds. */
  fits(bytes: number, heldBytes = 0): boolean {
    return bytes < minDeferredBytes || heldBytes + bytes <= this.#options.freeBytes()
  }

  /** Reads the row of the present record, which has this revision. A renewal may be missing in it, if the overlay has one. */
  row({ key, name }: RowLocation, revision: number): Uint8Array {
    return this.#options.overlay.unwritten(name) ?? this.#read(key, revision)
  }

  /** The row that the history takes over when this record is replaced or removed. */
  replaced({ name }: RowLocation, record: PresentRecord): Uint8Array | DeferredRow {
    const { row, revision, contentType, size, expires, leased } = record
    if (row instanceof Uint8Array && this.fits(row.length)) return row
    const load = () => {
      const key = Buffer.from(name, 'latin1')
      const stored = this.#read(key, revision)
      const read = readRecord(stored)
      // A renewal of the record may still wait for its batch.
      return read.expires === expires && read.leased === leased
        ? stored
        : encodeRecord(key, { ...read, expires, leased })
    }
    const length = recordSize(contentType, size)
    return this.#options.overlay.unwritten(name) ?? new DeferredRow({ name, length, load })
  }

  /** What waits in the overlay instead of `row`, which only changes the expiry of a record. Undefined if `row` itself must wait. */
  renewed({ key, name }: RowLocation, row: Uint8Array): DeferredRow | undefined {
    if (this.fits(row.length) || this.#options.overlay.unwritten(name) !== undefined) return undefined
    const { revision, expires, leased } = readRecord(row)
    const load = () => encodeRecord(key, { ...readRecord(this.#read(key, revision)), expires, leased })
    return new DeferredRow({ name, length: row.length, load })
  }

  #read(key: Buffer, revision: number): Uint8Array {
    const { level, onError } = this.#options
    try {
      const row = level.getSync(key)
      if (row !== undefined && revisionOf(checkRecord(key, row)) === revision) return row
      throw new StateDamagedError(
        `The state on this disk is damaged: the record of revision ${revision} is missing.`,
      )
    } catch (error) {
      throw onError(error)
    }
  }
}
