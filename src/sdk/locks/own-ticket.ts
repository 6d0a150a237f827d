// This client's own ticket in the queue of a lock. A ticket is a key with a TTL, which its client keeps
// renewing.

import { TrivetError } from '../../protocol/errors.ts'
import { KeepAlive } from '../leases/keep-alive.ts'
import type { RenewalOptions } from '../model/backend.ts'
import type { LockQueue, LockQueueTicket, PredecessorLink } from './queue.ts'

/**
 * How long the client tries to delete a key that a failed call may have left in a lock's queue. If that
 * fails, the key expires by itself.
 */
const leftoverDeleteTimeoutMs = 1000

/** `sentAt` is the value of `performance.now()` just before the key was written. */
type TicketOptions = LockQueueTicket & {
  readonly predecessorLink: PredecessorLink
  readonly ttlMs: number
  readonly sentAt: number
}

export class OwnTicket implements LockQueueTicket {
  readonly #queue: LockQueue
  readonly key: string
  /**
   * Points to the ticket that this client waits for, if the queue is long enough to use links (`queue.ts`).
   * When this client leaves the queue, it passes the link on to the client behind it.
   */
  predecessorLink: PredecessorLink
  /** The revision of the key, which renewals do not change. Later tickets have larger revisions. */
  readonly revision: number
  readonly #keepAlive: KeepAlive
  #releaseResult: Promise<boolean> | undefined

  constructor(queue: LockQueue, { key, revision, predecessorLink, ttlMs, sentAt }: TicketOptions) {
    this.#queue = queue
    this.key = key
    this.revision = revision
    this.predecessorLink = predecessorLink
    const lockDescription = `The lock ${JSON.stringify(queue.name)}`
    this.#keepAlive = new KeepAlive({
      leaseOrLockDescription: lockDescription,
      ttlMs,
      createRequestSentAt: sentAt,
      renew: (renewalOptions) => this.#renew(ttlMs, renewalOptions),
      keepRoomForRenewals: queue.keepRoomForRenewals,
    })
  }

  /** Aborts when the ticket's key may have expired or been deleted. */
  get signal(): AbortSignal {
    return this.#keepAlive.signal
  }

  /** Aborts the signal. Call it when the ticket's key turns out to be deleted or overwritten. */
  markLost(): void {
    this.#keepAlive.abort(
      'condition-failed',
      `its key ${JSON.stringify(this.key)} is gone, or was overwritten`,
    )
  }

  /**
   * Leaves the queue by deleting the ticket's key. Resolves with true if the key still existed and is now
   * deleted. If the delete fails, the key expires by itself.
   */
  release(): Promise<boolean> {
    this.#releaseResult ??= this.#leaveQueue()
    return this.#releaseResult
  }

  /** Aborts the signal, so that the holder stops its work, and then deletes the key. */
  async revoke(reason: TrivetError): Promise<void> {
    if (this.#releaseResult === undefined && !this.signal.aborted) {
      this.#keepAlive.abort(reason.code, reason.message, reason)
      this.#releaseResult ??= this.#deleteKey().then(() => false)
    }
    await this.release()
  }

  /** Ends the renewals without deleting the key. */
  stopRenewals(): void {
    this.#keepAlive.stop()
  }

  async #leaveQueue(): Promise<boolean> {
    if (!this.signal.aborted) return this.#deleteKey()
    // The ticket counts as lost, but its key may still exist, and would then block the queue until it
    // expires. So the client tries to delete the key anyway.
    await deleteLeftoverKey(this.#queue, this.key)
    return false
  }

  async #deleteKey(): Promise<boolean> {
    this.stopRenewals()
    try {
      return await this.#queue.removeTicket(this, this.predecessorLink)
    } catch (error) {
      if (error instanceof TrivetError) return false
      throw error
    }
  }

  async #renew(ttlMs: number, options: RenewalOptions): Promise<void> {
    try {
      await this.#queue.renew(this, ttlMs, options)
    } catch (error) {
      if (error instanceof TrivetError && (error.code === 'condition-failed' || error.code === 'no-such-key'))
        this.markLost()
      throw error
    }
  }
}

/** Tries to delete a key that a failed call may have left in the queue. Never rejects. */
export async function deleteLeftoverKey(queue: LockQueue, key: string): Promise<void> {
  try {
    await queue.deleteKey(key, { signal: AbortSignal.timeout(leftoverDeleteTimeoutMs) })
  } catch {
    // Ignores the error, because the caller already has an error to report, and the key expires by itself.
  }
}
