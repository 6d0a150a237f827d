// Splits long work into slices, and yields to the event loop between them (`safety.md`, rule 22).
//
// Without yields, a leader that worked on one request for a second would lose its leadership, and the other
// clients of a thread would wait. There are four policies:
//
// | policy            | a slice ends                              | used for                          |
// | ----------------- | ----------------------------------------- | --------------------------------- |
// | `TimeSlice`       | after 5 ms                                | apply, scans, batches for LevelDB |
// | `forEachYielding` | after 5 ms, checked after every 256 items | the keys of a wide request        |
// | `SharedTimeSlice` | after the caller's share of 5 ms          | Redis pipelines                   |
// | `YieldQueue`      | where the caller waits in the queue       | large bodies, waking watchers     |
//
// The first two bound the slice of one caller, so ten callers can fill a turn of the event loop with ten
// slices. Up to twenty callers share one `SharedTimeSlice`, and each further caller adds 0.25 ms. A `YieldQueue`
// bounds the slices of all its callers together.

import { type Clock, realClock } from './clock.ts'

// ── work in steps ────────────────────────────────────────────────────────────────────────────────────────────────

/**
 * Runs all steps of a generator without yielding to the event loop. `TimeSlice.runSteps` runs them with
 * yields.
 */
export function runToCompletion<Result>(work: Generator<void, Result>): Result {
  for (let step = work.next(); ; step = work.next()) if (step.done === true) return step.value
}

/**
 * Whether a generator has more than `count` steps. It runs up to `count + 1` steps, so the steps must have no
 * side effects.
 */
export function hasMoreSteps(work: Generator<void, unknown>, count: number): boolean {
  for (let stepsLeft = count; stepsLeft >= 0; stepsLeft--) if (work.next().done === true) return false
  return true
}

/** Returns a generator that visits one item in each step. */
export function* visitInSteps<Item>(
  items: Iterable<Item>,
  visit: (item: Item) => unknown,
): Generator<void, void> {
  for (const item of items) {
    visit(item)
    yield
  }
}

// ── slices by time ───────────────────────────────────────────────────────────────────────────────────────────────

/** The longest work on the event loop without a yield, in milliseconds. */
const sliceMs = 5

/**
 * `isOverAfter` reads the clock only after this many bytes have been processed, because reading the clock
 * costs as much as processing a small item.
 */
const bytesPerClockCheck = 16 * 1024

/** Each step counts as this many bytes of work, in addition to the bytes that it processes. */
const stepOverheadBytes = 1024

/**
 * Tells long work when to yield to the event loop.
 *
 * @example
 * const slice = new TimeSlice(clock)
 * for (const row of rows) {
 *   visit(row)
 *   if (slice.isOverAfter(row.length)) await slice.yield()
 * }
 */
export class TimeSlice {
  readonly #clock: Clock
  readonly #signal: AbortSignal | undefined
  #startedAt: number
  #bytesSinceClockCheck = 0

  /** The first slice starts now. If `signal` is aborted, the work ends at its next yield. */
  constructor(clock: Clock, signal?: AbortSignal) {
    this.#clock = clock
    this.#signal = signal
    this.#startedAt = clock.monotonic()
  }

  /** Whether the slice has used its time, so that the caller should yield. */
  get isOver(): boolean {
    return this.#clock.monotonic() - this.#startedAt > this.lengthMs
  }

  protected get lengthMs(): number {
    return sliceMs
  }

  /** Moves the end of the slice, if less than `ms` of it is left. */
  protected extendTo(ms: number): void {
    this.#startedAt = Math.max(this.#startedAt, this.#clock.monotonic() + ms - this.lengthMs)
  }

