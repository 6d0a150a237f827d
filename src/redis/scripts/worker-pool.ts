// The pool of worker threads that evaluate Lua scripts and slow commands for one Redis server. A worker
// starts on first use, and ends when it has been idle for some time.
//
// The pool shares the workers fairly between teams (tenants). A team is a token together with all tokens that
// it has created. Each team uses at most one worker at a time, so its endless scripts do not block other
// teams. The pool serves the teams round-robin, and also the tokens within a team.

import { extname, join } from 'node:path'
import { Worker } from 'node:worker_threads'
import { FairQueue } from '../../runtime/fair-queue.ts'
import type { Logger } from '../../service/listening.ts'
import { abortedJob } from '../../service/scripts/key-view.ts'
import type { JobResult, ScriptBatch } from '../../service/scripts/types.ts'
import { encodeAbort, hasSlowCommand } from './format.ts'
import type { WorkerMessage } from './worker.ts'

/**
 * The worker's entry file. It has the same extension as this file, so that it is found both in the source and
 * in the build.
 */
const workerFile = join(import.meta.dirname, `worker${extname(import.meta.filename)}`)

/**
 * The time limits of a script: `slowMs` if it has a Lua script or a slow command, and `longMs` if it merely
 * has many quick commands.
 */
export const scriptTimeouts = { slowMs: 3000, longMs: 9000 } as const
/**
 * The longest wait for a free worker, in milliseconds. This wait plus the script's own time limit
 * (`scriptTimeouts.slowMs`) must stay below the timeout of a Redis command.
 */
const queueTimeoutMs = 5000
const maxWorkers = 2
/**
 * A second worker starts only when a task has waited this many milliseconds, because each worker takes
 * memory.
 */
const secondWorkerDelayMs = 100
const idleTimeoutMs = 300_000

const shutdownMessage = 'LOADING This node is shutting down'

/** A batch of one token's scripts that waits for a worker, or runs in one. */
type WorkerTask = {
  readonly tokenHash: string
  readonly team: string
  readonly resourceConsumerKey: string
  readonly batch: ScriptBatch
  readonly queuedAt: number
  readonly results: JobResult[]
  readonly resolve: (results: readonly JobResult[]) => void
}

/**
 * One worker and its current task. `terminationTimer` terminates the worker at the deadline of the running
 * job, or when the worker has been idle for too long.
 */
type PooledWorker = {
  readonly worker: Worker
  isReady: boolean
  task?: WorkerTask | undefined
  terminationTimer?: NodeJS.Timeout
}

export class WorkerPool {
  readonly #logger: Logger
  readonly #pooledWorkers = new Set<PooledWorker>()
  /**
   * The waiting tasks, in one queue for each client (consumer). A client is usually one secret of a token:
   * see `resourceConsumerKeyOf`.
   */
  readonly #queue = new FairQueue<WorkerTask>()
  #dispatchTimer: NodeJS.Timeout | undefined
  #isClosed = false

  constructor(logger: Logger) {
    this.#logger = logger
  }

