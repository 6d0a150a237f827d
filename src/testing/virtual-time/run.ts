// Runs a test once in virtual time. The run is one synchronous call, so no other code in the process sees the
// replaced globals.

import { formatDuration } from '../../protocol/duration.ts'
import { connect } from '../../sdk/client.ts'
import { type Duration, toMilliseconds } from '../../sdk/support/duration.ts'
import { MemoryCluster } from '../cluster/memory-cluster.ts'
import { restProtocol } from '../cluster/protocols.ts'
import { createControls } from '../controls.ts'
import { defaultClient, durationToMs, nodeNames } from '../options.ts'
import { World } from '../simulator/world.ts'
import type { Cluster, SimulateOptions, StoryEntry } from '../types.ts'
import { installCalendar } from './calendar.ts'
import { VirtualClock } from './clock.ts'
import { Overrides } from './overrides.ts'
import { installRandomness } from './randomness.ts'
import { guardFetch, guardRealIo } from './real-io.ts'

export type Test<Value> = (cluster: Cluster) => Value | PromiseLike<Value>

type Outcome<Value> =
  { readonly type: 'passed'; readonly value: Value } | { readonly type: 'failed'; readonly error: unknown }

export type Run<Value = unknown> = Outcome<Value> & {
  readonly fingerprint: string
  readonly story: readonly StoryEntry[]
  /** The sequence numbers of the random faults that the run injected. */
  readonly injectedFaultNumbers: readonly number[]
  /** The virtual time that the test took, in milliseconds. Clock jumps do not count. */
  readonly elapsedMs: number
  /** The number of simulator events in the run. */
  readonly eventCount: number
}

export type FailedRun = Extract<Run, { type: 'failed' }>

type RunOptions = SimulateOptions & {
  readonly seed: number
  /**
   * For tests that count round trips. A round trip between two nodes takes exactly this many milliseconds,
   * and disks and client connections have no latency.
   */
  readonly roundTripMs?: number
}

const adminToken = `trv_${'simulated'.padEnd(43, '0')}`

/**
 * After the test, pending `setImmediate` callbacks may run for at most this many milliseconds of virtual
 * time.
 */
const maxFlushMs = 100

export function runOnce<Value>(options: RunOptions, test: Test<Value>): Promise<Run<Value>> {
  return new Promise((resolve, reject) => {
    // Start the run from a callback of the event loop, because `World.run` must not be called from a promise
    // callback. A message on a port causes such a callback, even if the test runner fakes all timers.
    const { port1, port2 } = new MessageChannel()
    port1.once('message', () => {
      port1.close()
      try {
        resolve(new Simulation(options, test).run())
      } catch (error) {
        reject(error)
      }
    })
    port2.postMessage(undefined)
  })
}

class Simulation<Value> {
  readonly #world: World
  readonly #cluster: MemoryCluster
  readonly #endpoints: readonly string[]
  readonly #test: Test<Value>
  readonly #timeoutMs: number
  #longestAdvanceMs = 0
  #outcome: Outcome<Value> | undefined
  #hasEnded = false

