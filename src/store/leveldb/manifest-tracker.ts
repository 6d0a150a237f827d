// Notices that the files of an open LevelDB were deleted, moved away or replaced by a copy. LevelDB would go on
// writing into files that no later start finds (`safety.md`, rule 1).
//
// The MANIFEST stands for all files, because LevelDB appends to the same one until it is closed. LOCK would not
// do: its deletion is harmless, and closing a second descriptor of it would release LevelDB's lock.

import { join } from 'node:path'
import type { DiskFile, TrackedPath } from '../disk/disk.ts'
import { realDisk } from '../disk/real-disk.ts'
import { readFileFrom } from './level-files.ts'

export class ManifestTracker implements TrackedPath {
  #file: DiskFile | undefined
  #path: TrackedPath | undefined
  /** Outlasts a reopening of LevelDB, after which the open value files would still be the deleted ones. */
  #wasGone = false

  /** Call this whenever LevelDB has been opened. */
  async start(directory: string): Promise<void> {
    const name = (await readFileFrom(realDisk, join(directory, 'CURRENT'))).toString().trimEnd()
    const path = join(directory, name)
    this.#file = await realDisk.open(path, { access: 'read' })
    this.#path = await this.#file.trackPath?.(path)
  }

  /** Call this before LevelDB is closed, because the node itself may then replace or remove the files. */
  async stop(): Promise<void> {
    const file = this.#file
    this.#wasGone = this.isGoneBlocking()
    this.#file = undefined
    this.#path = undefined
    await file?.close()
  }

  async isGone(): Promise<boolean> {
    const path = this.#path
    return this.#wasGone || ((await path?.isGone()) === true && path === this.#path)
  }

  isGoneBlocking(): boolean {
    return this.#wasGone || this.#path?.isGoneBlocking() === true
  }
}
