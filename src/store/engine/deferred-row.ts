// A row that waits for a batch without its bytes, because they can be made from a record that LevelDB has.

import type { RowHash } from '../rows/row-hash.ts'

/** A smaller row is never deferred, because it takes no more memory than its replacement would. In bytes. */
export const minDeferredBytes = 256

/**
 * It is valid until a batch that replaces or deletes the value of that record is written. It has its keys as names (`rowName`), because the
 * overlay has these strings anyway.
 */
export class DeferredRow {
  /** The size of `value` in bytes. */
  readonly length: number
  /** The hash of `value` under its first name, if that is known. So a batch can move the row without reading it. */
  readonly movedHash: RowHash | undefined
  /** See `Row`. The overlay sets it when a batch takes the row. */
  hash: RowHash | undefined
  readonly #name: string
  readonly #formerName: string | undefined
  readonly #load: () => Uint8Array

  constructor(options: {
    readonly name: string
    readonly formerName?: string
    readonly length: number
    readonly movedHash?: RowHash | undefined
    readonly load: () => Uint8Array
  }) {
    this.#name = options.name
    this.#formerName = options.formerName
    this.length = options.length
    this.movedHash = options.movedHash
    this.#load = options.load
  }

  get key(): Buffer {
    return Buffer.from(this.#name, 'latin1')
  }

  /** See `Row`. */
  get movedFrom(): Uint8Array | undefined {
    return this.#formerName === undefined ? undefined : Buffer.from(this.#formerName, 'latin1')
  }

  /** Reads the disk at every access. Callers must not hold the values of many such rows at once. */
  get value(): Uint8Array {
    return this.#load()
  }

  /** The same bytes under another name. */
  movedTo(name: string): DeferredRow {
    const { length, movedHash } = this
    return new DeferredRow({ name, formerName: this.#name, length, movedHash, load: this.#load })
  }
}
