// The deadline of a mirror's first load. It counts from the last progress, so a large load may take as long
// as it needs.

import { TrivetError } from '../../protocol/errors.ts'
import type { ErrorReporter } from '../keys/recovery.ts'
import { type Duration, toMilliseconds } from '../support/duration.ts'
import { isTransient } from '../support/failures.ts'
import { withResolvers } from '../support/runtime.ts'

/**
 * A load counts as stalled if it makes no progress for this time plus the client's timeout. A watch gives up
 * a silent stream after 12 s, so this leaves time to try two nodes.
 */
const stallThresholdMs = 25_000

const checkIntervalMs = 250
/**
 * The process counts as busy if a timer fires more than this many milliseconds late. A busy process may get
 * timeouts only because it has not read its responses in time.
 */
const busyThresholdMs = 100

type FirstLoadOptions = {
  readonly mirrorDescription: string
  readonly wait: Duration | undefined
  /** The client's timeout for one call. */
  readonly callTimeoutMs: number
}

export class FirstLoadMonitor {
  readonly #loadResult = withResolvers<void>()
  readonly #mirrorDescription: string
  readonly #reporter: ErrorReporter
  readonly #waitsThroughOutages: boolean
  readonly #stallThresholdMs: number
  readonly #maxMsWithoutProgress: number
  #timer: ReturnType<typeof setTimeout> | undefined
  /**
   * The most keys that any attempt has loaded. Only a higher count is progress. Otherwise a proxy that cuts
   * every stream at the same point would keep the load retrying for ever.
   */
  #maxLoadedKeys = 0
  #lastProgressAt = performance.now()
  /** When the timer for the next progress check is due, as a value of `performance.now()`. */
  #nextCheckAt = performance.now()
  /** Whether this process was too busy to run its timers on time during the current attempt to load. */
  #wasEventLoopBusy = false
  /** The error of the latest outage since the last progress. */
  #outageError: unknown

  /** Throws `invalid-request` for an invalid `wait`. */
  constructor({ mirrorDescription, wait, callTimeoutMs }: FirstLoadOptions, reporter: ErrorReporter) {
    this.#mirrorDescription = mirrorDescription
    this.#reporter = reporter
    this.#waitsThroughOutages = wait !== undefined
    this.#stallThresholdMs = stallThresholdMs + callTimeoutMs
    this.#maxMsWithoutProgress =
      wait === Number.POSITIVE_INFINITY ? wait : toMilliseconds(wait ?? this.#stallThresholdMs, 'wait')
    this.#checkProgress()
  }

  get loadResult(): Promise<void> {
    return this.#loadResult.promise
  }

  recordProgress(loadedKeyCount: number): void {
    if (loadedKeyCount <= this.#maxLoadedKeys) return
    this.#maxLoadedKeys = loadedKeyCount
    this.#lastProgressAt = performance.now()
    this.#outageError = undefined
  }

  /**
   * Whether the load should retry after this error. It retries after an outage if the option `wait` is set.
   * It also retries if the process was busy, because a timeout then says nothing about the cluster.
   */
  shouldRetryAfter(error: unknown): boolean {
    const wasBusy = this.#wasEventLoopBusy || this.#isTimerLate
    this.#wasEventLoopBusy = false
    if (!isTransient(error) || !(this.#waitsThroughOutages || wasBusy)) return false
    this.#outageError = error
    if (this.#waitsThroughOutages) this.#reporter.reportOnce(error)
    return true
  }

  succeed(): void {
    clearTimeout(this.#timer)
    this.#loadResult.resolve()
  }

  fail(error: unknown): void {
    clearTimeout(this.#timer)
    this.#loadResult.reject(error)
  }

  get #isTimerLate(): boolean {
    return performance.now() - this.#nextCheckAt > busyThresholdMs
  }

  #checkProgress(): void {
    this.#wasEventLoopBusy ||= this.#isTimerLate
    const idleMs = performance.now() - this.#lastProgressAt
    if (idleMs >= this.#maxMsWithoutProgress) {
      this.fail(this.#stallError(this.#maxMsWithoutProgress))
      return
    }
    if (idleMs >= this.#stallThresholdMs && this.#outageError === undefined)
      this.#reporter.reportOnce(this.#stallError(this.#stallThresholdMs))
    const delayMs = Math.min(Math.ceil(this.#maxMsWithoutProgress - idleMs), checkIntervalMs)
    this.#nextCheckAt = performance.now() + delayMs
    this.#timer = setTimeout(() => this.#checkProgress(), delayMs)
  }

  #stallError(limitMs: number): TrivetError {
    const cause = this.#outageError
    const reasonText =
      cause instanceof Error
        ? cause.message
        : 'unless the cluster is down or overloaded, a proxy probably buffers or cuts streams, so let it pass text/event-stream at once'
    return new TrivetError(
      'deadline-exceeded',
      `The first load of ${this.#mirrorDescription} made no progress for ${limitMs} ms, after ${this.#maxLoadedKeys} keys: ${reasonText}`,
      { field: 'wait', limit: limitMs, cause },
    )
  }
}
