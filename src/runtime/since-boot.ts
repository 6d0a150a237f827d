// A monotonic clock that keeps counting while the machine is suspended. `performance.now()` does not do that
// on every system.

import { uptime as machineUptime } from 'node:os'

/** The uptime is read at most once in this many milliseconds, because reading it is a system call. */
const uptimeCheckIntervalMs = 100

/**
 * The machine counts as having been suspended if its uptime has advanced this many milliseconds more than the
 * monotonic clock. A smaller difference may be rounding, because some systems report the uptime in whole
 * seconds.
 */
const minSuspensionMs = 2_000

/**
 * Returns a clock in milliseconds from an arbitrary origin. `now` returns milliseconds, and `uptime` returns
 * seconds. Both default to the machine's clocks.
 */
export function sinceBootClock(
  now: () => number = () => performance.now(),
  uptime: () => number = machineUptime,
): () => number {
  let suspendedMs = 0
  let lastCheck = { at: now(), uptime: uptime() * 1_000 }
  return () => {
    const monotonicMs = now()
    if (monotonicMs - lastCheck.at >= uptimeCheckIntervalMs) {
      const uptimeMs = uptime() * 1_000
      const possibleSuspensionMs = uptimeMs - lastCheck.uptime - (monotonicMs - lastCheck.at)
      if (possibleSuspensionMs >= minSuspensionMs) suspendedMs += possibleSuspensionMs
      lastCheck = { at: monotonicMs, uptime: uptimeMs }
    }
    return monotonicMs + suspendedMs
  }
}
