// Starts and supervises the client threads of one node, which share one port. A thread that dies is replaced,
// and the node keeps running.

import { extname, join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { MessageChannel, Worker } from 'node:worker_threads'
import type { ProcessMetrics, ServerCounters } from '../api/metrics/metrics.ts'
import { Budget, type BudgetMemory } from '../budget/budget.ts'
import type { LoginRule } from '../node/config/config-logins.ts'
import type { LocalNode } from '../node/node-api.ts'
import type { ThreadQuery } from '../redis/thread-state.ts'
import type { Logger } from '../service/listening.ts'
import type {
  ClientThreadMethods,
  MainThreadMethods,
  SharedServerOptions,
  ThreadOptions,
} from './control-messages.ts'
import { ControlPort } from './control-port.ts'
import { NodeHost } from './node-host.ts'
import { type Address, claimPort, type TakeOverPort } from './shared-port.ts'
import type { ThreadMetrics } from './thread-metrics.ts'

/** The worker's entry file. It has this file's extension, so it works from the sources and from a build. */
const workerFile = join(import.meta.dirname, `worker${extname(import.meta.filename)}`)

/**
 * The pause before a dead thread is replaced, in milliseconds. Without it, a thread that crashes at its start
 * would be restarted in a tight loop.
 */
const restartDelayMs = 200

export type ClientThreadsOptions = {
  readonly node: LocalNode
  /**
   * The number of client threads, at least 1. More than one needs an operating system on which several
   * sockets can share a port.
   */
  readonly threadCount: number
  readonly serverOptions: SharedServerOptions
  readonly logger: Logger
}

/** The callbacks through which one client thread reaches all client threads. */
type CrossThreadCallbacks = {
  readonly gatherMetrics: () => Promise<ProcessMetrics>
  readonly onCatalogChange: () => void
  readonly queryRedis: (askingThread: ClientThread, query: ThreadQuery) => Promise<readonly unknown[]>
}

/** The main thread's handle on one client thread, from its start to its exit. */
class ClientThread {
  readonly exited: Promise<unknown>
  readonly nodeHost: NodeHost
  /** Whether the thread listens on all addresses of the node. */
  isListening = false
  readonly #worker: Worker
  readonly controlPort: ControlPort<ClientThreadMethods>

  constructor(
    { node, serverOptions, logger }: ClientThreadsOptions,
    threadOptions: Omit<ThreadOptions, 'port' | 'node' | 'serverOptions'>,
    { gatherMetrics, onCatalogChange, queryRedis }: CrossThreadCallbacks,
  ) {
    const { port1, port2 } = new MessageChannel()
    this.nodeHost = new NodeHost(node, port1, onCatalogChange)
    const { id, version } = node
    this.#worker = new Worker(workerFile, {
      name: `clients ${threadOptions.threadIndex + 1}`,
      workerData: { ...threadOptions, port: port2, node: { id, version }, serverOptions },
      transferList: [port2],
    })
    this.controlPort = new ControlPort(this.#worker, {
      log: ({ level, fields, message }) => logger[level](fields, message),
      scrape: gatherMetrics,
      queryRedis: (query) => queryRedis(this, query),
    } satisfies MainThreadMethods)
    this.#worker.on('error', (error) => logger.error({ err: error }, 'a client thread has failed'))
    // `events.once` is not used, because it rejects when the thread ends with an error.
    this.exited = new Promise((resolve) => this.#worker.once('exit', resolve)).then(() =>
      this.#cleanUpAfterExit(),
    )
  }

  get busyMs(): number {
    return Math.max(0, this.#worker.performance.eventLoopUtilization().active)
  }

  /** Returns the thread's counters, or undefined if the thread has ended. */
  async fetchCounters(): Promise<ServerCounters | undefined> {
    return this.controlPort.call('count').catch(() => undefined)
  }

  async terminate(): Promise<void> {
    await this.#worker.terminate()
  }

  async #cleanUpAfterExit(): Promise<void> {
    this.isListening = false
    this.controlPort.close()
    await this.nodeHost.close()
  }
}

/** Runs the REST and Redis servers on worker threads, so that clients cannot delay the node's own thread. */
export class ClientThreads {
  #options: ClientThreadsOptions
  readonly #threads: ClientThread[] = []
  readonly #budgetMemory: BudgetMemory
  #address: Address | undefined
  #redisAddress: Address | undefined
  #metrics: Promise<ThreadMetrics> | undefined
  #restartCount = 0
  #isDraining = false
  #isClosing = false

  constructor(options: ClientThreadsOptions) {
    this.#options = options
    this.#budgetMemory = Budget.allocateMemory(options.threadCount)
  }

