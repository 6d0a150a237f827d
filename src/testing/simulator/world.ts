// The core of the simulator: one event queue, one virtual clock and one seed. After each event, all promises
// that can continue do so before the next event runs.
//
// A run is one synchronous call, so the real machine cannot interfere. Code that waits for a real timer or a
// real disk waits forever, and the run ends because no events are left.

import { Random } from './random.ts'
import { Transcript } from './transcript.ts'

type ScheduledEvent = { readonly at: number; readonly sequenceNumber: number; readonly run: () => void }

/** Runs all pending microtasks and `nextTick` callbacks, including those that they schedule. */
const drainMicrotasks: () => void = (() => {
  // Node has no documented function for this. Node itself calls `_tickCallback` after each callback of its
  // event loop.
  const tickCallback: unknown = Reflect.get(process, '_tickCallback')
  if (typeof tickCallback !== 'function') throw new Error('This Node does not offer process._tickCallback.')
  return () => {
    Reflect.apply(tickCallback, process, [])
  }
})()

/** The wall-clock time at which every run begins. */
const startTimeMs = Date.UTC(2026, 10, 22)

/** The functions that expose real time or real randomness, each as its owner object and its name. */
const realTimeAndRandomSources = [
  [globalThis, 'setTimeout'],
  [globalThis, 'setInterval'],
  [globalThis, 'setImmediate'],
  [performance, 'now'],
  [Date, 'now'],
  [Math, 'random'],
  [AbortSignal, 'timeout'],
  [crypto, 'getRandomValues'],
  [crypto, 'randomUUID'],
] as const

/** Reports every use of the machine's real time or randomness, until the returned function is called. */
export function forbidRealTime(report: (what: string) => void): () => void {
  const restoreFunctions = realTimeAndRandomSources.map(([owner, name]) => {
    const originalFunction: unknown = Reflect.get(owner, name)
    if (typeof originalFunction !== 'function') throw new Error(`there is no ${name}`)
    Reflect.set(owner, name, (...args: unknown[]) => {
      report(`somebody calls ${name}`)
      return Reflect.apply(originalFunction, owner, args)
    })
    return () => Reflect.set(owner, name, originalFunction)
  })
  return () => {
    for (const restore of restoreFunctions) restore()
  }
}

export class World {
  readonly seed: number
  readonly transcript: Transcript
  protected readonly queue = new EventQueue()
  #eventCount = 0
  #now = 0
  #randomSourceCount = 0

  constructor(seed: number, options: { readonly trace?: ((line: string) => void) | undefined } = {}) {
    this.seed = seed
    this.transcript = new Transcript(() => this.#now, options.trace)
  }

  /** Milliseconds since the world began. This clock is monotonic. */
  get now(): number {
    return this.#now
  }

  /** The time of an exact wall clock, in milliseconds since 1970. */
  get wallClock(): number {
    return startTimeMs + Math.floor(this.#now)
  }

  /** The number of events that have run. */
  get eventCount(): number {
    return this.#eventCount
  }

  /**
   * Creates an independent random source, so that drawing an extra number in one component does not affect
   * the others.
   */
  random(): Random {
    this.#randomSourceCount += 1
    return new Random(Math.imul(this.seed, 0x9e3779b1) ^ Math.imul(this.#randomSourceCount, 0x85ebca6b))
  }

  /**
   * Calls `run` after this many milliseconds, and never synchronously. Events for the same time run in the
   * order in which they were scheduled.
   */
  after(milliseconds: number, run: () => void): void {
    this.queue.push({ at: this.now + Math.max(0, milliseconds), sequenceNumber: this.queue.pushedCount, run })
  }

  /** Moves the clocks forward at once. Events that become overdue happen next, in their order. */
  skip(milliseconds: number): void {
    this.#now += milliseconds
  }

  sleep(milliseconds: number): Promise<void> {
    return new Promise((resolve) => this.after(milliseconds, resolve))
  }

  /**
   * Runs events until `done` returns true, and calls `afterEvent` after each event. Returns false if the
   * virtual time reaches `deadline` first.
   *
   * Do not call this method from a promise callback. It must run the pending promise callbacks after each
   * event, and Node cannot do that from inside one.
   */
  run(options: {
    readonly deadline: number
    readonly done: () => boolean
    readonly afterEvent: () => void
  }): boolean {
    for (;;) {
      drainMicrotasks()
      options.afterEvent()
      if (options.done()) return true
      const event = this.queue.pop(options.deadline)
      if (event === undefined) {
        this.#now = Math.max(this.#now, options.deadline)
        return false
      }
      this.#now = Math.max(this.#now, event.at)
      this.#eventCount += 1
      this.transcript.hashNumber(event.at)
      event.run()
    }
  }
}

/** A binary min-heap of events, ordered by time and then by sequence number. */
class EventQueue {
  readonly #heap: ScheduledEvent[] = []
  #pushedCount = 0

  get pushedCount(): number {
    return this.#pushedCount
  }

  get nextTime(): number | undefined {
    return this.#heap[0]?.at
  }

  push(event: ScheduledEvent): void {
    this.#pushedCount += 1
    const heap = this.#heap
    let heapIndex = heap.length
    heap.push(event)
    while (heapIndex > 0) {
      const parentIndex = (heapIndex - 1) >> 1
      const parent = heap[parentIndex]
      if (parent === undefined || isEarlier(parent, event)) break
      heap[heapIndex] = parent
      heapIndex = parentIndex
    }
    heap[heapIndex] = event
  }

  /** Removes and returns the earliest event, if its time is at most `deadline`. */
  pop(deadline: number): ScheduledEvent | undefined {
    const heap = this.#heap
    const earliestEvent = heap[0]
    if (earliestEvent === undefined || earliestEvent.at > deadline) return undefined
    const lastEvent = heap.pop()
    if (lastEvent === undefined || heap.length === 0) return earliestEvent
    let heapIndex = 0
    for (;;) {
      let childIndex = 2 * heapIndex + 1
      const left = heap[childIndex]
      if (left === undefined) break
      const right = heap[childIndex + 1]
      const child = right !== undefined && isEarlier(right, left) ? right : left
      if (child === right) childIndex += 1
      if (isEarlier(lastEvent, child)) break
      heap[heapIndex] = child
      heapIndex = childIndex
    }
    heap[heapIndex] = lastEvent
    return earliestEvent
  }
}

function isEarlier(one: ScheduledEvent, other: ScheduledEvent): boolean {
  return one.at < other.at || (one.at === other.at && one.sequenceNumber < other.sequenceNumber)
}
