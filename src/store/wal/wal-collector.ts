// Removes the segments that a log no longer needs. This runs in parallel with appends, and after the reads under way.

import { type Disk, ignoreMissing } from '../disk/disk.ts'
import { segmentPath } from './wal-segment.ts'

type Options = {
  readonly disk: Disk
  readonly directory: string
  /** Called when a segment could not be removed. It is tried again with the next ones. */
  readonly onNotice: (error: Error) => void
}

export class SegmentCollector {
  readonly #options: Options
  readonly #unneeded = new Set<number>()
  #collecting: Promise<void> | undefined

  constructor(options: Options) {
    this.#options = options
  }

  /** Segments that are still there. */
  get size(): number {
    return this.#unneeded.size
  }

  /**
   * Takes segments that no durable header needs. Their order of removal does not matter, nor which of their names survives a loss of power.
   * They are removed after the reads under way, because those may still need them.
   */
  collect(segments: Iterable<number>, reads: Iterable<Promise<unknown>>): void {
    for (const segment of segments) this.#unneeded.add(segment)
    if (this.#unneeded.size === 0) return
    const before = this.#collecting
    const under = [...reads]
    this.#collecting = (async () => {
      await before
      await Promise.allSettled(under)
      await this.#remove()
    })()
  }

  /** Resolves once every segment taken so far has been removed, or the attempt has failed. */
  async settled(): Promise<void> {
    await this.#collecting
  }

  async #remove(): Promise<void> {
    const { disk, directory, onNotice } = this.#options
    try {
      for (const segment of [...this.#unneeded].sort((a, b) => a - b)) {
        await disk.remove(segmentPath(directory, segment)).catch(ignoreMissing)
        this.#unneeded.delete(segment)
      }
      await disk.syncDirectory(directory)
    } catch (cause) {
      onNotice(new Error(`Old segments of the log in ${directory} could not be removed.`, { cause }))
    }
  }
}