  /**
   * Evaluates the first jobs of a batch, as `Interpreter.run` describes. An aborted job has an error as its
   * reply.
   */
  run(batch: ScriptBatch): Promise<readonly JobResult[]> {
    const { tokenHash = '', team = '', resourceConsumerKey = '' } = batch.jobs[0] ?? {}
    const firstJobIndexOfOtherToken = batch.jobs.findIndex((job) => job.tokenHash !== tokenHash)
    const batchOfOneToken =
      firstJobIndexOfOtherToken === -1
        ? batch
        : { ...batch, jobs: batch.jobs.slice(0, firstJobIndexOfOtherToken) }
    return new Promise((resolve) => {
      const queuedAt = performance.now()
      this.#queue.push(resourceConsumerKey, {
        tokenHash,
        team,
        resourceConsumerKey,
        batch: batchOfOneToken,
        queuedAt,
        results: [],
        resolve,
      })
      this.#assignWaitingTasks()
    })
  }

  /** Aborts the running script of a token. Returns whether the token had a running script. */
  kill(tokenHash: string): boolean {
    const pooledWorker = this.#workerRunningToken(tokenHash)
    if (pooledWorker !== undefined)
      void this.#terminateWorker(pooledWorker, 'ERR Script killed by user with SCRIPT KILL')
    return pooledWorker !== undefined
  }

  async close(): Promise<void> {
    this.#isClosed = true
    await Promise.all(
      [...this.#pooledWorkers].map((pooledWorker) => this.#terminateWorker(pooledWorker, shutdownMessage)),
    )
  }

  #workerRunningToken(tokenHash: string | undefined): PooledWorker | undefined {
    return [...this.#pooledWorkers].find(({ task }) => task?.tokenHash === tokenHash)
  }

  #assignWaitingTasks(): void {
    for (const resourceConsumerKey of this.#queue.groups()) {
      this.#refuseOverdueTasks(resourceConsumerKey)
      const task = this.#queue.oldestOf(resourceConsumerKey)
      const pooledWorker = task && this.#findFreeWorker(task)
      if (pooledWorker === undefined || task === undefined) continue
      pooledWorker.task = task
      this.#queue.delete(task)
      this.#queue.moveToBack(resourceConsumerKey)
      this.#moveTeamToBack(task.team)
      pooledWorker.worker.postMessage(task.batch)
      this.#restartTimer(pooledWorker)
    }
    if (this.#queue.size === 0) return
    this.#dispatchTimer ??= setTimeout(() => {
      this.#dispatchTimer = undefined
      this.#assignWaitingTasks()
    }, secondWorkerDelayMs)
  }

  /**
   * Moves the waiting tasks of all tokens of one team (tenant) to the back of the queue. Otherwise a team
   * with more tokens would be served more often.
   */
  #moveTeamToBack(team: string): void {
    for (const resourceConsumerKey of this.#queue.groups()) {
      if (this.#queue.oldestOf(resourceConsumerKey)?.team === team)
        this.#queue.moveToBack(resourceConsumerKey)
    }
  }

  /**
   * Resolves a task with its results, and moves the same client's waiting tasks to the back of the queue.
   * Otherwise that client could run two slow scripts in a row, and another client's wait would exceed
   * `queueTimeoutMs`.
   */
  #finishTask({ resourceConsumerKey, resolve }: WorkerTask, results: readonly JobResult[]): void {
    resolve(results)
    this.#queue.moveToBack(resourceConsumerKey)
  }

  #refuseOverdueTasks(resourceConsumerKey: string): void {
    const overdueCutoff = this.#isClosed ? Number.POSITIVE_INFINITY : performance.now() - queueTimeoutMs
    for (;;) {
      const task = this.#queue.oldestOf(resourceConsumerKey)
      if (task === undefined || task.queuedAt >= overdueCutoff) return
      const message = this.#isClosed
        ? shutdownMessage
        : 'BUSY Other scripts are still running: try again later'
      this.#queue.delete(task)
      task.resolve(task.batch.jobs.map(() => abortedJob(encodeAbort(message))))
    }
  }

  #findFreeWorker({ team, queuedAt }: WorkerTask): PooledWorker | undefined {
    if ([...this.#pooledWorkers].some(({ task }) => task?.team === team)) return undefined
    const { size } = this.#pooledWorkers
    const mayStartWorker =
      size === 0 || (size < maxWorkers && performance.now() - queuedAt >= secondWorkerDelayMs)
    return this.#workerRunningToken(undefined) ?? (mayStartWorker ? this.#startWorker() : undefined)
  }

  #startWorker(): PooledWorker {
    const worker = new Worker(workerFile, { name: 'redis scripts' })
    const pooledWorker: PooledWorker = { worker, isReady: false }
    this.#pooledWorkers.add(pooledWorker)
    worker.on('message', (message: WorkerMessage) => this.#onWorkerMessage(pooledWorker, message))
    worker.on('error', (error) => this.#logger.error({ err: error }, 'the worker for Redis scripts failed'))
    worker.on(
      'exit',
      () => void this.#terminateWorker(pooledWorker, 'ERR Internal error: see the log of the node'),
    )
    return pooledWorker
  }

  #onWorkerMessage(pooledWorker: PooledWorker, message: WorkerMessage): void {
    if (!this.#pooledWorkers.has(pooledWorker)) return
    pooledWorker.isReady = true
    if (message !== 'ready') pooledWorker.task?.results.push(message.result)
    if (message !== 'ready' && message.isLast) {
      if (pooledWorker.task !== undefined) this.#finishTask(pooledWorker.task, pooledWorker.task.results)
      pooledWorker.task = undefined
      this.#assignWaitingTasks()
    }
    this.#restartTimer(pooledWorker)
  }

  #restartTimer(pooledWorker: PooledWorker): void {
    if (!pooledWorker.isReady) return
    clearTimeout(pooledWorker.terminationTimer)
    const job = pooledWorker.task?.batch.jobs[pooledWorker.task.results.length]
    const timeoutMs =
      job === undefined
        ? idleTimeoutMs
        : hasSlowCommand(job.code)
          ? scriptTimeouts.slowMs
          : scriptTimeouts.longMs
    const onTimeout = (): void => {
      if (pooledWorker.terminationTimer !== timer) return
      void this.#terminateWorker(
        pooledWorker,
        `UNSUPPORTED A script or transaction must finish within ${timeoutMs} ms: it was stopped and changed nothing`,
      )
    }
    // If this thread was blocked, the timer can fire although the worker's result has already arrived.
    // `setImmediate` lets that result be handled first.
    const timer = setTimeout(() => setImmediate(onTimeout), timeoutMs)
    pooledWorker.terminationTimer = timer
  }

  /** Terminates a worker. If a job is running, `message` becomes its error reply. */
  async #terminateWorker(pooledWorker: PooledWorker, message: string): Promise<void> {
    if (!this.#pooledWorkers.delete(pooledWorker)) return
    clearTimeout(pooledWorker.terminationTimer)
    const { task } = pooledWorker
    if (task !== undefined) this.#finishTask(task, [...task.results, abortedJob(encodeAbort(message))])
    this.#assignWaitingTasks()
    await pooledWorker.worker.terminate()
  }
}
