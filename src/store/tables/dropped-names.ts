// Remembers the names of dropped stores on which tokens still have grants, so that such a grant does not open
// a later store of the same name (`safety.md`, rule 39).
//
// A name is forgotten with its last grant. So the limit on the bytes of grants also bounds this table.

import type { Row } from '../engine/overlay.ts'
import { tableCodec, text } from '../rows/layout.ts'
import { tables } from '../rows/row-keys.ts'
import type { TokenTable } from './tokens.ts'

/** A row has no content, because its key is the name. */
export const droppedNameRows = tableCodec([tables.droppedNames], { name: text('utf8') }, 1, {})

export class DroppedNameTable {
  readonly #names: Set<string>
  /** The names whose row in LevelDB is out of date. */
  readonly #dirtyNames = new Set<string>()

  constructor(names: readonly string[]) {
    this.#names = new Set(names)
  }

  has(name: string): boolean {
    return this.#names.has(name)
  }

  names(): Iterable<string> {
    return this.#names
  }

  add(name: string): void {
    this.#names.add(name)
    this.#dirtyNames.add(name)
  }

  forget(name: string): void {
    if (this.#names.delete(name)) this.#dirtyNames.add(name)
  }

  /** Forgets the names that have lost their last grant. Call it after each command, when no token change is staged. */
  forgetUngranted(tokens: TokenTable): void {
    for (const name of tokens.takeUngrantedStores()) this.forget(name)
  }

  /** Yields the rows that have changed since the last call. Consume them all before the table changes again. */
  *takeDirtyRows(): Generator<Row, void> {
    for (const name of this.#dirtyNames)
      yield this.#names.has(name)
        ? droppedNameRows.encode({ name })
        : { key: droppedNameRows.keyOf({ name }), value: undefined }
    this.#dirtyNames.clear()
  }
}