  /**
   * Starts listening on all threads, and with `redisAddress` also for Redis clients. Port 0 picks a free port. If an
   * address is not available, it rejects with a one-sentence message for operators.
   */
  async listen({ host, port }: Address, redisAddress?: Address, takeOverPort?: TakeOverPort): Promise<void> {
    this.#redisAddress = redisAddress
    try {
      const address = { host, port: await this.#listenOn(this.#startThread(0), { host, port }, takeOverPort) }
      this.#address = address
      const otherThreads = Array.from({ length: this.#options.threadCount - 1 }, (_, at) =>
        this.#startThread(at + 1),
      )
      await Promise.all(otherThreads.map((thread) => this.#listenOn(thread, address)))
    } catch (error) {
      this.#isClosing = true
      await Promise.all(this.#threads.map((thread) => thread.terminate()))
      throw error
    }
  }

  /** The HTTP port. Throws before `listen`. */
  get port(): number {
    if (this.#address === undefined) throw new Error('No client thread is listening yet')
    return this.#address.port
  }

  /** The client threads, for tests that terminate a thread to check that it is replaced. */
  get runningThreads(): readonly Pick<ClientThread, 'terminate'>[] {
    return this.#threads
  }

  /** See `Api.drain`. */
  drain(): void {
    this.#isDraining = true
    for (const thread of this.#threads) thread.controlPort.send('drain')
  }

  /** See `Api.close`. */
  async close(): Promise<void> {
    this.#isClosing = true
    await Promise.allSettled(this.#threads.map((thread) => thread.controlPort.call('close')))
    await Promise.all(this.#threads.map((thread) => thread.terminate()))
  }

  /** See `Api.reloadTls`. */
  async reloadTls(): Promise<void> {
    await Promise.all(this.#threads.map((thread) => thread.controlPort.call('reloadTls')))
  }

  /** Replaces the login rules on all threads, including the threads that start later. */
  async setLogins(logins: readonly LoginRule[]): Promise<void> {
    this.#options = { ...this.#options, serverOptions: { ...this.#options.serverOptions, logins } }
    await Promise.all(
      this.#threads.map((thread) => thread.controlPort.call('setLogins', logins).catch(() => 'it has ended')),
    )
  }

  /** Sets whether every request is logged. */
  logRequests(shouldLogRequests: boolean): void {
    for (const thread of this.#threads) thread.controlPort.send('debug', shouldLogRequests)
  }

  /** Makes a thread listen for HTTP and Redis, and returns the HTTP port. */
  async #listenOn(
    thread: ClientThread,
    address: Address,
    takeOverPort: TakeOverPort = (listen) => listen({ reusePort: false }),
  ): Promise<number> {
    // Wait until the thread has loaded its code. Any call does that, because the thread answers only
    // afterwards. `claimPort` below takes a lock that other nodes wait for, and should not hold it during the
    // loading.
    await thread.fetchCounters()
    if (this.#isDraining) await thread.controlPort.call('drain')
    const mustClaimPort =
      this.#options.threadCount > 1 && !this.#threads.some(({ isListening }) => isListening)
    const claimPortIfNeeded: typeof claimPort = mustClaimPort ? claimPort : (_, listen) => listen()
    const port = await takeOverPort(({ reusePort }) =>
      reusePort
        ? thread.controlPort.call('listen', { ...address, reusePort })
        : claimPortIfNeeded(address, () => thread.controlPort.call('listen', address)),
    )
    const redisAddress = this.#redisAddress
    if (redisAddress !== undefined)
      await claimPortIfNeeded(redisAddress, () => thread.controlPort.call('listenRedis', redisAddress))
    thread.isListening = true
    return port
  }

  readonly #gatherMetrics = async (): Promise<ProcessMetrics> => {
    // Load the metrics module only at the first scrape. Its collectors wake the process a hundred times a
    // second, which is wasted if nobody reads the metrics.
    this.#metrics ??= import('./thread-metrics.ts').then(({ ThreadMetrics }) => new ThreadMetrics())
    return (await this.#metrics).gather(this.#threads, this.#restartCount)
  }

  readonly #queryRedis: CrossThreadCallbacks['queryRedis'] = async (askingThread, query) => {
    const threads = this.#threads.filter((thread) => thread.isListening || thread === askingThread)
    // The failure of a thread that has ended is ignored, because that thread has no clients any more.
    const answers = await Promise.all(
      threads.map((thread) => thread.controlPort.call('queryRedis', query).catch(() => undefined)),
    )
    return answers.filter((answer) => answer !== undefined).map(({ result }) => result)
  }

  /**
   * Sends changed tokens and stores to all threads at once. For example, a client may create a token through
   * one thread, and use it in its next request through another thread.
   */
  readonly #onCatalogChange = (): void => {
    for (const { nodeHost } of this.#threads) nodeHost.sendCatalog()
  }

  #startThread(threadIndex: number): ClientThread {
    const { threadCount, logger } = this.#options
    const logsRequests = logger.isLevelEnabled?.('debug') === true
    const thread = new ClientThread(
      this.#options,
      { budgetMemory: this.#budgetMemory, threadIndex, threadCount, logsRequests },
      {
        gatherMetrics: this.#gatherMetrics,
        onCatalogChange: this.#onCatalogChange,
        queryRedis: this.#queryRedis,
      },
    )
    this.#threads[threadIndex] = thread
    void thread.exited.then(() => this.#replaceThread(threadIndex))
    return thread
  }

  /**
   * Replaces a thread that has ended. Its clients have lost their connections. New connections go to the
   * other threads, and soon also to the replacement.
   */
  async #replaceThread(threadIndex: number): Promise<void> {
    const address = this.#address
    if (this.#isClosing || address === undefined) return
    const { logger } = this.#options
    logger.error({ thread: threadIndex + 1 }, 'a client thread has ended, and will be replaced')
    this.#restartCount += 1
    await sleep(restartDelayMs)
    if (this.#isClosing) return
    const thread = this.#startThread(threadIndex)
    try {
      await this.#listenOn(thread, address)
    } catch (error) {
      logger.error({ err: error }, 'a client thread could not listen')
      // Terminating the thread starts another replacement, which tries to listen again.
      await thread.terminate()
    }
  }
}
