// Maintains the sum of the hashes of all replicated rows, on which the state's digest is based. Every change
// of a row goes through `RowWriter`, so that the sum stays correct.

import { asBuffer } from '../../runtime/bytes.ts'
import { rowName } from '../rows/record.ts'
import { hashRow, hexOf, type RowHash } from '../rows/row-hash.ts'
import type { DeferredRow } from './deferred-row.ts'
import { Overlay, type ReadonlyOverlay, type Row, type RowLocation } from './overlay.ts'

export type HashedDeferredRow = { readonly deferredRow: DeferredRow; readonly hash: RowHash }

/** The sum of an empty set of rows, in hex. */
export const emptySum = '0'.repeat(32)

/**
 * A sum of 128-bit row hashes. Each of the four 32-bit words is added separately, modulo 2^32. So the order
 * of the rows does not matter, and a row can be subtracted again.
 *
 * If a row is lost or altered on disk, the sum no longer matches the rows. Overwriting that row does not hide
 * the fault, because the write subtracts another hash than was once added.
 */
export class RowSum {
  readonly #words = new Int32Array(4)

  constructor(hex: string = emptySum) {
    const bytes = Buffer.from(hex, 'hex')
    for (let at = 0; at < 4; at++) this.#words[at] = bytes.readInt32BE(4 * at)
  }

  add(row: RowHash, sign: 1 | -1 = 1): void {
    for (let at = 0; at < 4; at++) this.#words[at] = (this.#words[at] ?? 0) + sign * (row[at] ?? 0)
  }

  remove(row: RowHash): void {
    this.add(row, -1)
  }

  get hex(): string {
    const [a = 0, b = 0, c = 0, d = 0] = this.#words
    return hexOf([a, b, c, d])
  }
}

/**
 * Writes replicated rows, and keeps the sum of their hashes up to date. All tables must write through this
 * class, so that the digest covers them. Only the metadata row bypasses it, because that row contains the
 * sum.
 */
export class RowWriter {
  readonly #overlay = new Overlay()
  readonly #rowHashSum: RowSum
  /**
   * The current hash of each row of the tables that are kept in memory, such as stores and tokens, by row
   * name. A write of such a row subtracts this hash from the sum. Each hash is packed into a string to save
   * memory.
   */
  readonly #hashesOfInMemoryRows = new Map<string, string>()

  constructor(sum: string) {
    this.#rowHashSum = new RowSum(sum)
  }

  /**
   * The write buffer with the rows that are not in LevelDB yet. Only the methods of this class may put rows
   * into it.
   */
  get overlay(): ReadonlyOverlay {
    return this.#overlay
  }

  /** The current sum of all row hashes, as 32 hex digits. */
  get sum(): string {
    return this.#rowHashSum.hex
  }

  /**
   * Records the hash of a row that was loaded from LevelDB into an in-memory table, so that `writeTableRow`
   * can subtract the hash when the row changes.
   */
  registerLoadedRow(key: Uint8Array, value: Uint8Array): void {
    this.#hashesOfInMemoryRows.set(rowName(asBuffer(key)), packHash(hashRow(key, value)))
  }

  /**
   * Replaces or deletes a row that the caller has fetched, and returns the hash of the previous row.
   * `previousRowOrHash` is the row that the caller has fetched, or its hash. If the overlay has the previous
   * row, the overlay's hash is used instead.
   */
  replace(
    { key, name }: RowLocation,
    row: Uint8Array | HashedDeferredRow | undefined,
    previousRowOrHash: Uint8Array | RowHash | undefined,
  ): RowHash | undefined {
    const isValueInMemory = row === undefined || row instanceof Uint8Array
    const hash = isValueInMemory ? row && hashRow(key, row) : row.hash
    if (hash !== undefined) this.#rowHashSum.add(hash)
    const replacedBytes =
      previousRowOrHash === undefined
        ? 0
        : previousRowOrHash instanceof Uint8Array
          ? previousRowOrHash.length
          : undefined
    const previousInOverlay = this.#overlay.put(
      name,
      isValueInMemory ? row : row.deferredRow,
      hash,
      true,
      replacedBytes,
    )
    const previousHash =
      previousInOverlay === undefined
        ? previousRowOrHash && asHash(key, previousRowOrHash)
        : previousInOverlay.hash
    if (previousHash !== undefined) this.#rowHashSum.remove(previousHash)
    return previousHash
  }

  /** Adds a row that does not exist yet. The row is not cached, because it will not be read soon. */
  add(name: string, value: Uint8Array | DeferredRow, hash: RowHash): void {
    this.#overlay.put(name, value, hash, false, 0)
    this.#rowHashSum.add(hash)
  }

  /** Like `add`, for a small row that nobody looks up by its name (`Overlay.append`). */
  append(key: Uint8Array, value: Uint8Array): void {
    this.#overlay.append(key, value)
    this.#rowHashSum.add(hashRow(key, value))
  }

  /** Deletes a row that the caller has not fetched. `previousRowOrHash` is the row's hash. */
  remove(name: string, previousRowOrHash: RowHash): void {
    this.#overlay.put(name, undefined, undefined, false)
    this.#rowHashSum.remove(previousRowOrHash)
  }

  /** Writes or deletes a row of an in-memory table. */
  writeTableRow(row: Row): void {
    const name = rowName(asBuffer(row.key))
    const previousHash = this.#hashesOfInMemoryRows.get(name)
    if (previousHash !== undefined) this.#rowHashSum.remove(unpackHash(previousHash))
    const hash = row.value === undefined ? undefined : hashRow(row.key, row.value)
    this.#overlay.put(name, row.value, hash, false)
    if (hash === undefined) {
      this.#hashesOfInMemoryRows.delete(name)
    } else {
      this.#hashesOfInMemoryRows.set(name, packHash(hash))
      this.#rowHashSum.add(hash)
    }
  }
}

const hashPackingBuffer = Buffer.alloc(16)

/**
 * Packs a hash into a string of 16 bytes. An array of four numbers would take 80 bytes, and the garbage
 * collector would have to visit it.
 */
function packHash(hash: RowHash): string {
  for (const [at, hashWord] of hash.entries()) hashPackingBuffer.writeInt32LE(hashWord, 4 * at)
  return hashPackingBuffer.toString('latin1')
}

function unpackHash(hash: string): RowHash {
  hashPackingBuffer.write(hash, 'latin1')
  return [
    hashPackingBuffer.readInt32LE(0),
    hashPackingBuffer.readInt32LE(4),
    hashPackingBuffer.readInt32LE(8),
    hashPackingBuffer.readInt32LE(12),
  ]
}

function asHash(key: Uint8Array, previousRowOrHash: Uint8Array | RowHash): RowHash {
  return previousRowOrHash instanceof Uint8Array ? hashRow(key, previousRowOrHash) : previousRowOrHash
}
