// One timer for all timeouts of a client, because a timer for each call would cost more than most calls do.

/** An object that `Timeouts` calls at a given time. */
export interface TimeoutHandler {
  /**
   * The handler's index in the arrays of `Timeouts`, which lets it be removed without a search. It is -1
   * while the handler has no timeout. Only `Timeouts` writes this field.
   */
  timerIndex: number
  /** Called when the timeout ends. */
  onTimeout(): void
}

/**
 * A timeout below this duration is exact to the millisecond. A longer timeout may end up to `coarseStepMs`
 * late.
 */
const maxExactTimeoutMs = 500
const coarseStepMs = 16

/**
 * A timer that fires later than this shows that the program stood still, as in a frozen function. Responses
 * may then wait unread in the sockets, so the handlers wait this long once more.
 */
const pauseMs = 100

/**
 * Calls each handler once at its time, unless it is cleared before. All times are values of
 * `performance.now()`.
 */
export class Timeouts {
  readonly #handlers: TimeoutHandler[] = []
  /** When each handler is due, at the same index as in `#handlers`. */
  readonly #dueTimes: number[] = []
  /** Runs only while there are handlers, so that it does not keep an idle process alive. */
  #timer: ReturnType<typeof setTimeout> | undefined
  #timerDueAt = Number.POSITIVE_INFINITY
  #isWaitingAfterPause = false

  /**
   * Schedules the handler for the time `at`, and never calls it early. The handler must have no timeout yet.
   */
  set(handler: TimeoutHandler, at: number, now: number): void {
    // The due time is rounded up, so that many handlers are due together. Each firing of the timer scans all
    // handlers, so fewer firings save CPU time.
    const granularityMs = at - now < maxExactTimeoutMs ? 1 : coarseStepMs
    const dueTime = Math.ceil(at / granularityMs) * granularityMs
    handler.timerIndex = this.#handlers.push(handler) - 1
    this.#dueTimes.push(dueTime)
    if (dueTime < this.#timerDueAt) this.#setTimerFor(dueTime, now)
  }

  clear(handler: TimeoutHandler): void {
    const handlerIndex = handler.timerIndex
    if (handlerIndex < 0) return
    const lastHandler = this.#handlers.pop()
    const dueTime = this.#dueTimes.pop()
    handler.timerIndex = -1
    if (lastHandler !== handler && lastHandler !== undefined && dueTime !== undefined) {
      this.#handlers[handlerIndex] = lastHandler
      this.#dueTimes[handlerIndex] = dueTime
      lastHandler.timerIndex = handlerIndex
    }
    if (this.#handlers.length > 0) return
    this.#stopTimer()
    this.#isWaitingAfterPause = false
  }

  #stopTimer(): void {
    clearTimeout(this.#timer)
    this.#timerDueAt = Number.POSITIVE_INFINITY
  }

  #setTimerFor(dueTime: number, now: number): void {
    this.#stopTimer()
    this.#timerDueAt = dueTime
    // Rounded up, because timers drop fractions of a millisecond.
    this.#timer = setTimeout(() => this.#onTimer(), Math.max(0, Math.ceil(dueTime - now)))
  }

  /**
   * Calls the handlers that are due, and sets the timer for the next one. It is possible that none is due.
   * The earliest handler may have been cleared, and a timer can fire early, because it counts from the start
   * of the event loop's turn.
   */
  #onTimer(): void {
    const now = performance.now()
    this.#isWaitingAfterPause = !this.#isWaitingAfterPause && now - this.#timerDueAt > pauseMs
    if (this.#isWaitingAfterPause) {
      this.#setTimerFor(now + pauseMs, now)
      return
    }
    const dueHandlers = this.#handlers.filter(
      (_, handlerIndex) => (this.#dueTimes[handlerIndex] ?? now) <= now,
    )
    let nextDueTime = Number.POSITIVE_INFINITY
    for (const dueTime of this.#dueTimes) if (dueTime > now && dueTime < nextDueTime) nextDueTime = dueTime
    if (nextDueTime === Number.POSITIVE_INFINITY) this.#stopTimer()
    else this.#setTimerFor(nextDueTime, now)
    for (const handler of dueHandlers) {
      if (handler.timerIndex < 0) continue
      this.clear(handler)
      handler.onTimeout()
    }
  }
}
