// The one way in which time enters a node: its clocks, timers and turns of the event loop. A simulation provides its own.

import { setTimeout as sleep, setImmediate as turn } from 'node:timers/promises'
import { sinceBootClock } from './since-boot.ts'

/** All times are in milliseconds. The functions need no `this`. */
export type Clock = {
  /** The clock of `performance.now()`, for durations and deadlines. It is never set, but may stand still while the machine is suspended. */
  readonly monotonic: () => number
  /** Like `monotonic`, from another origin, and it also counts a suspension. */
  readonly sinceBoot: () => number
  /** The time since the epoch. It counts a suspension, but it can be set back. */
  readonly wall: () => number
  /** Calls `run` once, unless the returned function is called before. */
  readonly after: (ms: number, run: () => void) => () => void
  /** Calls `run` about every `ms`, after the messages that have arrived, until the returned function is called. */
  readonly every: (ms: number, run: () => void) => () => void
  /** Calls `run` once the messages that have arrived are processed. */
  readonly defer: (run: () => void) => void
  /** Resolves after everything else that is ready has run. */
  readonly turn: () => Promise<void>
  readonly sleep: (ms: number) => Promise<void>
  /** Returns a signal that aborts after `ms`. */
  readonly timeout: (ms: number) => AbortSignal
}

/** The clock of this machine. It keeps the `Date.now` of this moment, so a program that embeds a node may fake `Date` afterwards. */
export function systemClock(): Clock {
  return {
    monotonic: () => performance.now(),
    sinceBoot: sinceBootClock(),
    wall: Date.now,
    after: (ms, run) => {
      const timer = setTimeout(run, ms)
      return () => clearTimeout(timer)
    },
    every,
    defer: (run) => void setImmediate(run),
    turn: () => turn(),
    sleep: (ms) => sleep(ms),
    timeout: (ms) => AbortSignal.timeout(ms),
  }
}

/** For code that runs without a node, or is given no clock. */
export const realClock: Clock = systemClock()

/**
 * After a pause of the process, Node runs timers before it reads sockets. So the call is delayed until the waiting messages are processed.
 * Otherwise a leader that was heard in time could be given up (`safety.md`, rule 13). However late the timer is, it runs once.
 */
function every(ms: number, run: () => void): () => void {
  let running = true
  const timer = setInterval(() => {
    setImmediate(() => {
      if (running) run()
    })
  }, ms)
  return () => {
    running = false
    clearInterval(timer)
  }
}