  constructor(options: RunOptions, test: Test<Value>) {
    this.#test = test
    this.#timeoutMs = toMilliseconds(options.timeout ?? '5m', 'timeout')
    this.#world = new World(options.seed)
    this.#endpoints = nodeNames(options).map((node) => `http://${node}.trivet.invalid`)
    this.#cluster = new MemoryCluster(options, {
      world: this.#world,
      token: adminToken,
      endpoints: this.#endpoints,
      protocols: [restProtocol],
      hasLatency: options.roundTripMs === undefined,
      roundTripMs: options.roundTripMs,
      onError: this.#failRun,
    })
  }

  run(): Run<Value> {
    const world = this.#world
    const cluster = this.#cluster
    const clock = new VirtualClock(world)
    const install = (overrides: Overrides) => {
      clock.install(overrides)
      installCalendar(overrides)
      installRandomness(overrides, world)
      catchUncaught(overrides, this.#failRun)
      guardFetch(overrides, this.#endpoints, cluster.fetchOf(defaultClient), this.#failRun)
      guardRealIo(overrides, clock, this.#failRun)
    }
    const run = Overrides.runWith(install, () => {
      cluster
        .bootstrap()
        .then(() => cluster.prepareForTest())
        .then(() => this.#test(this.#publicCluster()))
        .then((value) => {
          this.#outcome ??= { type: 'passed', value }
        }, this.#failRun)
      this.#runUntil(
        () => this.#outcome !== undefined || cluster.elapsedMs > this.#timeoutMs + this.#longestAdvanceMs,
      )
      const { injectedFaultNumbers, elapsedMs } = cluster
      const outcome = this.#outcome ?? { type: 'failed', error: timeoutError(this.#timeoutMs) }
      const result = {
        ...outcome,
        fingerprint: world.transcript.hash,
        story: cluster.story(),
        injectedFaultNumbers: [...injectedFaultNumbers],
        elapsedMs,
        eventCount: world.eventCount,
      }
      // Run the pending `setImmediate` callbacks before the run ends, because its virtual timers never fire
      // afterwards. A module that is waiting for such a callback would stay blocked in all later runs.
      const flushDeadline = world.now + maxFlushMs
      this.#runUntil(() => !clock.hasPendingImmediates || world.now > flushDeadline)
      return result
    })
    this.#hasEnded = true
    return run
  }

  #runUntil(done: () => boolean): void {
    for (;;) {
      try {
        // Runs one virtual second at a time, so that the clock advances even if no events are left.
        if (this.#world.run({ deadline: this.#world.now + 1000, done, afterEvent: () => {} })) return
      } catch (error) {
        this.#failRun(error)
      }
    }
  }

  /**
   * Marks the run as failed, even if the test function has already returned successfully. That can happen
   * because Node reports an unhandled rejection with a delay.
   */
  readonly #failRun = (error: unknown): void => {
    if (this.#outcome?.type !== 'failed') this.#outcome = { type: 'failed', error }
  }

  #requireActiveCluster(): MemoryCluster {
    if (this.#hasEnded)
      throw new Error(
        'A simulated cluster and its clients must be used only inside the run that created them',
      )
    return this.#cluster
  }

  #publicCluster(): Cluster {
    const endpoints = this.#endpoints
    const controls = createControls((method, args) =>
      Reflect.apply(this.#cluster[method], this.#requireActiveCluster(), args),
    )
    const cluster: Cluster = {
      ...controls,
      seed: this.#world.seed,
      nodes: [...this.#cluster.nodes],
      endpoints: [...endpoints],
      token: adminToken,
      tokens: this.#cluster.tokens,
      client: (name = defaultClient, options = {}) => {
        this.#requireActiveCluster().addClient(name)
        return connect({
          token: adminToken,
          ...options,
          endpoints,
          fetch: (url, init) => this.#requireActiveCluster().fetchOf(name)(url, init),
        })
      },
      advance: async (duration: Duration) => {
        this.#longestAdvanceMs = Math.max(this.#longestAdvanceMs, durationToMs(duration))
        await controls.advance(duration)
      },
    }
    // A simulated cluster has no Redis port, so make reading `redisUrl` throw. If it were `undefined`, a
    // Redis client would connect to its default address, where a real server may run.
    return Object.defineProperty(cluster, 'redisUrl', {
      get() {
        throw new Error(
          'A test with a Redis client must use startCluster(), because a simulation has no ports',
        )
      },
    })
  }
}

/** Makes an uncaught error fail this run, which reports its seed, instead of ending the process. */
export function catchUncaught(overrides: Overrides, failRun: (error: unknown) => void): void {
  const { nextTick, emit } = process
  const { queueMicrotask } = globalThis
  const guardCallback = (callback: (...args: unknown[]) => void, ...args: unknown[]) => {
    try {
      callback(...args)
    } catch (error) {
      failRun(error)
    }
  }
  overrides.replace(process, 'nextTick', (...args: unknown[]) => nextTick(guardCallback, ...args))
  overrides.replace(globalThis, 'queueMicrotask', (callback: () => void) =>
    queueMicrotask(() => guardCallback(callback)),
  )
  overrides.replace(process, 'emit', (event: string, ...args: unknown[]) => {
    if (event !== 'unhandledRejection') return Reflect.apply(emit, process, [event, ...args])
    failRun(args[0])
    return true
  })
}

function timeoutError(ms: number): Error {
  return new Error(
    `The test did not finish within ${formatDuration(ms)} of virtual time. If it needs longer, raise the option timeout or use ` +
      'cluster.jump(). If it waits for real I/O, such as import() or an open socket, do that before the run or use startCluster().',
  )
}
