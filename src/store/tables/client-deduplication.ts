// Deduplicates the retries of clients. A write that is retried in a session or with an idempotency key takes
// effect once, and each retry gets the first outcome (`safety.md`, rule 18).

import type { Row, RowLocation } from '../engine/overlay.ts'
import type { RequestId } from '../model/commands.ts'
import type { Limits } from '../model/limits.ts'
import type { Outcome } from '../model/outcomes.ts'
import { type ExpiredRow, type IdempotencyKeys, isOutcomeKept } from './idempotency.ts'
import type { LogPoint } from './log-point.ts'
import type { NearLimits } from './near-limits.ts'
import type { Sessions, SessionUsage } from './sessions.ts'
import type { WriteSender } from './shares.ts'

/** A write with a request id, which its client may retry. */
export type RetryableWrite = {
  readonly client: WriteSender
  readonly requestId: RequestId
  /**
   * The location of the idempotency key's row, and the row's current content; undefined for a write in a
   * session.
   */
  readonly idempotencyRow: (RowLocation & { readonly row: Uint8Array | undefined }) | undefined
}

export class ClientOutcomeTable {
  readonly #sessions: Sessions
  readonly #idempotencyKeys: IdempotencyKeys
  readonly #maxRemovalsPerEntry: number
  #logTime = 0
  #logIndex = 0
  #positionInEntry = 0

  constructor(sessions: Sessions, keys: IdempotencyKeys, { forgottenPerEntry }: Limits) {
    this.#maxRemovalsPerEntry = forgottenPerEntry
    this.#sessions = sessions
    this.#idempotencyKeys = keys
  }

  /**
   * Called at the start of each entry. Expires sessions and idempotency keys, and returns a bounded number of
   * rows to delete.
   */
  beginEntry(entry: { readonly time: number; readonly index: number }): readonly ExpiredRow[] {
    this.#logTime = entry.time
    this.#logIndex = entry.index
    this.#positionInEntry = 0
    this.#sessions.advanceTime(entry.time)
    this.#idempotencyKeys.advanceTime(entry.time)
    return this.#idempotencyKeys.takeExpiredRows(
      this.#maxRemovalsPerEntry - this.#sessions.removeExpired(this.#maxRemovalsPerEntry),
    )
  }

  openSession(client: WriteSender, session: string): Outcome {
    return this.#sessions.open(client, session, this.#nextLogPoint())
  }

  /**
   * Returns the first outcome of a retried write, or a refusal. Returns undefined if the write is new and
   * must be decided now.
   */
  recall({ client, requestId, idempotencyRow }: RetryableWrite): Outcome | undefined {
    if (requestId.type === 'session') return this.#sessions.recall(client, requestId, this.#nextLogPoint())
    return (
      idempotencyRow &&
      this.#idempotencyKeys.recall(idempotencyRow.key, idempotencyRow.row, {
        digest: requestId.digest,
        time: this.#logTime,
      })
    )
  }

  /**
   * Returns a refusal if the limits on idempotency keys leave no capacity to keep the outcome of a new write.
   * The limits of a session need no check here, because `recall` has checked them.
   */
  refuseIfFull({ client, requestId }: RetryableWrite, outcome: Outcome): Outcome | undefined {
    return requestId.type === 'key' && isOutcomeKept(outcome)
      ? this.#idempotencyKeys.refuseIfFull(client)
      : undefined
  }

  /**
   * Keeps the outcome of a new write for its retries. For an idempotency key, returns the row that the caller
   * must write. With an idempotency key, a refusal other than HTTP 409 or 412 is not kept, and no row is
   * returned (`isOutcomeKept`).
   */
  remember({ client, requestId, idempotencyRow }: RetryableWrite, outcome: Outcome): Row | undefined {
    if (requestId.type === 'session') {
      this.#sessions.remember(requestId, outcome)
      return undefined
    }
    if (idempotencyRow === undefined || !isOutcomeKept(outcome)) return undefined
    return this.#idempotencyKeys.remember(idempotencyRow.key, {
      logPoint: this.#nextLogPoint(),
      owner: client.owner,
      digest: requestId.digest,
      outcome,
    })
  }

  sessionUsage(commandVersion: number): SessionUsage {
    return this.#sessions.usage(commandVersion)
  }

  findNearLimits(near: NearLimits, commandVersion: number): void {
    this.#sessions.findNearLimits(near, commandVersion)
    this.#idempotencyKeys.findNearLimits(near)
  }

  /** Returns the session rows that have changed since the last call, for the next LevelDB batch. */
  takeDirtyRows(): readonly Row[] {
    return this.#sessions.takeDirtyRows()
  }

  #nextLogPoint(): LogPoint {
    this.#positionInEntry += 1
    return { time: this.#logTime, index: this.#logIndex, position: this.#positionInEntry }
  }
}
