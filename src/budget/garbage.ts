// Collects garbage early while the process is large, because the budget bounds only the memory that is in use.
//
// V8 lets each thread keep more garbage than it has live data, and no thread knows of the others. With large values that garbage is
// most of a node's memory. A collection takes tens of milliseconds or more, so nothing is done below `pressureBytes`.

import { existsSync, openSync, readSync } from 'node:fs'
import { getHeapStatistics } from 'node:v8'
import { measureMemory } from 'node:vm'

const MiB = 1024 * 1024

/** Half of the 1 GiB that a node is given. */
const pressureBytes = 512 * MiB
/** A thread collects when it has grown by this much, or by half of its heap if that is more. */
const growthBytes = 40 * MiB
/** It also collects after this time if it has that many buffers, because they become garbage without any growth. */
const recheckMs = 500
/** Above this size a thread collects after less growth, and for up to half of its time. */
const critical = { bytes: 704 * MiB, growthBytes: 12 * MiB, recheckMs: 100 }
const checkMs = { busy: 20, idle: 250 }

/** Watches the calling thread from now on. `collect` is V8's `gc`, or `collectInSteps`. */
export function collectUnderPressure(collect: () => unknown): void {
  const processBytes = processMeter()
  let [min, minHeap] = [Number.POSITIVE_INFINITY, Number.POSITIVE_INFINITY]
  let [lastBuffers, busyAt, collectedAt, tookMs, heapRecheckMs] = [0, 0, 0, 0, recheckMs]
  const check = async (): Promise<void> => {
    const now = performance.now()
    const { used_heap_size: heap, external_memory: buffers } = getHeapStatistics()
    min = Math.min(min, heap + buffers)
    minHeap = Math.min(minHeap, heap)
    const growth = heap + buffers - min
    // The objects of a large request become garbage without growth too. Tables do not, so each such collection waits twice as long.
    const isHeapDue = heap - minHeap > growthBytes && now - collectedAt >= heapRecheckMs
    const size = isHeapDue || Math.max(growth, buffers) >= critical.growthBytes ? processBytes() : 0
    // Only while buffers come and go, because a node that is large for other reasons gains nothing.
    const isCritical = size > critical.bytes && now - busyAt < recheckMs
    const hasGrown = growth >= Math.max(isCritical ? critical.growthBytes : growthBytes, heap / 2)
    // Otherwise collections take at most a third of the time, and a tenth without growth.
    let pauseMs = hasGrown ? 2 * tookMs : Math.max(recheckMs, 9 * tookMs)
    if (isCritical) pauseMs = Math.max(tookMs, hasGrown ? 0 : critical.recheckMs)
    const isDue = hasGrown || buffers > growthBytes || isHeapDue
    if (isDue && now - collectedAt >= pauseMs && size > pressureBytes) {
      await collect()
      collectedAt = performance.now()
      tookMs = Math.min(collectedAt - now, recheckMs)
      min = heap + buffers
      heapRecheckMs = hasGrown ? recheckMs : heapRecheckMs * (isHeapDue ? 2 : 1)
    }
    if (Math.abs(buffers - lastBuffers) > MiB) busyAt = now
    lastBuffers = buffers
    setTimeout(check, now - busyAt < recheckMs ? checkMs.busy : checkMs.idle).unref()
  }
  void check()
}

/**
 * Collects the garbage of this thread in steps of a few milliseconds. `gc` would stop Raft's thread for as long as it takes to mark
 * all its tables. Node begins such a collection only as part of a measurement.
 */
export function collectInSteps(): Promise<unknown> {
  // Otherwise the first call warns the operator that `measureMemory` is experimental.
  const { emitWarning } = process
  process.emitWarning = () => undefined
  try {
    return measureMemory({ execution: 'eager' })
  } finally {
    process.emitWarning = emitWarning
  }
}

/** Measures the process without its mapped files where the system tells them apart, because LevelDB maps all its tables. */
function processMeter(): () => number {
  const path = '/proc/self/status'
  if (!existsSync(path)) return process.memoryUsage.rss
  // Kept open, because there may be no free descriptor later.
  const file = openSync(path, 'r')
  const text = Buffer.alloc(4096)
  return () => {
    const kibibytes = /RssAnon:\s*(\d+)/.exec(
      text.toString('latin1', 0, readSync(file, text, { position: 0 })),
    )?.[1]
    return kibibytes === undefined ? process.memoryUsage.rss() : Number(kibibytes) * 1024
  }
}
