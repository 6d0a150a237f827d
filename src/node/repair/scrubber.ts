// Reads and verifies all rows of the state about once a day, so that corruption is found even in rows that no
// client reads.

import type { StateMachine } from '../../store/state-machine.ts'
import type { NodeContext } from '../context.ts'
import type { ReplicaEnvironment } from '../model/replica-environment.ts'
import type { Storage } from '../storage/storage.ts'

/** The interval between scrubs: one day, in milliseconds. */
const scrubIntervalMs = 86_400_000

/**
 * An overdue scrub waits about this many milliseconds after a start, because the node is busy catching up
 * then.
 */
const overdueScrubDelayMs = 300_000

/** The read rate of a scrub. It is low so that other work can use the disk. */
const scrubBytesPerSecond = 8 * 1024 * 1024

/**
 * Returns the milliseconds until the next scrub, if all rows were last verified `verifiedAgoMs` ago. `random`
 * is between 0 and 1 and adds jitter, so that the nodes do not all scrub at once.
 */
export function scrubDelay(verifiedAgoMs: number, random: number): number {
  return Math.max(scrubIntervalMs - verifiedAgoMs, overdueScrubDelayMs) * (0.9 + random / 5)
}

type ScrubberOptions = Pick<NodeContext, 'clock' | 'logger'> & {
  readonly storage: Storage
  readonly environment: Pick<ReplicaEnvironment, 'random'>
}

export class Scrubber {
  readonly #options: ScrubberOptions
  #nextScrubAt: number
  #isScrubbing = false
  #isStopped = false

  constructor(options: ScrubberOptions) {
    this.#options = options
    this.#nextScrubAt = this.#timeOfNextScrub(0)
  }

  /** Schedules the next scrub for a state whose rows were all verified `verifiedAgoMs` milliseconds ago. */
  reschedule(verifiedAgoMs: number): void {
    this.#nextScrubAt = this.#timeOfNextScrub(verifiedAgoMs)
  }

  /**
   * Starts a scrub if one is due. If the scrub finds corruption, the state machine reports that to the
   * supervisor.
   */
  tick(machine: StateMachine): void {
    if (this.#options.clock.monotonic() >= this.#nextScrubAt) void this.#scrub(machine)
  }

  /** Call this before the state is closed, so that an interrupted scrub logs no warning. */
  stop(): void {
    this.#isStopped = true
  }

  async #scrub(machine: StateMachine): Promise<void> {
    if (this.#isScrubbing) return
    this.#isScrubbing = true
    const { logger, storage } = this.#options
    try {
      const { index, rows, bytes } = await machine.verifyRows({
        bytesPerSecond: scrubBytesPerSecond,
        checksTableFiles: true,
      })
      if (storage.logAndState?.machine === machine) await storage.recordRowsVerified()
      logger.info({ index, rows, bytes }, 'scrub: the stored data is intact')
    } catch (error) {
      // Warn only of unexpected errors. The state machine reports corruption itself, and an error from a
      // closed state machine does not matter.
      if (machine.failure === undefined && storage.logAndState?.machine === machine && !this.#isStopped) {
        logger.warn({ err: error }, 'the scrub of the state was not finished')
      }
    } finally {
      this.#isScrubbing = false
      this.#nextScrubAt = this.#timeOfNextScrub(0)
    }
  }

  #timeOfNextScrub(verifiedAgoMs: number): number {
    const { clock, environment } = this.#options
    return clock.monotonic() + scrubDelay(verifiedAgoMs, environment.random())
  }
}
