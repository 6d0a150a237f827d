// Tracks how many bytes of deleted rows still occupy LevelDB's tables, and in which key range. Only a
// compaction frees these bytes, and LevelDB compacts on its own only while it is written to. So an idle node
// uses these numbers to start a compaction itself.

import type { KeySpan } from '../leveldb/compaction-steps.ts'

export class DeadRowTracker {
  /** The names (`rowName`) of the first and the last dead row. */
  #firstRowName = ''
  #lastRowName = ''
  #bytes = 0

  /** The size of the dead rows before compression. Values in value files count too. */
  get bytes(): number {
    return this.#bytes
  }

  get span(): KeySpan {
    return {
      first: Buffer.from(this.#firstRowName, 'latin1'),
      last: Buffer.from(this.#lastRowName, 'latin1'),
    }
  }

  /** Called when the row with this name is deleted or shrinks. `bytes` is the size that became dead. */
  add(name: string, bytes: number): void {
    if (this.#bytes === 0 || name < this.#firstRowName) this.#firstRowName = name
    if (this.#bytes === 0 || name > this.#lastRowName) this.#lastRowName = name
    this.#bytes += bytes
  }

  /** Returns the key span of the dead rows, and resets the count. */
  takeSpan(): KeySpan {
    this.#bytes = 0
    return this.span
  }
}
