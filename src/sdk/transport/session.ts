// Gives each write an id, so that the client can retry the write until its outcome is known. The id is a
// number in a session, or an idempotency key.

import { TrivetError } from '../../protocol/errors.ts'
import { headers as fieldNames } from '../../protocol/rest.ts'
import { writeOrderTimeoutError } from '../model/write-order.ts'
import { unsentWriteError } from '../support/failures.ts'
import { oncePerTick } from '../support/runtime.ts'
import { abortable, sleep } from '../support/sleep.ts'

/**
 * The most writes of one session that may be in flight, because the server remembers only this many outcomes
 * for each session. Further writes wait.
 */
const maxOpenWrites = 1024

/**
 * A session frees its numbers only in order. If it has no free number although at most this many writes are
 * open, slow writes hold it up, and the other writes continue in another session.
 */
const maxSlowWrites = 64
/** The most sessions that a client keeps besides its current one, because each takes memory on every node. */
const maxSpareSessions = 3

/**
 * After this idle time the client opens a new session, because the server ends a session after ten idle
 * minutes.
 */
const maxIdleMs = 5 * 60_000

/**
 * The pause before a waiting write asks for a session for the third time or later. That request fails at once if
 * `Retry-After` exceeds its timeout, and the write would otherwise repeat it in a tight loop.
 */
const reopenPauseMs = 100

/** The id by which the server recognizes a retry of a write. */
export interface WriteId {
  /**
   * Returns the name and value of the HTTP header that carries this id. Call it again for each attempt,
   * because a session's header also acknowledges the writes that have ended by then.
   */
  header(): readonly [name: string, headerValue: string]
  /**
   * The write's session and sequence number, which a batch needs. Undefined if the write has an idempotency
   * key instead.
   */
  readonly sequenceNumber: SessionSequenceNumber | undefined
  readonly idempotencyKey?: string
  /** Must be called when the write has a response or is given up. The server may then forget its outcome. */
  markWriteEnded(): void
  /** Must be called when the server no longer knows the session. Later writes get a new session. */
  markSessionExpired(): void
}

export interface SessionSequenceNumber {
  readonly sessionId: string
  readonly seq: number
  /** The header of a batch with several writes of the session. Each write has its own `seq` in the body. */
  batchHeader(): readonly [name: string, headerValue: string]
}

/** A source of write ids. */
export interface WriteIdSource {
  /**
   * Returns an id without waiting, or undefined if the write must wait. `now` is a value of
   * `performance.now()`.
   */
  tryTake(now: number): WriteId | undefined
  /**
   * Like `tryTake`, for a write that joins the batch of an earlier write of its key. It takes a free id even
   * if other writes are waiting for one.
   */
  tryTakeForBatch?(now: number): WriteId | undefined
  /** Waits for an id, and calls one of the wait's callbacks, possibly at once. */
  take(wait: WriteIdWait): void
}

/** The limits of a wait. `deadline` is a value of `performance.now()`. */
export type WaitLimits = { readonly deadline: number; readonly signal?: AbortSignal | undefined }

/**
 * A wait reports through callbacks, which must not throw. Under an overload, 100,000 writes may wait and then fail,
 * and their async functions and exceptions would take the time that the other writes need.
 */
type WriteIdWait = WaitLimits & {
  /** Called in the turn of a write that has waited behind other writes. If it returns true, the wait fails. */
  readonly dropIfLate?: (now: number) => boolean
  readonly onWriteId: (writeId: WriteId) => void
  /** Called with the error from opening a session, with the signal's reason, or with `deadline-exceeded`. */
  readonly onFailure: (error: unknown) => void
}

/**
 * Gives each write a random idempotency key, instead of a number in a session. This suits clients with few
 * writes, because a session costs a round trip, and the server keeps it in memory for ten minutes.
 */
export class IdempotencyKeyPerWrite implements WriteIdSource {
  take({ onWriteId }: WriteIdWait): void {
    onWriteId(this.tryTake())
  }

  tryTake(): WriteId {
    const randomBytes = crypto.getRandomValues(new Uint8Array(16))
    return keyedWriteId(Array.from(randomBytes, (byte) => byte.toString(16).padStart(2, '0')).join(''))
  }
}

