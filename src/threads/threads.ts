// The client threads of one node, which share one port. A thread that dies is replaced, and the node keeps running.

import { extname, join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { MessageChannel, Worker } from 'node:worker_threads'
import type { ProcessMetrics, ServerCounters } from '../api/metrics/metrics.ts'
import { Budget, type BudgetMemory } from '../budget/budget.ts'
import type { LoginRule } from '../node/config/config-logins.ts'
import type { LocalNode } from '../node/node-api.ts'
import type { Logger } from '../service/listening.ts'
import type {
  ControlMessage,
  ControlMessages,
  Report,
  Scraped,
  Serving,
  ThreadOptions,
} from './control-messages.ts'
import { NodeHost } from './node-host.ts'
import { type Address, claimPort } from './shared-port.ts'
import type { ThreadMetrics } from './thread-metrics.ts'

/** The worker as source or as built file, like this file. */
const workerFile = join(import.meta.dirname, `worker${extname(import.meta.filename)}`)

/**
 * The pause before a dead thread is replaced, in milliseconds, because a thread that dies at once would keep the machine busy.
 */
const pauseMs = 200

export type ClientThreadsOptions = {
  readonly node: LocalNode
  /** At least 1. More than one needs a system on which several sockets can share a port. */
  readonly count: number
  readonly serving: Serving
  readonly logger: Logger
}

type PendingControlMessage = {
  readonly resolve: (result: unknown) => void
  readonly reject: (error: Error) => void
}

/** What one thread needs of all threads. */
type AllThreads = {
  readonly scrape: () => Promise<ProcessMetrics>
  readonly onRights: () => void
  readonly queryRedis: (asker: ClientThread, report: Extract<Report, { type: 'queryRedis' }>) => Promise<void>
}

/** One thread, from its start to its end. */
class ClientThread {
  readonly ended: Promise<unknown>
  readonly host: NodeHost
  /** Whether it listens on all addresses of the node. */
  isListening = false
  readonly #worker: Worker
  readonly #waiting = new Map<number, PendingControlMessage>()
  #last = 0
  #isClosed = false

  constructor(
    { node, serving, logger }: ClientThreadsOptions,
    birth: Omit<ThreadOptions, 'port' | 'node' | 'serving'>,
    { scrape, onRights, queryRedis }: AllThreads,
  ) {
    const { port1, port2 } = new MessageChannel()
    this.host = new NodeHost(node, port1, onRights)
    const { id, version } = node
    this.#worker = new Worker(workerFile, {
      name: `clients ${birth.own + 1}`,
      workerData: { ...birth, port: port2, node: { id, version }, serving },
      transferList: [port2],
    })
    this.#worker.on('message', (report: Report) => {
      if (report.type === 'log') logger[report.level](report.fields, report.message)
      else if (report.type === 'scrape') void this.#serveScrape(report.id, scrape)
      else if (report.type === 'queryRedis') void queryRedis(this, report)
      else this.#reported(report)
    })
    this.#worker.on('error', (error) => logger.error({ err: error }, 'a thread for clients has failed'))
    // Not `events.once`, which rejects when the thread ends with an error.
    this.ended = new Promise((resolve) => this.#worker.once('exit', resolve)).then(() => this.#end())
  }

  get busyMs(): number {
    return Math.max(0, this.#worker.performance.eventLoopUtilization().active)
  }

  /** Undefined if the thread has ended. */
  async count(): Promise<ServerCounters | undefined> {
    return this.call('count', undefined).catch(() => undefined)
  }

  call<Name extends keyof ControlMessages>(
    method: Name,
    params: ControlMessages[Name]['params'],
  ): Promise<ControlMessages[Name]['result']> {
    if (this.#isClosed) return Promise.reject(new Error('This thread for clients has ended'))
    this.#last += 1
    const id = this.#last
    return new Promise((resolve, reject) => {
      this.#waiting.set(id, {
        resolve: (result) => resolve(result as ControlMessages[Name]['result']),
        reject,
      })
      this.#worker.postMessage({ id, method, params } as ControlMessage)
    })
  }

  async terminate(): Promise<void> {
    await this.#worker.terminate()
  }

  #reported(report: Extract<Report, { id: number; type: 'done' | 'failed' }>): void {
    const waiting = this.#waiting.get(report.id)
    this.#waiting.delete(report.id)
    if (report.type === 'failed') waiting?.reject(report.error)
    else waiting?.resolve(report.result)
  }

  async #serveScrape(id: number, scrape: () => Promise<ProcessMetrics>): Promise<void> {
    const scraped: Scraped = { scrape: id, metrics: await scrape().catch((error: Error) => error) }
    this.#worker.postMessage(scraped)
  }

  async #end(): Promise<void> {
    this.#isClosed = true
    this.isListening = false
    for (const { reject } of this.#waiting.values()) reject(new Error('The thread for clients has ended'))
    this.#waiting.clear()
    await this.host.close()
  }
}

/** Runs what `createApi` serves on other threads than the node's. */
export class ClientThreads {
  #options: ClientThreadsOptions
  readonly #threads: ClientThread[] = []
  readonly #budget: BudgetMemory
  #address: Address | undefined
  #redis: Address | undefined
  #metrics: Promise<ThreadMetrics> | undefined
  #restarts = 0
  #isDraining = false
  #isClosing = false

