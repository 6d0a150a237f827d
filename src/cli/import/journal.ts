// Records the progress of an import in `FILE.import`, so that the same command resumes after an interruption.

import { createHash } from 'node:crypto'
import { readFile, rename, rm, writeFile } from 'node:fs/promises'

import { hasCode } from '../../store/disk/disk.ts'

/**
 * How far an import has progressed. Each row that has been handled is counted once: in `keys` if it was
 * written, and otherwise in `expired` or `kept`.
 */
export type ImportPosition = {
  readonly keys: number
  readonly expired: number
  /** The number of rows that `--if-absent` skipped because their key existed. */
  readonly kept: number
  /** The location of the last handled row in the source. */
  readonly location: string
  /** Present while the handled rows are being set again, because somebody has undone them. */
  readonly isUndone?: true
}

export class ResumeJournal {
  readonly #path: string
  readonly #identityHash: string
  readonly #warn: (message: string) => void
  #isWritable = true

  /**
   * `importIdentity` contains everything that must be unchanged for a saved position to stay valid, such as
   * the cluster and the file's size.
   */
  constructor(file: string, importIdentity: unknown, warn: (message: string) => void) {
    this.#path = `${file}.import`
    this.#identityHash = createHash('sha256').update(JSON.stringify(importIdentity)).digest('hex')
    this.#warn = warn
  }

  /**
   * Returns the saved position. Returns undefined if the journal is missing, corrupt, or from another import.
   * The import then starts over.
   */
  async read(): Promise<ImportPosition | undefined> {
    try {
      const { work: savedIdentityHash, done: position } = Object(
        JSON.parse(await readFile(this.#path, 'utf8')),
      )
      return savedIdentityHash === this.#identityHash ? position : undefined
    } catch (error) {
      if (!(error instanceof SyntaxError) && !hasCode(error, 'ENOENT')) this.#disableAfterError(error)
      return undefined
    }
  }

  async write(position: ImportPosition): Promise<void> {
    if (!this.#isWritable) return
    try {
      await writeFile(`${this.#path}.new`, JSON.stringify({ work: this.#identityHash, done: position }))
      await rename(`${this.#path}.new`, this.#path)
    } catch (error) {
      this.#disableAfterError(error)
    }
  }

  async remove(): Promise<void> {
    await rm(this.#path, { force: true }).catch((error: unknown) => this.#disableAfterError(error))
  }

  /**
   * Turns the journal off after a file system error, because a read-only or full directory must not stop an
   * import.
   */
  #disableAfterError(error: unknown): void {
    if (!(error instanceof Error && 'syscall' in error && 'code' in error)) throw error
    if (this.#isWritable)
      this.#warn(`Cannot use ${this.#path} (${error.code}), so an interrupted import will start over.`)
    this.#isWritable = false
  }
}
