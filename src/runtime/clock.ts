// The clock, timers and turns of the event loop that the state machine uses.

import { setImmediate as turn } from 'node:timers/promises'

/** An interface, so that a simulation can control time. */
export type StateTime = {
  /** Milliseconds, monotonic. */
  readonly now: () => number
  /** Calls `run` once, in `ms` milliseconds, unless the returned function is called before. */
  readonly after: (ms: number, run: () => void) => () => void
  /** Resolves after everything else that is ready has run. */
  readonly turn: () => Promise<void>
}

export const realTime: StateTime = {
  now: () => performance.now(),
  after: (ms, run) => {
    const timer = setTimeout(run, ms)
    return () => clearTimeout(timer)
  },
  turn: () => turn(),
}
