// The sweeper is the garbage collector for value files. It reclaims the space of rows that have been replaced
// or deleted.
//
// Each batch counts the garbage that it creates in each file. Once more than half of a file is garbage, the
// sweeper reads the file sequentially. A row is live if LevelDB has a pointer to it, and the row's key tells
// where to look for that pointer. The sweeper copies the live rows to another file, and removes the old file.
// The counts only decide when a file is examined, so a wrong count cannot lose data.
//
// The sweeper also replaces corrupt files, so that no snapshot copies the corruption. Such a file cannot be
// read sequentially, so its live rows are found through LevelDB's pointers.

import { StateCorruptError } from '../rows/record.ts'
import { bytesInFile, groupRows, type ValueFileRow, type ValueFiles } from './value-files.ts'

/**
 * The sweeper copies at most about this many bytes or rows at a time, because it blocks LevelDB writes
 * meanwhile.
 */
const maxBytesPerCopyStep = 4 * 1024 * 1024
const maxRowsPerCopyStep = 2048

export type SweeperDependencies = {
  readonly files: ValueFiles
  /** Returns the key under which LevelDB has a pointer to this row now; undefined if there is none. */
  readonly findKeyPointingTo: (row: ValueFileRow) => Uint8Array | undefined
  /** Resolves when the batches in progress have finished. */
  readonly waitForBatches: () => Promise<unknown>
  /** Finds a file's live rows through LevelDB's pointers, without reading the file. */
  readonly searchPointers: (file: number) => AsyncIterable<readonly ValueFileRow[]>
  /**
   * Copies these rows to the current value file and updates their pointers. Skips rows that have become
   * garbage.
   */
  readonly moveToCurrentFile: (rows: readonly ValueFileRow[]) => Promise<void>
  /** Removes a file that no pointer refers to. */
  readonly removeFile: (file: number) => Promise<void>
  /** Yields to the event loop if the current time slice is over. */
  readonly yieldIfDue: () => Promise<void>
}

export class ValueSweeper {
  readonly #deps: SweeperDependencies
  #isRunning = false
  /** Resolves when the last run has ended. */
  #lastRunEnded: Promise<void> = Promise.resolve()
  #isStopped = false
  /** The error that has stopped the sweeper permanently. */
  failure: Error | undefined

  constructor(deps: SweeperDependencies) {
    this.#deps = deps
  }

  /** Starts a run if a file needs collecting and no run is in progress. Call it after each batch. */
  wake(): void {
    if (this.#isRunning || this.#isStopped || this.failure !== undefined) return
    if (this.#nextFile() === undefined) return
    this.#isRunning = true
    this.#lastRunEnded = this.#run()
  }

  /** Stops the sweeper, and resolves when the run in progress has ended. */
  async stop(): Promise<void> {
    this.#isStopped = true
    await this.#lastRunEnded
  }

  /** Collects files until no file needs it. Never rejects: an error is stored in `failure`. */
  async #run(): Promise<void> {
    try {
      for (let file = this.#nextFile(); file !== undefined; file = this.#nextFile())
        await this.#collectFile(file)
    } catch (error) {
      this.failure = error instanceof Error ? error : new Error(String(error))
    } finally {
      this.#isRunning = false
    }
  }

  #nextFile(): number | undefined {
    const { files } = this.#deps
    return this.#isStopped
      ? undefined
      : (files.nextCorruptFile ?? files.bestFileToCollect ?? files.nextUndercountedFile)
  }

  async #collectFile(file: number): Promise<void> {
    // A batch in progress may have appended rows to this file without having written their pointers yet.
    // These rows would look like garbage, so wait for the batch.
    await this.#deps.waitForBatches()
    const { files, moveToCurrentFile, removeFile } = this.#deps
    const liveRows = await (files.corruptFiles.has(file)
      ? this.#searchLiveRows(file)
      : this.#scanLiveRows(file))
    if (liveRows === undefined) return
    for (const rowGroup of groupRows(liveRows, maxBytesPerCopyStep, maxRowsPerCopyStep)) {
      if (this.#isStopped) return
      await moveToCurrentFile(rowGroup)
    }
    await removeFile(file)
  }

  /**
   * Scans a file and returns its live rows, with the current keys of their pointers. Returns undefined if the
   * file has too little garbage after all, if it turns out to be corrupt, or if the sweeper was stopped.
   */
  async #scanLiveRows(file: number): Promise<readonly ValueFileRow[] | undefined> {
    const { files, findKeyPointingTo, yieldIfDue } = this.#deps
    const liveRows: ValueFileRow[] = []
    const garbageBeforeScan = files.garbageIn(file)
    let liveBytes = 0
    try {
      for await (const row of files.scanRows(file)) {
        if (this.#isStopped) return undefined
        const key = findKeyPointingTo(row)
        if (key !== undefined) {
          liveRows.push({ ...row, key, firstBytes: Buffer.from(row.firstBytes) })
          liveBytes += bytesInFile(row.key, row.location)
        }
        await yieldIfDue()
      }
    } catch (error) {
      if (!(error instanceof StateCorruptError)) throw error
      files.markCorrupt(file)
      return undefined
    }
    return files.recountGarbage(file, { liveBytes, garbageBeforeScan }) ? liveRows : undefined
  }

  async #searchLiveRows(file: number): Promise<readonly ValueFileRow[] | undefined> {
    // Deduplicates by position, because a row that moves to the history during the search is found twice.
    const liveRows = new Map<number, ValueFileRow>()
    for await (const page of this.#deps.searchPointers(file)) {
      if (this.#isStopped) return undefined
      for (const row of page) liveRows.set(row.location.position, row)
    }
    return [...liveRows.values()]
  }
}
