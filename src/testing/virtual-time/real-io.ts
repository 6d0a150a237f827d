// Detects work that needs the real event loop. A simulation run blocks that loop, so such work would never
// finish. Real I/O fails the run, and real timers are turned into virtual timers.

import { createHook } from 'node:async_hooks'
import fs from 'node:fs'
import { Socket } from 'node:net'
import timers from 'node:timers'
import type { VirtualClock } from './clock.ts'
import type { Overrides } from './overrides.ts'

export class RealIoError extends Error {
  override readonly name = 'RealIoError'

  constructor(ioDescription: string) {
    const { stackTraceLimit } = Error
    // Capture a longer stack trace than usual, so that it reaches the user's code below Node's many internal
    // frames.
    Error.stackTraceLimit = 40
    super(
      `Real I/O (${ioDescription}) cannot finish inside simulate(): it must happen before the run or be mocked, or the test must use startCluster()`,
    )
    Error.stackTraceLimit = stackTraceLimit
    this.stack = (this.stack ?? '').replace(/\n +at .*(\bnode:|real-io\.[jt]s).*/g, '')
  }
}

/** Maps the type of an async resource to the description of its I/O in the error message. */
const ioDescriptions: readonly (readonly [RegExp, string])[] = [
  [/^(FSREQ|FSEVENT|STATWATCHER)/, 'an asynchronous file operation or import()'],
  [/^(GETADDRINFO|GETNAMEINFO|QUERYWRAP)/, 'a DNS lookup'],
  [/^(TCPCONNECT|PIPECONNECT|UDPWRAP)/, 'a network connection'],
  [/^(TCP|PIPE)SERVERWRAP/, 'a listening socket'],
  [/^PROCESSWRAP/, 'a child process'],
  [/^WORKER$/, 'a worker thread'],
]

/** The fields of Node's timers that have no documented accessor. */
type RealTimer = NodeJS.Timeout &
  NodeJS.Immediate & {
    readonly _destroyed: boolean
    readonly _idleTimeout?: number
    readonly _repeat?: number | null
    readonly _timerArgs?: unknown[]
    readonly _argv?: unknown[]
  }

const { clearTimeout, clearImmediate } = timers

export function guardRealIo(overrides: Overrides, clock: VirtualClock, fail: (error: Error) => void): void {
  const refuseIo = (ioDescription: string): never => {
    const error = new RealIoError(ioDescription)
    // Fail the run directly, in addition to throwing, because the code under test may catch the error.
    fail(error)
    throw error
  }
  const onResourceCreated = (_id: number, type: string, _trigger: number, resource: object): void => {
    if (type === 'PROMISE' || type === 'TickObject' || type === 'VirtualTimer' || type === 'Microtask') return
    const ioDescription = ioDescriptions.find(([pattern]) => pattern.test(type))?.[1]
    if (ioDescription !== undefined) fail(new RealIoError(ioDescription))
    else if (type === 'Timeout' || type === 'Immediate')
      queueMicrotask(() => virtualizeTimer(type, resource as RealTimer, clock, overrides))
    else if (/^(ZLIB|(?!HTTP)[A-Z0-9]+REQUEST)$/.test(type)) {
      // Fail the run for an asynchronous call of crypto or zlib, which needs the real event loop. A
      // synchronous call is allowed, but also triggers this hook. Only an asynchronous call attaches a
      // callback to its resource, so check for that callback a microtask later.
      queueMicrotask(() => {
        if (Reflect.get(resource, 'ondone') ?? Reflect.get(resource, 'cb'))
          fail(new RealIoError(`asynchronous crypto or zlib: ${type}`))
      })
    }
  }
  // This hook ignores promises, so turn off their tracking to save time. Node versions without
  // `trackPromises` ignore the option.
  const hookOptions = { init: onResourceCreated, trackPromises: false }
  const hook = createHook(hookOptions).enable()
  overrides.onRunEnd(() => hook.disable())
  overrides.replace(fs, 'write', writeSynchronously)
  overrides.replace(Socket.prototype, 'connect', () => refuseIo('a network connection'))
  for (const name of Object.keys(Object.getPrototypeOf(crypto.subtle)))
    overrides.replace(crypto.subtle, name, async () => refuseIo(`crypto.subtle.${name}`))
}

/**
 * Implements `fs.write` synchronously. Loggers such as pino call `fs.write`, which would never finish,
 * because a simulation run blocks the real event loop.
 */
function writeSynchronously(...args: unknown[]): void {
  const callback = args.pop() as (...results: unknown[]) => void
  for (;;) {
    try {
      process.nextTick(callback, null, Reflect.apply(fs.writeSync, fs, args), args[1])
      return
    } catch (error) {
      if ((error as NodeJS.ErrnoException).code !== 'EAGAIN') {
        process.nextTick(callback, error)
        return
      }
      // The pipe is full, so block the thread for 1 ms and retry. Passing the error on would make the logger
      // retry with a timer. That timer would take virtual time, and the run would no longer be repeatable.
      Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 1)
    }
  }
}

/**
 * Makes a real timer fire in virtual time. Code creates a real timer during a run if it has saved the real
 * function earlier, as `promisify(setTimeout)` does. Timers on which `unref` was called stay real, because
 * Node and test runners use them for their own housekeeping.
 */
function virtualizeTimer(
  type: 'Timeout' | 'Immediate',
  realTimer: RealTimer,
  clock: VirtualClock,
  overrides: Overrides,
): void {
  if (realTimer._destroyed || !realTimer.hasRef()) return
  const clearRealTimer = () => (type === 'Timeout' ? clearTimeout(realTimer) : clearImmediate(realTimer))
  overrides.onRunEnd(clearRealTimer)
  const virtualTimer = clock.start(realTimer._repeat ? 'Interval' : type, realTimer._idleTimeout ?? 0, () => {
    if (realTimer._destroyed) {
      virtualTimer.close()
      return
    }
    const callback = type === 'Timeout' ? realTimer._onTimeout : realTimer._onImmediate
    // The arguments are read before the timer is cleared, because Node 24 drops them when it clears a timer.
    const args = realTimer._timerArgs ?? realTimer._argv ?? []
    if (!realTimer._repeat) clearRealTimer()
    Reflect.apply(callback, realTimer, args)
  })
}

/**
 * Routes requests for the cluster's endpoints to `clusterFetch`. Any other HTTP request fails the run, unless
 * the test has mocked `fetch`.
 */
export function guardFetch(
  overrides: Overrides,
  endpoints: readonly string[],
  clusterFetch: typeof fetch,
  fail: (error: Error) => void,
): void {
  const previousFetch = globalThis.fetch
  const isMocked = !Function.prototype.toString.call(previousFetch).includes('undici')
  overrides.replace(globalThis, 'fetch', async (input: string | URL | Request, init?: RequestInit) => {
    const url = input instanceof Request ? input.url : String(input)
    const origin = URL.parse(url)?.origin ?? url
    if (endpoints.includes(origin)) return clusterFetch(input, init)
    if (isMocked || !/^https?:/.test(origin)) return previousFetch(input, init)
    const error = new RealIoError(`fetch of ${origin}`)
    fail(error)
    throw error
  })
}
