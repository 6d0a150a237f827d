// Checks that no LevelDB row points into a value file that has been removed (`safety.md`, rule 29). It
// records the pointers of every written batch, and checks them whenever a value file is removed. Waiting for
// a read to fail would miss most violations, because old history is rarely read.

import { basename } from 'node:path'
import type { Row } from '../../../store/engine/overlay.ts'
import { valueFilesRange } from '../../../store/rows/row-keys.ts'
import { decodePointer, decodeValueFile, isPointer } from '../../../store/values/value-pointer.ts'

/**
 * Tracks the pointers into value files that a node has written since it opened its state. A new instance is
 * created each time the state is opened.
 */
export class PointerCheck {
  readonly #onViolation: (details: string) => void
  /** For each key, in hex, the number of the value file that the key's durable row refers to. */
  readonly #fileNumberByKey = new Map<string, number>()
  #hasFailed = false

  constructor(onViolation: (details: string) => void) {
    this.#onViolation = onViolation
  }

  /** Runs `write`, which must write these rows to LevelDB, and records their pointers. */
  async trackBatch(rows: readonly Row[], write: () => Promise<void>): Promise<void> {
    if (this.#hasFailed) this.#onViolation('a batch follows one that failed')
    // Extract the pointers before the write. Some rows are encoded only on demand, and their bytes are no
    // longer available after the write.
    const pointers = rows.map(({ key, value }) => ({
      key: Buffer.from(key).toString('hex'),
      file: value && valueFileNumberOf(key, value),
    }))
    try {
      await write()
    } catch (error) {
      this.#hasFailed = true
      throw error
    }
    for (const { key, file: fileNumber } of pointers) {
      if (fileNumber === undefined) this.#fileNumberByKey.delete(key)
      else this.#fileNumberByKey.set(key, fileNumber)
    }
  }

  checkFileRemoval(path: string): void {
    const removedFileNumber = Number.parseInt(basename(path), 10)
    for (const [key, fileNumber] of this.#fileNumberByKey) {
      if (fileNumber === removedFileNumber) this.#onViolation(`${path} is removed while row ${key} needs it`)
    }
  }
}

/**
 * Returns the number of the value file that a row refers to, or undefined if there is none. Two kinds of rows
 * refer to a file: a pointer to a large row in the file, and the row that records the file's size.
 */
function valueFileNumberOf(key: Uint8Array, row: Uint8Array): number | undefined {
  if (isPointer(row)) return decodePointer(key, row).file
  const isFileSizeRow =
    Buffer.compare(key, valueFilesRange.gte) >= 0 && Buffer.compare(key, valueFilesRange.lt) < 0
  return isFileSizeRow ? decodeValueFile(key, row)[0] : undefined
}