  /** Like `isOver`, after a step that has processed `bytes`. It reads the clock only after enough work. */
  isOverAfter(bytes: number): boolean {
    this.#bytesSinceClockCheck += stepOverheadBytes + bytes
    if (this.#bytesSinceClockCheck < bytesPerClockCheck) return false
    this.#bytesSinceClockCheck = 0
    return this.isOver
  }

  /** Runs all steps of a generator, and yields between two steps whenever the slice is over. */
  async runSteps<Result>(work: Generator<void, Result>): Promise<Result> {
    for (let step = work.next(); ; step = work.next()) {
      if (step.done === true) return step.value
      if (this.isOver) await this.yield()
    }
  }

  /**
   * Lets other work run, and then starts a new slice. Rejects with the signal's reason if the signal is
   * aborted by then.
   */
  async yield(): Promise<void> {
    await this.#clock.turn()
    this.#startedAt = this.#clock.monotonic()
    this.#signal?.throwIfAborted()
  }
}

// ── long lists ───────────────────────────────────────────────────────────────────────────────────────────────────

/**
 * Work on a long list may yield to the event loop after each group of this many items. Work on a list of up
 * to this length never yields.
 */
export const itemsPerStep = 256

type Abortable = { readonly signal?: AbortSignal | undefined }

/**
 * Calls `visit` for each group of 256 items, in order, with the index of the group's first item. It yields by
 * the clock of the process, and rejects after a yield if the signal is aborted.
 */
export async function forEachGroupYielding<Item>(
  items: readonly Item[],
  visit: (group: readonly Item[], from: number) => void,
  options: Abortable = {},
): Promise<void> {
  if (items.length <= itemsPerStep) return visit(items, 0)
  const timeSlice = new TimeSlice(realClock, options.signal)
  for (let from = 0; from < items.length; from += itemsPerStep) {
    visit(items.slice(from, from + itemsPerStep), from)
    if (timeSlice.isOver) await timeSlice.yield()
  }
  // Yield after the last group too. The caller may go on to another long list, which starts a new time slice.
  // Without this yield, the two slices would block the event loop as one.
  await timeSlice.yield()
}

/** Like `forEachGroupYielding`, but calls `visit` for each item. */
export function forEachYielding<Item>(
  items: readonly Item[],
  visit: (item: Item, at: number) => void,
  options: Abortable,
): Promise<void> {
  const visitGroup = (group: readonly Item[], from: number): void => {
    let at = from
    for (const item of group) visit(item, at++)
  }
  return forEachGroupYielding(items, visitGroup, options)
}

// ── slices of many callers ───────────────────────────────────────────────────────────────────────────────────────

/** With a smaller share, a long `MULTI` on a busy thread would queue only one command in each turn. */
const minShareMs = 0.25

let turnId: symbol | undefined

/** Returns a value that stays the same until the event loop has handled its pending network events. */
function currentTurn(): symbol {
  if (turnId === undefined) {
    turnId = Symbol()
    realClock.defer(() => {
      turnId = undefined
    })
  }
  return turnId
}

/** A time slice that is divided evenly among all its users on this thread that wait for the next turn. */
export class SharedTimeSlice extends TimeSlice {
  static #waitingCount = 0
  #renewedInTurn: symbol | undefined

  /**
   * Gives newly arrived work the smallest share, so that short work need not yield. Returns false, and does
   * nothing, if the slice was already renewed in this turn of the event loop.
   */
  tryRenew(): boolean {
    const turn = currentTurn()
    if (turn === this.#renewedInTurn) return false
    this.#renewedInTurn = turn
    this.extendTo(minShareMs)
    return true
  }

  protected override get lengthMs(): number {
    return Math.max(minShareMs, sliceMs / (SharedTimeSlice.#waitingCount + 1))
  }

  override async yield(): Promise<void> {
    SharedTimeSlice.#waitingCount += 1
    try {
      await super.yield()
    } finally {
      SharedTimeSlice.#waitingCount -= 1
    }
  }
}

/**
 * Resumes its callers in the order of their arrival, and only some of them in each turn of the event loop.
 */
export class YieldQueue {
  readonly #clock: Pick<Clock, 'turn'>
  readonly #callersPerTurn: number
  #callCount = 0
  /** Resolves when the callers that were queued last may resume. */
  #lastGroupResumed: Promise<void> = Promise.resolve()

  constructor(clock: Pick<Clock, 'turn'>, { callersPerTurn }: { readonly callersPerTurn: number }) {
    this.#clock = clock
    this.#callersPerTurn = callersPerTurn
  }

  /**
   * Resolves when the caller may go on. Callers resume in groups of `callersPerTurn`, with one group in each
   * turn of the event loop. So a caller goes on in the current turn if the current group is not full yet.
   */
  wait(): Promise<void> {
    this.#callCount += 1
    if (this.#callCount % this.#callersPerTurn === 0)
      this.#lastGroupResumed = this.#lastGroupResumed.then(() => this.#clock.turn())
    return this.#lastGroupResumed
  }
}

/**
 * A large request body or response is processed in slices of this many bytes, with a yield between two
 * slices.
 */
export const bodySliceBytes = 256 * 1024

const largeBodyYieldQueue = new YieldQueue(realClock, { callersPerTurn: 1 })

/**
 * Yields between two slices of a large body or response. All such work on this thread shares one queue, which
 * resumes one caller in each turn of the event loop.
 */
export function yieldInQueue(): Promise<void> {
  return largeBodyYieldQueue.wait()
}
