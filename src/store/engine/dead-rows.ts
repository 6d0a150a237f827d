// Counts what deletes leave behind in LevelDB's tables. LevelDB frees it only in a compaction, and compacts only when it is written to.

import type { KeySpan } from '../leveldb/compaction-steps.ts'

export class DeadRows {
  /** The names of the first and the last row (`rowName`). */
  #first = ''
  #last = ''
  #bytes = 0

  /** Their size before compression. Values in value files count too. */
  get bytes(): number {
    return this.#bytes
  }

  get span(): KeySpan {
    return { first: Buffer.from(this.#first, 'latin1'), last: Buffer.from(this.#last, 'latin1') }
  }

  /** Called when the row with this name is deleted, or becomes smaller by so many bytes. */
  add(name: string, bytes: number): void {
    if (this.#bytes === 0 || name < this.#first) this.#first = name
    if (this.#bytes === 0 || name > this.#last) this.#last = name
    this.#bytes += bytes
  }

  /** Returns their span, and begins to count again. */
  take(): KeySpan {
    this.#bytes = 0
    return this.span
  }
}
