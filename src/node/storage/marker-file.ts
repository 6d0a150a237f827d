// A boolean flag that survives a restart. The flag is set if a file with the flag's name exists in the data
// directory.

import { join } from 'node:path'
import { readSmallFile, removeSmallFile, writeSmallFile } from '../../store/disk/small-file.ts'
import type { DataDirectory } from './data-directory.ts'

export class MarkerFile {
  readonly #data: DataDirectory
  readonly #path: string
  #isSet = false

  constructor(name: string, data: DataDirectory) {
    this.#data = data
    this.#path = join(data.directory, name)
  }

  get isSet(): boolean {
    return this.#isSet
  }

  /** Loads the flag from the disk. Call this only when the directory is locked. */
  async read(): Promise<void> {
    this.#isSet = (await readSmallFile(this.#data.disk, this.#path)) !== 'absent'
  }

  /** Sets the flag and writes its file. Never rejects, because a node on a full disk must still start. */
  async set(): Promise<void> {
    if (this.#isSet) return
    this.#isSet = true
    await writeSmallFile(this.#data.disk, this.#path, {}).catch((cause: unknown) => {
      this.#data.onNotice(new Error(`${this.#path} could not be written.`, { cause }))
    })
  }

  async remove(): Promise<void> {
    await removeSmallFile(this.#data.disk, this.#path)
    this.#isSet = false
  }
}