/** Returns a write id for this idempotency key. */
export function keyedWriteId(key: string): WriteId {
  // The server accepts the header as a quoted string, and removes the quotes. So a key that itself begins
  // with a quote must be sent in quotes, or it would lose its own.
  const headerValue = key.startsWith('"') ? JSON.stringify(key) : key
  return {
    header: () => [fieldNames.idempotencyKey, headerValue],
    sequenceNumber: undefined,
    idempotencyKey: key,
    markWriteEnded: () => {},
    markSessionExpired: () => {},
  }
}

/** Uses one session for all writes. For clients with many writes. */
export class WriteSession implements WriteIdSource {
  readonly #openSession: () => Promise<string>
  /** The sessions that were once held up. The client returns to them when the current session is. */
  readonly #spareSessions = new Set<ServerSession>()
  #currentSession: ServerSession | undefined
  readonly #onExpired = (session: ServerSession): void => {
    this.#spareSessions.delete(session)
    if (this.#currentSession === session) this.#currentSession = undefined
    session.wakeAllWrites('retry')
  }

  /** `open` asks the server for a new session. It is first called when the first write needs an id. */
  constructor(open: () => Promise<string>) {
    this.#openSession = open
  }

  /**
   * Returns the id for a write, if one is available at once. Returns undefined if the session is not open or
   * is full, or if earlier writes are waiting for an id.
   */
  tryTake(now: number): WriteId | undefined {
    const session = this.#currentOrNewSession(now)
    const seq = session.hasWaitingWrites ? undefined : session.takeSequenceNumber(now)
    return seq === undefined ? undefined : this.#createWriteId(session, seq)
  }

  tryTakeForBatch(now: number): WriteId | undefined {
    const session = this.#currentOrNewSession(now)
    const seq = session.takeSequenceNumber(now)
    return seq === undefined ? undefined : this.#createWriteId(session, seq)
  }

