// Retries the chunks of one snapshot, and decides when the receiver gives up on the sender.

import { messageOf } from '../../protocol/errors.ts'
import type { Clock } from '../../runtime/clock.ts'
import { Mutex } from '../../runtime/mutex.ts'
import { maxTransferPauseMs } from './pinned-snapshots.ts'

/** The pause between attempts, in milliseconds. */
export const retryPauseMs = 500

/** A chunk is requested this many times from a sender that refuses or corrupts it, or has sent nothing. */
const maxChunkAttempts = 5

/**
 * While another member could send a snapshot, the receiver waits for a silent sender as long as the transfer
 * has taken, because a new transfer would cost that time again. These are the bounds, in milliseconds.
 */
const waitWithOtherSourceMs = { min: 10_000, max: 60_000 } as const

/** A request got no response. The link may be cut, or the sender may be gone. */
export class NoResponseError extends Error {
  override readonly name = 'NoResponseError'

  constructor(cause: unknown) {
    super(`The sender does not respond: ${messageOf(cause)}`)
  }
}

/** The sender has refused or corrupted a chunk at each attempt. */
export class ChunkFailedError extends Error {
  override readonly name = 'ChunkFailedError'
}

type ChunkRetriesOptions = {
  readonly clock: Clock
  readonly isWanted: () => boolean
  /** Whether a member other than the sender is connected, and has the needed state. */
  readonly hasOtherSource: () => boolean
}

export class ChunkRetries {
  readonly #options: ChunkRetriesOptions
  /** Chunks are retried one at a time, so that one failed retry ends those of all other chunks. */
  readonly #mutex = new Mutex({ poisonOnFailure: true })
  readonly #startedAt: number
  #lastChunkAt: number | undefined

  constructor(options: ChunkRetriesOptions) {
    this.#options = options
    this.#startedAt = options.clock.monotonic()
  }

  /**
   * Runs `attempt` until it succeeds. Rejects with `NoResponseError`, `ChunkFailedError` or an error of this
   * node's disk, or with the last error if the snapshot is no longer wanted.
   */
  async run<T>(attempt: () => Promise<T>): Promise<T> {
    const { clock } = this.#options
    const result = await attempt().catch(async (error: unknown) => {
      if (isDiskError(error)) throw error
      await clock.sleep(retryPauseMs)
      return this.#mutex.run(() => this.#retry(attempt, error))
    })
    this.#lastChunkAt = clock.monotonic()
    return result
  }

  async #retry<T>(attempt: () => Promise<T>, firstError: unknown): Promise<T> {
    const { clock, isWanted, hasOtherSource } = this.#options
    let lastError = firstError
    let failureCount = 1
    let otherSourceSince: number | undefined
    for (; isWanted(); await clock.sleep(retryPauseMs)) {
      // Time without another source does not count, because after a cut another member may reconnect first.
      otherSourceSince = hasOtherSource() ? (otherSourceSince ?? clock.monotonic()) : undefined
      try {
        return await attempt()
      } catch (error) {
        if (isDiskError(error)) throw error
        lastError = error
        const isSilent = error instanceof NoResponseError
        if (isSilent && this.#lastChunkAt !== undefined) {
          if (clock.monotonic() >= this.#deadline(this.#lastChunkAt, otherSourceSince)) throw error
        } else if (++failureCount === maxChunkAttempts) {
          throw isSilent ? error : new ChunkFailedError(messageOf(error))
        }
      }
    }
    throw lastError
  }

  #deadline(lastChunkAt: number, otherSourceSince = Infinity): number {
    const { min, max } = waitWithOtherSourceMs
    const waitMs = Math.min(max, Math.max(min, lastChunkAt - this.#startedAt))
    return Math.min(otherSourceSince + waitMs, lastChunkAt + maxTransferPauseMs)
  }
}

function isDiskError(error: unknown): boolean {
  return error instanceof Error && (error.name === 'StateDiskError' || error.name === 'StateCorruptError')
}