  constructor(options: ClientThreadsOptions) {
    this.#options = options
    this.#budget = Budget.memory(options.count)
  }

  /**
   * Starts listening on all threads; with `redis`, also for clients of Redis. Port 0 picks a free port. Rejects with
   * one sentence for operators when an address is not available.
   */
  async listen({ host, port }: Address, redis?: Address): Promise<void> {
    this.#redis = redis
    try {
      const address = { host, port: await this.#listenOn(this.#start(0), { host, port }) }
      this.#address = address
      const others = Array.from({ length: this.#options.count - 1 }, (_, at) => this.#start(at + 1))
      await Promise.all(others.map((thread) => this.#listenOn(thread, address)))
    } catch (error) {
      this.#isClosing = true
      await Promise.all(this.#threads.map((thread) => thread.terminate()))
      throw error
    }
  }

  /** Throws before `listen`. */
  get port(): number {
    if (this.#address === undefined) throw new Error('No client thread is listening yet')
    return this.#address.port
  }

  /** The threads that are running. Tests end them to see what follows. */
  get alive(): readonly Pick<ClientThread, 'terminate'>[] {
    return this.#threads
  }

  /** See `Api.drain`. */
  drain(): void {
    this.#isDraining = true
    for (const thread of this.#threads) thread.call('drain', undefined).catch(() => 'it has ended')
  }

  /** See `Api.close`. */
  async close(): Promise<void> {
    this.#isClosing = true
    await Promise.allSettled(this.#threads.map((thread) => thread.call('close', undefined)))
    await Promise.all(this.#threads.map((thread) => thread.terminate()))
  }

  /** See `Api.reloadTls`. */
  async reloadTls(): Promise<void> {
    await Promise.all(this.#threads.map((thread) => thread.call('reloadTls', undefined)))
  }

  /** Replaces the rules of logins, also for the threads that start later. */
  async setLogins(logins: readonly LoginRule[]): Promise<void> {
    this.#options = { ...this.#options, serving: { ...this.#options.serving, logins } }
    await Promise.all(
      this.#threads.map((thread) => thread.call('setLogins', logins).catch(() => 'it has ended')),
    )
  }

  /** Sets whether every request is logged. */
  logRequests(isWanted: boolean): void {
    for (const thread of this.#threads) thread.call('debug', isWanted).catch(() => 'it has ended')
  }

  /** Returns the HTTP port. */
  async #listenOn(thread: ClientThread, address: Address): Promise<number> {
    // Waits until the thread has loaded its code, because other nodes may wait for `claimPort`.
    await thread.count()
    if (this.#isDraining) await thread.call('drain', undefined)
    const mustClaim = this.#options.count > 1 && !this.#threads.some(({ isListening }) => isListening)
    const listen = <Name extends 'listen' | 'listenRedis'>(method: Name, at: Address) =>
      mustClaim ? claimPort(at, () => thread.call(method, at)) : thread.call(method, at)
    const port = await listen('listen', address)
    if (this.#redis !== undefined) await listen('listenRedis', this.#redis)
    thread.isListening = true
    return port
  }

  readonly #scrape = async (): Promise<ProcessMetrics> => {
    // Loaded at the first scrape, because the metrics of the process wake it a hundred times a second.
    this.#metrics ??= import('./thread-metrics.ts').then(({ ThreadMetrics }) => new ThreadMetrics())
    return (await this.#metrics).gather(this.#threads, this.#restarts)
  }

  readonly #queryRedis: AllThreads['queryRedis'] = async (asker, { id, query }) => {
    const threads = this.#threads.filter((thread) => thread.isListening || thread === asker)
    // A thread that has ended has no clients any more.
    const answers = await Promise.all(
      threads.map((thread) => thread.call('queryRedis', query).catch(() => undefined)),
    )
    const results = answers.filter((answer) => answer !== undefined).map(({ result }) => result)
    await asker.call('redisResults', { id, results }).catch(() => 'it has ended')
  }

  /** A client that hears of a change from one thread may send its next request to another. */
  readonly #onRights = (): void => {
    for (const { host } of this.#threads) host.sendRights()
  }

  #start(own: number): ClientThread {
    const { count: threads, logger } = this.#options
    const debug = logger.isLevelEnabled?.('debug') === true
    const thread = new ClientThread(
      this.#options,
      { budget: this.#budget, own, threads, debug },
      { scrape: this.#scrape, onRights: this.#onRights, queryRedis: this.#queryRedis },
    )
    this.#threads[own] = thread
    void thread.ended.then(() => this.#replace(own))
    return thread
  }

  /**
   * Replaces a thread that has ended. Its clients have lost their connections; new ones go to the other threads, and
   * soon to this one.
   */
  async #replace(own: number): Promise<void> {
    const address = this.#address
    if (this.#isClosing || address === undefined) return
    const { logger } = this.#options
    logger.error({ thread: own + 1 }, 'a thread for clients has ended: another one takes its place')
    this.#restarts += 1
    await sleep(pauseMs)
    if (this.#isClosing) return
    const thread = this.#start(own)
    try {
      await this.#listenOn(thread, address)
    } catch (error) {
      logger.error({ err: error }, 'a thread for clients could not listen')
      // Its successor tries again.
      await thread.terminate()
    }
  }
}
