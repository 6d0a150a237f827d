// Returns the free pages in glibc's heaps to the operating system while the process uses much memory.
//
// By itself, glibc returns only the end of a heap, and each thread has its own heap. So a node would retain
// the peak of every thread forever: 200 to 300 MB after large requests. Node does not expose `malloc_trim`,
// so this module calls it through koffi.

import { readFile } from 'node:fs/promises'
import { setTimeout as sleep } from 'node:timers/promises'
import { promisify } from 'node:util'
import type { Logger } from 'pino'
import { pressureThresholdBytes, processMemoryMeter } from '../../budget/pressure.ts'

const MiB = 1024 * 1024

/**
 * If a call of `malloc_trim` frees fewer bytes than this, the wait before the next call doubles. That wait
 * ends early if the process's memory grows by this many bytes.
 */
const minUsefulTrimBytes = 16 * MiB
/**
 * The time between two calls of `malloc_trim` is from `min` to `max` milliseconds. While the process uses
 * little memory, its memory is checked only at the interval `atLowMemoryUse`.
 */
const trimIntervalMs = { min: 250, max: 8000, atLowMemoryUse: 2000 }

/**
 * The minimum pause after a call of `malloc_trim`, as a multiple of the call's duration, for each level of
 * memory pressure. The pause limits the cost of trimming: a call locks one heap after another, and each
 * returned page causes a page fault when it is used again.
 */
const cooldownFactors = { high: 19, critical: 4 }

/**
 * Starts to monitor the process's memory, and to trim under pressure. It works only on Linux with glibc.
 * Other C libraries return free pages by themselves.
 */
export function trimUnderPressure(logger: Pick<Logger, 'warn'>): void {
  if (process.platform !== 'linux') return
  trimLoop().catch((error: unknown) =>
    logger.warn({ err: error }, 'free memory cannot be returned to the system, so this node may stay larger'),
  )
}

async function trimLoop(): Promise<void> {
  const measureProcessBytes = processMemoryMeter()
  let mallocTrim: (() => Promise<unknown>) | undefined
  let lastTrim = { endedAt: 0, durationMs: 0, waitMs: 0, bytesAfterTrim: 0 }
  for (let bytesBeforeTrim = 0; ;) {
    await sleep(
      bytesBeforeTrim < pressureThresholdBytes.high / 2 ? trimIntervalMs.atLowMemoryUse : trimIntervalMs.min,
      undefined,
      {
        ref: false,
      },
    )
    bytesBeforeTrim = measureProcessBytes()
    if (bytesBeforeTrim < pressureThresholdBytes.high) continue
    const cooldownMs =
      lastTrim.durationMs *
      (bytesBeforeTrim < pressureThresholdBytes.critical ? cooldownFactors.high : cooldownFactors.critical)
    const hasGrown = bytesBeforeTrim - lastTrim.bytesAfterTrim >= minUsefulTrimBytes
    if (performance.now() - lastTrim.endedAt < Math.max(cooldownMs, hasGrown ? 0 : lastTrim.waitMs)) continue
    // Load koffi, the library for calling C functions, only when the first trim is due, because the library
    // takes memory itself.
    mallocTrim ??= await loadTrim()
    if (mallocTrim === undefined) return
    const startedAt = performance.now()
    await mallocTrim()
    const endedAt = performance.now()
    const bytesAfterTrim = measureProcessBytes()
    const shouldTrimAgainSoon = hasGrown || bytesBeforeTrim - bytesAfterTrim >= minUsefulTrimBytes
    lastTrim = {
      endedAt,
      // Cap the duration, from which the next pause is computed. The measured time also includes waits for
      // the thread pool and the event loop, which can make it far too long.
      durationMs: Math.min(endedAt - startedAt, 50),
      waitMs: shouldTrimAgainSoon ? trimIntervalMs.min : Math.min(2 * lastTrim.waitMs, trimIntervalMs.max),
      bytesAfterTrim,
    }
  }
}

/**
 * Returns a function that calls `malloc_trim`, or undefined without glibc. The trim runs on the thread pool,
 * because it takes tens of milliseconds.
 */
async function loadTrim(): Promise<(() => Promise<unknown>) | undefined> {
  if ((await readFile('/proc/self/maps', 'latin1')).includes('/ld-musl-')) return undefined
  const { default: koffi } = await import('koffi')
  const mallocTrim = promisify(koffi.load('libc.so.6').func('int malloc_trim(size_t pad)').async)
  return () => mallocTrim(0)
}
