// Triggers V8's garbage collection early while the process is large, because the budget limits only live
// memory.
//
// V8 lets each thread keep more garbage than live data, and threads do not know about each other. An idle
// thread keeps the garbage of its last request. A collection takes tens of milliseconds or more, so this
// module does nothing while the process is small.

import { getHeapStatistics } from 'node:v8'
import { pressureThresholdBytes, processMemoryMeter } from './pressure.ts'

const MiB = 1024 * 1024

/**
 * When a thread runs a full garbage collection, for each level of memory pressure. The thread must have grown
 * by `growthBytes`, or by the fraction `heapPart` of its heap if that is more. After a collection, the thread
 * waits `cooldownFactor` times as long as the collection took.
 */
const collectionPolicies = {
  high: { growthBytes: 40 * MiB, heapPart: 1 / 3, cooldownFactor: 2 },
  critical: { growthBytes: 12 * MiB, heapPart: 1 / 4, cooldownFactor: 1 },
}

/**
 * The young generation is collected after this many bytes of new buffers. That is quick, and frees most
 * copies of large values.
 */
const youngCollectionThresholdBytes = 16 * MiB

/**
 * When to repeat a full garbage collection that has freed too little. If the thread stays `bytes` above its
 * usual size, a running request probably still uses that memory. The thread then collects again after
 * `firstMs`, and doubles the delay each time.
 */
const fullCollectionRetry = { bytes: 16 * MiB, firstMs: 200, cooldownFactor: 4 }

/**
 * A thread's baseline (its usual size) is the smallest size that it had in the last one or two periods of
 * this many milliseconds. The smallest size includes long-lived data, but not the temporary memory of
 * requests.
 */
const baselinePeriodMs = 20_000

/**
 * Under critical memory pressure, a thread takes two extra steps, each at most once per `baselinePeriodMs`.
 * It collects garbage if its heap has at least this many bytes. It returns free pages to the system if its
 * heap has shrunk by this many bytes.
 */
const largeHeapBytes = 64 * MiB

/**
 * How often a thread checks its memory use, in milliseconds. `busy` applies while the size of its buffers
 * changes, `large` for a minute after a garbage collection, and `idle` at all other times.
 */
const checkIntervalMs = { busy: 20, large: 100, idle: 250 }

/** The JavaScript heap of a thread, and its buffers, in bytes. Both include garbage. */
export type ThreadSize = { readonly heap: number; readonly buffers: number }

/** Decides when one thread collects garbage. Times are in milliseconds. */
export class CollectionSchedule {
  readonly #measureProcessBytes: () => number
  /** The thread's smallest size since the last full collection, which approximates its live memory. */
  #liveBytes = Number.POSITIVE_INFINITY
  /** The smallest size of the buffers since the last collection of any kind. */
  #liveBufferBytes = Number.POSITIVE_INFINITY
  /** The thread's smallest size in the current period, and in the previous period. */
  #baselineSize = { since: 0, now: Number.POSITIVE_INFINITY, previousPeriod: Number.POSITIVE_INFINITY }
  /** The start and end times of the last full collection. `endedAt` is infinite while it runs. */
  #lastFullCollection = { startedAt: 0, endedAt: 0 }
  #repeatCollectionDelayMs = fullCollectionRetry.firstMs
  /** The largest size of the heap since the thread last returned free pages to the system. */
  #peakHeap = { heap: 0, since: -baselinePeriodMs }

  /**
   * `processBytes` returns the memory of the whole process. That takes a system call, so the schedule calls
   * it only if a collection could be worthwhile.
   */
  constructor(processBytes: () => number) {
    this.#measureProcessBytes = processBytes
  }

