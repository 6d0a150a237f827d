// A file that says that the state has never caught up with the cluster. Such a state is not an old one: it lacks keys that have existed
// since before this node came. So it serves no read, not even a stale one, and a restart does not change that.

import { join } from 'node:path'
import type { Disk } from '../../store/disk/disk.ts'
import { readSmallFile, removeSmallFile, writeSmallFile } from '../../store/disk/small-file.ts'

type CatchUpMarkOptions = {
  readonly disk: Disk
  /** The node's data directory. */
  readonly directory: string
  readonly onNotice: (error: Error) => void
}

export class CatchUpMark {
  readonly #disk: Disk
  readonly #path: string
  readonly #onNotice: (error: Error) => void
  #isPending = false

  constructor({ disk, directory, onNotice }: CatchUpMarkOptions) {
    this.#onNotice = onNotice
    this.#disk = disk
    this.#path = join(directory, 'catching-up')
  }

  /** Whether the state has yet to catch up for the first time. */
  get isPending(): boolean {
    return this.#isPending
  }

  /** Call this only when the directory is locked. */
  async read(): Promise<void> {
    this.#isPending = (await readSmallFile(this.#disk, this.#path)) !== 'absent'
  }

  /** Call this before anything is applied to an empty state. */
  async begin(): Promise<void> {
    if (this.#isPending) return
    this.#isPending = true
    // A node on a full disk must still start.
    await writeSmallFile(this.#disk, this.#path, {}).catch((cause: unknown) => {
      this.#onNotice(new Error(`${this.#path} could not be written.`, { cause }))
    })
  }

  /** Call this when the state has caught up, durably. */
  async end(): Promise<void> {
    await removeSmallFile(this.#disk, this.#path)
    this.#isPending = false
  }
}
