// Clients that never accept an unknown outcome. They identify each write by a session or an idempotency key,
// and retry it through other nodes until its outcome is known.

import { createHash } from 'node:crypto'
import type { CommandResult } from '../../../src/node/node-api.ts'
import { TrivetError } from '../../../src/protocol/errors.ts'
import type { RequestId } from '../../../src/store/model/commands.ts'
import type { History } from '../../../src/testing/linearizability/history.ts'
import type { Write } from '../../../src/testing/linearizability/key-value.ts'
import { Random } from '../../../src/testing/simulator/random.ts'
import { type ClientBehaviour, changeOf, choose, resultOf, type Served, use } from './clients.ts'

/** A cluster whose nodes can also open a session with a given id. */
type Sessions = Served & {
  readonly openSession: (node: string, session: string, deadlineMs: number) => Promise<CommandResult>
}
type Target = { readonly cluster: Sessions; readonly history: History }

export type RetryingOptions = ClientBehaviour & {
  readonly seed: number
  readonly clients: number
  /** How the clients identify their writes: by session or by idempotency key. */
  readonly by: RequestId['type']
  /** The timeouts of one attempt, in milliseconds. Each attempt picks one at random. */
  readonly timeoutsMs: readonly number[]
  /** The longest pause of a client between two calls, in milliseconds. */
  readonly thinkTimeMs: number
  readonly sleep: (ms: number) => Promise<void>
  /**
   * The most attempts for one write, after which its outcome stays unknown. After `stop`, a client gives up
   * at the first failed attempt. With `Infinity`, clients never give up.
   */
  readonly tries: number
}

export type RetryingClients = {
  /** The number of retried writes that the cluster answered with their remembered first outcome. */
  readonly replays: () => number
  /** The number of writes whose outcome was still unknown after the last attempt. */
  readonly givenUp: () => number
  /** The number of sessions that expired while their clients still used them. */
  readonly ended: () => number
  /** Stops the clients, and resolves when every started write has been answered or given up. */
  readonly stop: () => Promise<void>
}

/** The stop flag and the counters that the clients of one run share. */
type Running = { stops: boolean; replays: number; givenUp: number; ended: number }

/** Runs the clients until `stop`. The seed determines their choices. */
export function runRetryingClients(target: Target, options: RetryingOptions): RetryingClients {
  const running: Running = { stops: false, replays: 0, givenUp: 0, ended: 0 }
  const all = Promise.all(
    Array.from({ length: options.clients }, (_, at) => new Client(target, options, running, at).run()),
  )
  // `stop` reports a client's error. Until then the error must not count as an unhandled rejection.
  all.catch(() => {})
  return {
    replays: () => running.replays,
    givenUp: () => running.givenUp,
    ended: () => running.ended,
    stop: async () => {
      running.stops = true
      await all
    },
  }
}

class Client {
  readonly #target: Target
  readonly #options: Required<RetryingOptions>
  readonly #running: Running
  readonly #random: Random
  readonly #name: string
  /** The last version of each key that this client has seen, for its conditional writes. */
  readonly #seen = new Map<string, number>()
  #session: string | undefined
  #sessions = 0
  /** The sequence number of this client's last write, within its session if it has one. */
  #seq = 0

  constructor(target: Target, options: RetryingOptions, running: Running, at: number) {
    this.#target = target
    this.#options = {
      counters: [],
      ttls: [],
      transactions: false,
      ranges: false,
      withHistory: false,
      ...options,
    }
    this.#running = running
    this.#random = new Random(options.seed * 1000 + at)
    this.#name = `${this.#options.by.charAt(0)}${at + 1}`
  }

  async run(): Promise<void> {
    const { thinkTimeMs, sleep, by } = this.#options
    for (let round = 1; !this.#running.stops; round++) {
      if (thinkTimeMs > 0) await sleep(this.#random.next() * thinkTimeMs)
      if (by === 'session' && this.#session === undefined) {
        await this.#open()
        continue
      }
      const value = `${this.#name}-${round}`
      const operation = choose(this.#random, this.#options, { value, seen: this.#seen })
      if (operation.type !== 'get' && operation.type !== 'expire') await this.#write(operation)
      else {
        const node = this.#random.pick(this.#target.cluster.ids)
        await use(this.#target, { client: this.#name, node, operation }, 100)
      }
    }
  }

  async #write(operation: Write): Promise<void> {
    const { cluster, history } = this.#target
    this.#seq += 1
    const change = { ...changeOf(operation), requestId: this.#requestId(operation) }
    const invocation = history.invoke({ client: this.#name, node: 'any', operation })
    const executed = await this.#untilAnswered((node, ms) => cluster.change(node, change, ms))
    if (executed === undefined) {
      invocation.info('given up')
      this.#running.givenUp += 1
      return
    }
    const { outcome } = executed
    if (outcome.type === 'refused' && outcome.code === 'session-expired') {
      // The outcome is unknown, because an unanswered attempt may have taken effect before the session
      // expired.
      invocation.info(outcome.code)
      this.#running.ended += 1
      this.#session = undefined
      return
    }
    invocation.ok(resultOf(outcome))
    if (outcome.replayed === true) this.#running.replays += 1
    if ('key' in operation && 'revision' in outcome && outcome.revision !== undefined) {
      this.#seen.set(operation.key, outcome.revision)
    }
  }

  #requestId(operation: Write): RequestId {
    const seq = this.#seq
    // `acked` also covers the calls that were given up, so they can no longer take effect.
    if (this.#session !== undefined) return { type: 'session', session: this.#session, seq, acked: seq - 1 }
    const digest = createHash('sha256').update(JSON.stringify(operation)).digest()
    return { type: 'key', key: `${this.#name}-${seq}`, digest }
  }

  async #open(): Promise<void> {
    this.#sessions += 1
    const session = `${this.#name}-${this.#sessions}-`.padEnd(22, 'x')
    const { cluster } = this.#target
    const executed = await this.#untilAnswered((node, ms) => cluster.openSession(node, session, ms))
    if (executed === undefined) return
    const { outcome } = executed
    // The command is refused if an earlier attempt, whose response was lost, has already opened the session.
    if (
      outcome.type !== 'sessionOpened' &&
      !(outcome.type === 'refused' && outcome.code === 'invalid-request')
    )
      throw new Error(`opening a session came to ${JSON.stringify(outcome)}`)
    this.#session = session
    this.#seq = 0
  }

  /**
   * Tries one node after another until one responds. Returns undefined if the client gives up. An unknown
   * outcome or the exit of a process does not count as a response.
   */
  async #untilAnswered<T>(attempt: (node: string, ms: number) => Promise<T>): Promise<T | undefined> {
    const { timeoutsMs, sleep, tries } = this.#options
    for (let count = 1; ; count++) {
      try {
        return await attempt(this.#random.pick(this.#target.cluster.ids), this.#random.pick(timeoutsMs))
      } catch (error) {
        const reason = error instanceof Error ? error.message : ''
        if (!(error instanceof TrivetError) && !/ (does not run|has ended)$/.test(reason)) throw error
      }
      if (count >= tries || (this.#running.stops && Number.isFinite(tries))) return undefined
      await sleep(1 + this.#random.below(5))
    }
  }
}