  /**
   * Returns the kind of collection that is due, if any. Call it at short intervals, and call
   * `onFullCollectionDone` after a full collection.
   */
  dueCollection(now: number, { heap, buffers }: ThreadSize): 'young' | 'full' | 'shrink' | undefined {
    this.#recordSize(now, heap + buffers)
    this.#liveBufferBytes = Math.min(this.#liveBufferBytes, buffers)
    this.#peakHeap.heap = Math.max(this.#peakHeap.heap, heap)
    const isDueUnderCriticalPressure = (since: number) =>
      now - since >= baselinePeriodMs && this.#measureProcessBytes() >= pressureThresholdBytes.critical
    if (this.#peakHeap.heap - heap >= largeHeapBytes && isDueUnderCriticalPressure(this.#peakHeap.since)) {
      this.#peakHeap = { heap: 0, since: now }
      return 'shrink'
    }
    const { startedAt, endedAt } = this.#lastFullCollection
    // The last collection's duration decides how long to wait before the next collection. Cap that duration,
    // because an incremental collection is interleaved with other work, and so seems far longer than it is.
    const lastCollectionMs = Math.min(endedAt - startedAt, fullCollectionRetry.firstMs)
    const isAboveBaseline =
      this.#liveBytes - Math.min(this.#baselineSize.now, this.#baselineSize.previousPeriod) >=
      fullCollectionRetry.bytes
    const isRetryDelayOver =
      now - endedAt >=
      Math.max(this.#repeatCollectionDelayMs, fullCollectionRetry.cooldownFactor * lastCollectionMs)
    const isRepeatCollectionDue =
      (isAboveBaseline && isRetryDelayOver) || (heap >= largeHeapBytes && isDueUnderCriticalPressure(endedAt))
    const growthSinceCollection = heap + buffers - this.#liveBytes
    const isYoungCollectionDue = buffers - this.#liveBufferBytes >= youngCollectionThresholdBytes
    if (
      !isRepeatCollectionDue &&
      !isYoungCollectionDue &&
      growthSinceCollection < collectionPolicies.critical.growthBytes
    )
      return undefined
    const processBytes = this.#measureProcessBytes()
    if (processBytes < pressureThresholdBytes.high) return undefined
    const { growthBytes, heapPart, cooldownFactor } =
      processBytes < pressureThresholdBytes.critical ? collectionPolicies.high : collectionPolicies.critical
    const hasGrownEnoughToCollect =
      growthSinceCollection >= Math.max(growthBytes, heap * heapPart) &&
      now - endedAt >= cooldownFactor * lastCollectionMs
    if (!hasGrownEnoughToCollect && !isRepeatCollectionDue && !isYoungCollectionDue) return undefined
    this.#liveBufferBytes = Number.POSITIVE_INFINITY
    if (!hasGrownEnoughToCollect && !isRepeatCollectionDue) return 'young'
    this.#lastFullCollection = { startedAt: now, endedAt: Number.POSITIVE_INFINITY }
    this.#repeatCollectionDelayMs = hasGrownEnoughToCollect
      ? fullCollectionRetry.firstMs
      : 2 * this.#repeatCollectionDelayMs
    return 'full'
  }

  onFullCollectionDone(now: number): void {
    this.#liveBytes = Number.POSITIVE_INFINITY
    this.#lastFullCollection.endedAt = now
  }

  #recordSize(now: number, size: number): void {
    this.#liveBytes = Math.min(this.#liveBytes, size)
    if (now - this.#baselineSize.since > baselinePeriodMs)
      this.#baselineSize = { since: now, now: size, previousPeriod: this.#baselineSize.now }
    this.#baselineSize.now = Math.min(this.#baselineSize.now, size)
  }
}

/**
 * Starts monitoring the calling thread's memory, and collects garbage when needed. `gc` is V8's function for
 * a blocking garbage collection. A thread that must not block also passes `collectIncrementally`. Such a
 * thread never returns its free pages to the system, because only a blocking collection does that.
 */
export function collectUnderPressure(
  gc: NodeJS.GCFunction,
  collectIncrementally?: () => Promise<void>,
): void {
  const collectFully = collectIncrementally ?? (async () => gc())
  const schedule = new CollectionSchedule(processMemoryMeter())
  let lastBufferBytes = 0
  let checkOftenUntil = 0
  let checkModeratelyOftenUntil = 0
  const checkMemory = (): void => {
    const now = performance.now()
    const { used_heap_size: heap, external_memory: buffers } = getHeapStatistics()
    const dueCollection = schedule.dueCollection(now, { heap, buffers })
    if (dueCollection === 'young') gc({ type: 'minor' })
    else if (dueCollection === 'full')
      void collectFully().then(() => schedule.onFullCollectionDone(performance.now()))
    else if (dueCollection === 'shrink' && collectIncrementally === undefined)
      gc({ type: 'major', flavor: 'last-resort' })
    if (Math.abs(buffers - lastBufferBytes) > MiB) checkOftenUntil = now + 500
    if (dueCollection !== undefined) checkModeratelyOftenUntil = now + 60_000
    lastBufferBytes = buffers
    setTimeout(
      checkMemory,
      checkIntervalMs[now < checkOftenUntil ? 'busy' : now < checkModeratelyOftenUntil ? 'large' : 'idle'],
    ).unref()
  }
  checkMemory()
}
