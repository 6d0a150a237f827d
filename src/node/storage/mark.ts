// A file whose existence says something about the state, so that a restart does not change it.

import { join } from 'node:path'
import type { Disk } from '../../store/disk/disk.ts'
import { readSmallFile, removeSmallFile, writeSmallFile } from '../../store/disk/small-file.ts'

type MarkOptions = {
  readonly disk: Disk
  /** The node's data directory. */
  readonly directory: string
  readonly onNotice: (error: Error) => void
}

export class Mark {
  readonly #disk: Disk
  readonly #path: string
  readonly #onNotice: (error: Error) => void
  #isSet = false

  constructor(name: string, { disk, directory, onNotice }: MarkOptions) {
    this.#onNotice = onNotice
    this.#disk = disk
    this.#path = join(directory, name)
  }

  get isSet(): boolean {
    return this.#isSet
  }

  /** Call this only when the directory is locked. */
  async read(): Promise<void> {
    this.#isSet = (await readSmallFile(this.#disk, this.#path)) !== 'absent'
  }

  /** Never rejects, because a node on a full disk must still start. */
  async set(): Promise<void> {
    if (this.#isSet) return
    this.#isSet = true
    await writeSmallFile(this.#disk, this.#path, {}).catch((cause: unknown) => {
      this.#onNotice(new Error(`${this.#path} could not be written.`, { cause }))
    })
  }

  async remove(): Promise<void> {
    await removeSmallFile(this.#disk, this.#path)
    this.#isSet = false
  }
}
