// Tracks the memory that one Redis connection has reserved in the node's budget. The memory is charged to the
// first token with which the client authenticated.

import type { Budget } from '../budget/budget.ts'
import type { AcceptedClient } from '../budget/connection-limit.ts'
import type { ClientConnection, Reservation } from '../budget/reservation.ts'
import { RedisError } from './resp/errors.ts'

/**
 * The longest time that a command waits for free memory, in milliseconds. It is long because Redis clients do
 * not retry a command that failed for lack of memory.
 */
export const memoryTimeoutMs = 60_000

/**
 * The approximate memory overhead of one map entry, such as a watched key or a channel, in bytes. The length
 * of its name comes on top.
 */
export const mapEntryOverheadBytes = 300

/** The kinds of data that a connection retains between commands. */
type RetainedKind = 'watched keys' | 'subscriptions' | 'tracking prefixes' | 'unread replies' | 'messages'

type Reservations = {
  /** Memory for the commands that await a reply, and for the commands that `MULTI` has queued. */
  readonly input: Reservation
  /** Memory for the values in the replies that are being built or sent. */
  readonly output: Reservation
  readonly trackedKeys: Reservation
  readonly retainedData: Reservation
  /** The slot that a listing needs while it pins an earlier state. */
  readonly listingSlot: Reservation
}

export class ClientMemory {
  readonly #budget: Budget
  readonly #client: AcceptedClient
  readonly #connection: ClientConnection
  readonly #retainedBytesByKind = new Map<RetainedKind, number>()
  #retainedBytes = 0
  #isClosed = false
  reservations: Reservations

  constructor(budget: Budget, client: AcceptedClient, connection: ClientConnection) {
    this.#budget = budget
    this.#client = client
    this.#connection = connection
    this.reservations = this.#createReservations('')
    // An unauthenticated client must not take memory from the budget. So its reservations are closed until it
    // authenticates. It can still use the small amounts that need no reservation.
    this.#closeReservations()
  }

  onAuthenticated(tokenHash: string): void {
    if (this.#client.isAuthenticated || this.#isClosed) return
    this.#client.markAuthenticated(tokenHash)
    this.reservations = this.#createReservations(tokenHash)
  }

  /**
   * Records how much memory the connection now retains for one kind of data, and reserves that memory.
   * Returns false, and changes nothing, if the amount has grown and the budget cannot cover it.
   */
  tryRetain(kind: RetainedKind, bytes: number): boolean {
    const totalBytes = this.#retainedBytes - (this.#retainedBytesByKind.get(kind) ?? 0) + bytes
    if (!this.reservations.retainedData.tryResize(totalBytes) && totalBytes > this.#retainedBytes)
      return false
    this.#retainedBytesByKind.set(kind, bytes)
    this.#retainedBytes = totalBytes
    return true
  }

  /** Like `tryRetain`, but throws `RedisError` if the budget is exhausted. */
  retain(kind: RetainedKind, bytes: number): void {
    if (this.tryRetain(kind, bytes)) return
    const { share } = this.#budget.sessions.limits
    throw new RedisError(
      `OOM There is not enough memory for the ${kind}: the connections of a token may retain at most ${share} bytes`,
    )
  }

  close(): void {
    this.#isClosed = true
    this.#closeReservations()
  }

  #closeReservations(): void {
    for (const reservation of Object.values(this.reservations)) reservation.close()
  }

  #createReservations(owner: string): Reservations {
    const { bodies, answers, tracking, sessions, keyStreams } = this.#budget
    return {
      input: bodies.reservation(owner, this.#connection),
      output: answers.reservation(owner, this.#connection),
      trackedKeys: tracking.reservation(owner),
      retainedData: sessions.reservation(owner),
      listingSlot: keyStreams.reservation(owner),
    }
  }
}
