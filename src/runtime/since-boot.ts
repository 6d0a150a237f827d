// A clock that nobody sets and that also counts while the machine sleeps. `performance.now()` does not do that on every system.

import { uptime as machineUptime } from 'node:os'

/** In milliseconds. The uptime is read at most this often, because that is a call of the kernel. */
const checkEvery = 100

/** In milliseconds. Some systems give the uptime in whole seconds, so only a longer gap counts as sleep. */
const minSleep = 2_000

/** Milliseconds since some moment. `now` is in milliseconds and `uptime` in seconds. Default: those of the machine. */
export function sinceBootClock(
  now: () => number = () => performance.now(),
  uptime: () => number = machineUptime,
): () => number {
  let slept = 0
  let seen = { at: now(), uptime: uptime() * 1_000 }
  return () => {
    const at = now()
    if (at - seen.at >= checkEvery) {
      const present = uptime() * 1_000
      const gap = present - seen.uptime - (at - seen.at)
      if (gap >= minSleep) slept += gap
      seen = { at, uptime: present }
    }
    return at + slept
  }
}
