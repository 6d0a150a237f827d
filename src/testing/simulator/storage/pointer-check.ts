// Checks rule 29 at the moment of a removal or a batch. A later read would miss most violations, because nobody reads old history.

import { basename } from 'node:path'
import type { Row } from '../../../store/engine/overlay.ts'
import { valueFilesRange } from '../../../store/rows/rows.ts'
import { decodePointer, decodeValueFile, isPointer } from '../../../store/values/value-pointer.ts'

/** One for each opening of a state. It knows the pointers that were written since then. */
export class PointerCheck {
  readonly #onViolation: (facts: string) => void
  /** By key in hex, the file that its durable row needs. */
  readonly #pointers = new Map<string, number>()
  #hasFailed = false

  constructor(onViolation: (facts: string) => void) {
    this.#onViolation = onViolation
  }

  /** `write` gives these rows to LevelDB. */
  async batch(rows: readonly Row[], write: () => Promise<void>): Promise<void> {
    if (this.#hasFailed) this.#onViolation('a batch follows one that failed')
    // Read before the write, because a deferred row is valid only until then.
    const pointers = rows.map(({ key, value }) => ({
      key: Buffer.from(key).toString('hex'),
      file: value && fileOf(key, value),
    }))
    try {
      await write()
    } catch (error) {
      this.#hasFailed = true
      throw error
    }
    for (const { key, file } of pointers) {
      if (file === undefined) this.#pointers.delete(key)
      else this.#pointers.set(key, file)
    }
  }

  removing(path: string): void {
    const removed = Number.parseInt(basename(path), 10)
    for (const [key, file] of this.#pointers) {
      if (file === removed) this.#onViolation(`${path} is removed while row ${key} needs it`)
    }
  }
}

/** The file that a pointer leads into, or whose size this row notes. */
function fileOf(key: Uint8Array, row: Uint8Array): number | undefined {
  if (isPointer(row)) return decodePointer(key, row).file
  const isNote = Buffer.compare(key, valueFilesRange.gte) >= 0 && Buffer.compare(key, valueFilesRange.lt) < 0
  return isNote ? decodeValueFile(key, row)[0] : undefined
}
