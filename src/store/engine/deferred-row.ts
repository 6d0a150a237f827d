// A row that waits to be written to LevelDB, but whose value is not kept in memory. When the value is needed,
// it is derived from a record that is already in LevelDB.

import type { RowHash } from '../rows/row-hash.ts'

/**
 * A row below this size in bytes always keeps its value in memory, because a `DeferredRow` object would take
 * as much memory as the value.
 */
export const minDeferredBytes = 256

/**
 * A row that loads its value on demand from an existing record in LevelDB. The row is valid until a batch
 * replaces or deletes that record's value. Its keys are stored as strings (`rowName`), because the overlay
 * has the same strings anyway, so they take no extra memory.
 */
export class DeferredRow {
  /** The size of `value` in bytes. */
  readonly length: number
  /**
   * The hash that the row had under its previous key, if known. A large row is in a value file, and LevelDB
   * has a pointer to it. If the pointer under the previous key has this hash, the batch copies that pointer
   * to the new key, and need not read the value.
   */
  readonly hashBeforeMove: RowHash | undefined
  /**
   * The hash that this row adds to the state's digest. The overlay sets the field when it puts the row into a
   * LevelDB batch.
   */
  hash: RowHash | undefined
  readonly #name: string
  readonly #formerName: string | undefined
  readonly #loadValue: () => Uint8Array

  constructor(options: {
    readonly name: string
    readonly formerName?: string
    readonly length: number
    readonly hashBeforeMove?: RowHash | undefined
    readonly load: () => Uint8Array
  }) {
    this.#name = options.name
    this.#formerName = options.formerName
    this.length = options.length
    this.hashBeforeMove = options.hashBeforeMove
    this.#loadValue = options.load
  }

  get key(): Buffer {
    return Buffer.from(this.#name, 'latin1')
  }

  /** The key under which LevelDB may already have this value (`Row.movedFrom`). */
  get movedFrom(): Uint8Array | undefined {
    return this.#formerName === undefined ? undefined : Buffer.from(this.#formerName, 'latin1')
  }

  /**
   * Reads the value from disk on every access. Callers must not keep the values of many deferred rows in
   * memory at once.
   */
  get value(): Uint8Array {
    return this.#loadValue()
  }

  /** Returns a deferred row with the same value under another row name. */
  withRowName(name: string): DeferredRow {
    const { length, hashBeforeMove } = this
    return new DeferredRow({ name, formerName: this.#name, length, hashBeforeMove, load: this.#loadValue })
  }
}
