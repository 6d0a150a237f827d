// Notices that the log of this running node was deleted or moved away. Writes to its open files would still
// succeed, but no later start would find them (rule 1).

/** Two ways to ask whether a path does not exist. Any other failure of the disk counts as false. */
export type MissingFileCheck = {
  readonly isMissing: (path: string) => Promise<boolean>
  readonly isMissingBlocking: (path: string) => boolean
}

type DeletionDetectorOptions = {
  readonly files?: MissingFileCheck | undefined
  /** Returns the file to which the log appends; undefined while the node takes no part in Raft. */
  readonly logFile: () => string | undefined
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
    const { files, logFile } = this.#options
    const path = logFile()
    if (files === undefined || path === undefined) return this.#isGone
    this.#runningCheck ??= files.isMissing(path)
    const isMissing = await this.#runningCheck
    this.#runningCheck = undefined
    // Look again, because the log may have moved on to another file meanwhile.
    return isMissing ? this.checkBlocking() : this.#isGone
  }

  /** Like `check`, for a failure that cannot wait. */
  checkBlocking(): boolean {
    const { files, logFile, onGone } = this.#options
    const path = logFile()
    if (!this.#isGone && path !== undefined && files?.isMissingBlocking(path) === true) {
      this.#isGone = true
      onGone()
    }
    return this.#isGone
  }
}
