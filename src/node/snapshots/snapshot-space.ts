// Decides whether a snapshot fits on this node's disk, and makes a node without room wait.

import type { Alarm } from '../../protocol/alarms.ts'
import type { Clock } from '../../runtime/clock.ts'
import { isDiskFull } from '../../store/disk/disk.ts'
import { spaceThresholds } from '../monitoring/free-space.ts'

const MiB = 1024 * 1024

/**
 * The pause before a node without room asks for a snapshot again, in milliseconds. It asks because the state
 * may have shrunk. The pause doubles each time, because each request makes the sender pin a checkpoint.
 */
const pauseMs = { min: 500, max: 600_000 } as const

/** Rows that may not fit must leave this many bytes free, which is one segment of the log. */
const minFreeBytes = 64 * MiB

type SnapshotSpaceOptions = { readonly freeBytes: () => Promise<number>; readonly clock: Clock }

class RowsDoNotFitError extends Error {
  override readonly name = 'RowsDoNotFitError'
}

/** Serves one fetch, which lasts until the node needs no snapshot any more. */
export class SnapshotSpace {
  readonly #options: SnapshotSpaceOptions
  #freeBytes = 0
  /** The node asks again as soon as `awaitedBytes` are free. `reason` completes the alarm. */
  #shortage: { readonly awaitedBytes: number; readonly reason: string } | undefined
  #hasRunOutOfSpace = false
  #pauseMs: number = pauseMs.min

  constructor(options: SnapshotSpaceOptions) {
    this.#options = options
  }

  get alarm(): Alarm | undefined {
    if (this.#shortage === undefined) return undefined
    const freeMiB = Math.floor(this.#freeBytes / MiB)
    const text = `its disk has ${freeMiB} MiB free, but a snapshot ${this.#shortage.reason}`
    return { problem: 'no-room-for-snapshot', text }
  }

  /** Returns the form in which a snapshot with files of this size may fit. Raises the alarm if there is none. */
  async formatThatFits(fileBytes: number): Promise<'files' | 'rows' | undefined> {
    const neededBytes = this.#neededBytes(fileBytes)
    if ((await this.#measure()) >= neededBytes) return 'files'
    // Rows have no garbage, and the file system may compress them. So only a try shows whether they fit.
    if (!this.#hasRunOutOfSpace && this.#freeBytes > minFreeBytes) return 'rows'
    this.#shortage = shortageOf(neededBytes)
    return undefined
  }

  /** Rejects with an error that `isOutOfSpace` recognizes if the disk is nearly full. */
  async checkRoomForRows(): Promise<void> {
    if ((await this.#measure()) < minFreeBytes)
      throw new RowsDoNotFitError('The rows of the snapshot do not fit on the disk.')
  }

  onDownloadStarted(): void {
    this.#shortage = undefined
  }

  /** Raises the alarm. Call this after the download has been removed. */
  async onOutOfSpace(sizes: { readonly fileBytes: number; readonly receivedBytes: number }): Promise<void> {
    this.#hasRunOutOfSpace = true
    const neededBytes = this.#neededBytes(sizes.fileBytes)
    // The free space explains nothing if a quota applies, or if the sender has announced no size.
    this.#shortage =
      (await this.#measure()) < neededBytes
        ? shortageOf(neededBytes)
        : {
            awaitedBytes: this.#freeBytes + minFreeBytes,
            reason: `ran out of space after ${Math.ceil(sizes.receivedBytes / MiB)} MiB`,
          }
  }

  /** Resolves when the disk has room, the pause has ended, or the snapshot is no longer wanted. */
  async waitForRoom(isWanted: () => boolean): Promise<void> {
    for (let waitedMs = 0; waitedMs < this.#pauseMs && isWanted(); waitedMs += pauseMs.min) {
      await this.#options.clock.sleep(pauseMs.min)
      if ((await this.#measure()) >= (this.#shortage?.awaitedBytes ?? 0)) {
        this.#shortage = undefined
        return
      }
    }
    this.#pauseMs = Math.min(2 * this.#pauseMs, pauseMs.max)
  }

  /** A margin applies after a failure, because files that only just fit would fill the disk at every try. */
  #neededBytes(fileBytes: number): number {
    return fileBytes + (this.#hasRunOutOfSpace ? Math.min(fileBytes / 10, spaceThresholds.low) : 0)
  }

  async #measure(): Promise<number> {
    this.#freeBytes = await this.#options.freeBytes()
    return this.#freeBytes
  }
}

function shortageOf(neededBytes: number): { readonly awaitedBytes: number; readonly reason: string } {
  return { awaitedBytes: neededBytes, reason: `needs ${Math.ceil(neededBytes / MiB)} MiB` }
}

/** Whether a download has failed for lack of space on this node. LevelDB reports that only as text. */
export function isOutOfSpace(error: unknown): boolean {
  if (!(error instanceof Error)) return false
  if (error instanceof RowsDoNotFitError || isDiskFull(error)) return true
  return /^IO error: .*(No space left|quota exceeded)/i.test(error.message) || isOutOfSpace(error.cause)
}
