// The digest of the state: a sum of one hash for each replicated row. All changes of rows go through this file, so that the sum changes
// with them.

import { asBuffer } from '../../runtime/bytes.ts'
import { rowName } from '../rows/record.ts'
import { hashRow, hexOf, type RowHash } from '../rows/row-hash.ts'
import type { DeferredRow } from './deferred-row.ts'
import { Overlay, type Row } from './overlay.ts'
import { RowHashes } from './row-hashes.ts'

/** The sum of no rows. */
export const emptySum = '0'.repeat(32)

/**
 * A sum of row hashes, each lane modulo 2^32. So the order of the rows does not matter, and a row can be taken out again. A row that is
 * missing, old or damaged leaves the sum wrong permanently, even if the row is overwritten later.
 */
export class RowSum {
  #a: number
  #b: number
  #c: number
  #d: number

  constructor(hex: string = emptySum) {
    const bytes = Buffer.from(hex, 'hex')
    this.#a = bytes.readInt32BE(0)
    this.#b = bytes.readInt32BE(4)
    this.#c = bytes.readInt32BE(8)
    this.#d = bytes.readInt32BE(12)
  }

  add(row: RowHash): void {
    this.#a = (this.#a + row[0]) | 0
    this.#b = (this.#b + row[1]) | 0
    this.#c = (this.#c + row[2]) | 0
    this.#d = (this.#d + row[3]) | 0
  }

  remove(row: RowHash): void {
    this.#a = (this.#a - row[0]) | 0
    this.#b = (this.#b - row[1]) | 0
    this.#c = (this.#c - row[2]) | 0
    this.#d = (this.#d - row[3]) | 0
  }

  get hex(): string {
    return hexOf([this.#a, this.#b, this.#c, this.#d])
  }
}

/**
 * The only way by which replicated rows change, so that no table can be forgotten in the digest. The first row is the exception, because it
 * holds the sum.
 */
export class Ledger {
  readonly #overlay = new Overlay()
  readonly #sum: RowSum
  /** The hash of each row of the tables that are kept in memory. */
  readonly #kept = new RowHashes()

  constructor(sum: string) {
    this.#sum = new RowSum(sum)
  }

  /** The rows that wait for LevelDB. They change only through the methods of this class. */
  get overlay(): Omit<Overlay, 'put'> {
    return this.#overlay
  }

  /** The sum of all rows as they are now, as 32 hex digits. */
  get sum(): string {
    return this.#sum.hex
  }

  /** Takes a row that LevelDB already has, of a table that is kept in memory. Such a table changes by `write`. */
  load(key: Uint8Array, value: Uint8Array): void {
    this.#kept.set(rowName(asBuffer(key)), hashRow(key, value))
  }

  /**
   * Changes a row that was fetched. `before`: the previous value, or its hash. It is ignored if the overlay knows the previous version.
   * `deferred` results in the same bytes as `row`, and waits in the overlay instead. Returns the hash of the previous row.
   */
  replace(
    name: string,
    row: Row,
    before: Uint8Array | RowHash | undefined,
    deferred?: DeferredRow,
  ): RowHash | undefined {
    const { key, value } = row
    const hash = value === undefined ? undefined : hashRow(key, value)
    if (hash !== undefined) this.#sum.add(hash)
    const replacedBytes = before === undefined ? 0 : before instanceof Uint8Array ? before.length : undefined
    const known = this.#overlay.put(name, deferred ?? value, hash, true, replacedBytes)
    const old = known === undefined ? before && asHash(key, before) : known.hash
    if (old !== undefined) this.#sum.remove(old)
    return old
  }

  /** Adds a row that does not exist yet, and that will not be read soon. */
  add(name: string, value: Uint8Array | DeferredRow, hash: RowHash): void {
    this.#overlay.put(name, value, hash, false, 0)
    this.#sum.add(hash)
  }

  /** Deletes a row that was not fetched. `before` is its hash. */
  remove(name: string, before: RowHash): void {
    this.#overlay.put(name, undefined, undefined, false)
    this.#sum.remove(before)
  }

  /** Changes a row of a table that is kept in memory. */
  write(row: Row): void {
    const name = rowName(asBuffer(row.key))
    const before = this.#kept.get(name)
    if (before !== undefined) this.#sum.remove(before)
    const hash = row.value === undefined ? undefined : hashRow(row.key, row.value)
    this.#overlay.put(name, row.value, hash, false)
    if (hash === undefined) {
      this.#kept.delete(name)
    } else {
      this.#kept.set(name, hash)
      this.#sum.add(hash)
    }
  }
}

function asHash(key: Uint8Array, before: Uint8Array | RowHash): RowHash {
  return before instanceof Uint8Array ? hashRow(key, before) : before
}
