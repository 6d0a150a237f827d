// Notices that the log or the state of this running node was deleted, moved away or replaced by a copy. Writes
// to its open files would still succeed, but no later start would find them (rule 1).

import type { TrackedPath } from '../../store/disk/disk.ts'

type DeletionDetectorOptions = {
  /** Returns the files to which the log and the state append; none while the node takes no part in Raft. */
  readonly openFiles: () => readonly TrackedPath[]
  /** Called once. */
  readonly onGone: () => void
}

export class DeletionDetector {
  readonly #options: DeletionDetectorOptions
  #isGone = false
  #runningCheck: Promise<boolean> | undefined

  constructor(options: DeletionDetectorOptions) {
    this.#options = options
  }

  /** Once true, it stays true until the process ends. */
  get isGone(): boolean {
    return this.#isGone
  }

  /** Resolves with `isGone` after a look at the disk. */
  async check(): Promise<boolean> {
    const files = this.#options.openFiles()
    if (files.length === 0) return this.#isGone
    this.#runningCheck ??= Promise.all(files.map((file) => file.isGone())).then((all) => all.includes(true))
    const seemsGone = await this.#runningCheck
    this.#runningCheck = undefined
    // Look again, because the node may have moved on to other files meanwhile.
    return seemsGone ? this.checkBlocking() : this.#isGone
  }

  /** Like `check`, for a failure that cannot wait. */
  checkBlocking(): boolean {
    const { openFiles, onGone } = this.#options
    if (!this.#isGone && openFiles().some((file) => file.isGoneBlocking())) {
      this.#isGone = true
      onGone()
    }
    return this.#isGone
  }
}