  take(wait: WriteIdWait, lastOpenError?: TrivetError, failedOpens = 0): void {
    const now = performance.now()
    const session = this.#currentOrNewSession(now, failedOpens < 2 ? 0 : reopenPauseMs)
    const onWake = (reason: WakeReason): void => {
      if (typeof reason === 'number') wait.onWriteId(this.#createWriteId(session, reason))
      else if (reason === 'aborted') wait.onFailure(wait.signal?.reason)
      else if (reason === 'dropped') wait.onFailure(writeOrderTimeoutError())
      else if (reason === 'timeout') wait.onFailure(lastOpenError ?? sessionTimeoutError())
      else if (reason === 'retry') this.take(wait, lastOpenError)
      // Opening the session has failed. After a temporary error this write tries again, because another write
      // may have started that attempt, and this write may have more time left.
      else if (reason.error instanceof TrivetError && reason.error.retryable)
        this.take(wait, reason.error, failedOpens + 1)
      else wait.onFailure(reason.error)
    }
    const seq = session.takeSequenceNumber(now)
    if (seq !== undefined) onWake(seq)
    else if (wait.signal?.aborted) onWake('aborted')
    // The promise keeps the write in its caller's async context, which a custom `fetch` may read.
    else void session.waitForSequenceNumber(wait).then(onWake)
  }

  #createWriteId(session: ServerSession, seq: number): WriteId {
    return new SessionWriteId(session, seq, this.#onExpired)
  }

  #switchFrom(heldUpSession: ServerSession): void {
    const spareSession = [...this.#spareSessions].find(({ isHeldUp }) => !isHeldUp)
    if (spareSession !== undefined) this.#spareSessions.delete(spareSession)
    if (this.#spareSessions.size >= maxSpareSessions) return
    this.#spareSessions.add(heldUpSession)
    this.#currentSession = spareSession
    heldUpSession.wakeAllWrites('retry')
  }

  #currentOrNewSession(now: number, pauseMs = 0): ServerSession {
    if (this.#currentSession?.isHeldUp) this.#switchFrom(this.#currentSession)
    const currentSession = this.#currentSession
    if (currentSession !== undefined && !currentSession.hasBeenIdleTooLong(now)) return currentSession
    const session = new ServerSession()
    this.#currentSession = session
    const opening = pauseMs > 0 ? sleep(pauseMs, undefined).then(this.#openSession) : this.#openSession()
    opening.then(
      (id) => session.markOpened(id),
      (error: unknown) => {
        if (this.#currentSession === session) this.#currentSession = undefined
        session.wakeAllWrites({ error })
      },
    )
    return session
  }
}

/**
 * The source of write ids in Cloudflare Workers, where a write must not wait for a write of another incoming
 * request. A cancelled request never frees its sequence numbers, so that wait might never end. If the session
 * has no free number, the write therefore opens a new session.
 */
export class IsolatedWriteSession implements WriteIdSource {
  readonly #openSession: () => Promise<void>
  #currentSession: ServerSession | undefined
  readonly #onExpired = (session: ServerSession): void => {
    if (this.#currentSession === session) this.#currentSession = undefined
  }

  constructor(open: () => Promise<string>) {
    this.#openSession = oncePerTick(async () => {
      const session = new ServerSession()
      session.markOpened(await open())
      this.#currentSession = session
    })
  }

  tryTake(now: number): WriteId | undefined {
    const session = this.#currentSession
    if (session === undefined || session.hasBeenIdleTooLong(now)) return undefined
    const seq = session.takeSequenceNumber(now)
    return seq === undefined ? undefined : new SessionWriteId(session, seq, this.#onExpired)
  }

  take(wait: WriteIdWait): void {
    this.#openAndTake(wait).then(wait.onWriteId, wait.onFailure)
  }

  async #openAndTake({ deadline, signal }: WaitLimits): Promise<WriteId> {
    while (performance.now() < deadline) {
      const writeId = this.tryTake(performance.now())
      if (writeId !== undefined) return writeId
      await abortable(this.#openSession(), signal)
    }
    throw sessionTimeoutError()
  }
}

/** A write's number in a session. */
class SessionWriteId implements WriteId, SessionSequenceNumber {
  readonly #session: ServerSession
  readonly #onExpired: (session: ServerSession) => void
  readonly seq: number

  constructor(session: ServerSession, seq: number, onExpired: (session: ServerSession) => void) {
    this.#session = session
    this.#onExpired = onExpired
    this.seq = seq
  }

  get sequenceNumber(): SessionSequenceNumber {
    return this
  }

  get sessionId(): string {
    return this.#session.id
  }

  header(): readonly [name: string, headerValue: string] {
    return [fieldNames.session, this.#session.formatHeaderValue(this.seq)]
  }

  batchHeader(): readonly [name: string, headerValue: string] {
    return [fieldNames.session, this.#session.formatBatchHeaderValue()]
  }

  markWriteEnded(): void {
    this.#session.markWriteEnded(this.seq)
  }

  markSessionExpired(): void {
    this.#onExpired(this.#session)
  }
}

/**
 * Why a write stopped waiting for a sequence number: it has this number, another session may have one, the
 * deadline is near or has passed, its signal has aborted, or the session could not be opened.
 */
type WakeReason = number | 'retry' | 'dropped' | 'timeout' | 'aborted' | { readonly error: unknown }

/**
 * The client's record of one session on the server. The record is created when the client requests the
 * session, so that writes can wait on it before the server has responded.
 */
class ServerSession {
  #id: string | undefined
  #lastSeq = 0
  #openWriteCount = 0
  /**
   * All writes up to this sequence number have ended. The client sends the number to the server, which may
   * then forget their outcomes.
   */
  #ackedSeq = 0
  #lastUsedAt = performance.now()
  /**
   * Marks the writes that have not ended with a 1. The index is the write's sequence number modulo the
   * array's length.
   */
  readonly #openWriteFlags = new Uint8Array(maxOpenWrites)
  /** The writes that wait until the session is open, or has a free number. */
  readonly #waitingWrites = new Map<(wakeReason: WakeReason) => void, WriteIdWait['dropIfLate']>()
  #isHandOutScheduled = false

  hasBeenIdleTooLong(now: number): boolean {
    return this.#id !== undefined && this.#ackedSeq === this.#lastSeq && now - this.#lastUsedAt > maxIdleMs
  }

  /** Takes the next sequence number. Returns undefined while the session is not open, or is full. */
  takeSequenceNumber(now: number): number | undefined {
    if (this.#id === undefined || this.#freeSequenceNumbers <= 0) return undefined
    this.#lastSeq += 1
    this.#openWriteCount += 1
    this.#openWriteFlags[this.#lastSeq % maxOpenWrites] = 1
    this.#lastUsedAt = now
    return this.#lastSeq
  }

  /** Whether a few slow writes keep all numbers in use. */
  get isHeldUp(): boolean {
    return this.#freeSequenceNumbers <= 0 && this.#openWriteCount <= maxSlowWrites
  }

  /** Whether any write waits for this session to open or to free a number. */
  get hasWaitingWrites(): boolean {
    return this.#waitingWrites.size > 0
  }

  /** Empty until the session is open. */
  get id(): string {
    return this.#id ?? ''
  }

  formatHeaderValue(seq: number): string {
    return `${this.id}; seq=${seq}; acked=${this.#ackedSeq}`
  }

  formatBatchHeaderValue(): string {
    return `${this.id}; acked=${this.#ackedSeq}`
  }

  markWriteEnded(seq: number): void {
    // Ignores a write that has already ended, because a later write may use the same index of
    // `#openWriteFlags` by now.
    if (seq <= this.#ackedSeq) return
    this.#openWriteCount -= this.#openWriteFlags[seq % maxOpenWrites] ?? 0
    this.#openWriteFlags[seq % maxOpenWrites] = 0
    while (this.#ackedSeq < this.#lastSeq && this.#openWriteFlags[(this.#ackedSeq + 1) % maxOpenWrites] === 0)
      this.#ackedSeq += 1
    if (this.#waitingWrites.size === 0 || this.#isHandOutScheduled) return
    // The writes of a batch end together, so one microtask hands out all their numbers.
    this.#isHandOutScheduled = true
    void Promise.resolve().then(() => {
      this.#isHandOutScheduled = false
      this.#handOutNumbers({ dropsLateWrites: true })
    })
  }

  markOpened(id: string): void {
    this.#id = id
    this.#handOutNumbers({ dropsLateWrites: false })
  }

  wakeAllWrites(reason: WakeReason): void {
    for (const wakeWrite of [...this.#waitingWrites.keys()]) wakeWrite(reason)
  }

  /** Waits behind the writes that already wait. The signal must not be aborted. */
  waitForSequenceNumber({ deadline, signal, dropIfLate }: WriteIdWait): Promise<WakeReason> {
    return new Promise((resolve) => {
      const wakeWrite = (reason: WakeReason): void => {
        clearTimeout(timer)
        signal?.removeEventListener('abort', onAbort)
        this.#waitingWrites.delete(wakeWrite)
        resolve(reason)
      }
      const onAbort = (): void => wakeWrite('aborted')
      const timer = setTimeout(() => wakeWrite('timeout'), Math.max(0, deadline - performance.now()))
      signal?.addEventListener('abort', onAbort)
      this.#waitingWrites.set(wakeWrite, dropIfLate)
    })
  }

  #handOutNumbers({ dropsLateWrites }: { readonly dropsLateWrites: boolean }): void {
    const now = performance.now()
    for (const [wakeWrite, dropIfLate] of this.#waitingWrites) {
      if (this.#freeSequenceNumbers <= 0) {
        // One woken write is enough to move all of them to another session.
        if (this.isHeldUp) wakeWrite('retry')
        return
      }
      wakeWrite(dropsLateWrites && dropIfLate?.(now) ? 'dropped' : (this.takeSequenceNumber(now) ?? 'retry'))
    }
  }

  get #freeSequenceNumbers(): number {
    return maxOpenWrites - (this.#lastSeq - this.#ackedSeq)
  }
}

function sessionTimeoutError(): TrivetError {
  return unsentWriteError(
    `The write was not sent: it timed out waiting for a session, or behind ${maxOpenWrites} writes in flight`,
  )
}
