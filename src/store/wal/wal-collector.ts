// Removes the segment files that the write-ahead log no longer needs. The removal runs in parallel with
// appends, but waits for reads in progress.

import { type Disk, ignoreMissing } from '../disk/disk.ts'
import { segmentPath } from './wal-segment.ts'

type SegmentCollectorOptions = {
  readonly disk: Disk
  readonly directory: string
  /** Called when a segment could not be removed. The next call of `scheduleRemoval` retries that segment. */
  readonly onNotice: (error: Error) => void
}

export class SegmentCollector {
  readonly #options: SegmentCollectorOptions
  readonly #unneededSegments = new Set<number>()
  #removalInProgress: Promise<void> | undefined

  constructor(options: SegmentCollectorOptions) {
    this.#options = options
  }

  /** The number of unneeded segments that are still on disk. */
  get size(): number {
    return this.#unneededSegments.size
  }

  /**
   * Schedules the removal of segment files that the log no longer needs. The removal waits for `reads`,
   * because they may still use these files. Recovery ignores unneeded segments, so the order of removal does
   * not matter, and a power loss may undo a removal.
   */
  scheduleRemoval(segments: Iterable<number>, reads: Iterable<Promise<unknown>>): void {
    for (const segment of segments) this.#unneededSegments.add(segment)
    if (this.#unneededSegments.size === 0) return
    const previousRemoval = this.#removalInProgress
    const pendingReads = [...reads]
    this.#removalInProgress = (async () => {
      await previousRemoval
      await Promise.allSettled(pendingReads)
      await this.#removeSegments()
    })()
  }

  /** Resolves when all removals scheduled so far have succeeded or failed. */
  async waitForRemovals(): Promise<void> {
    await this.#removalInProgress
  }

  async #removeSegments(): Promise<void> {
    const { disk, directory, onNotice } = this.#options
    try {
      for (const segment of [...this.#unneededSegments].sort((a, b) => a - b)) {
        await disk.remove(segmentPath(directory, segment)).catch(ignoreMissing)
        this.#unneededSegments.delete(segment)
      }
      await disk.syncDirectory(directory)
    } catch (cause) {
      onNotice(new Error(`Old segments of the log in ${directory} could not be removed.`, { cause }))
    }
  }
}
