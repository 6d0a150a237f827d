// A thread for clients: accepts connections and requests, and asks the node's thread for data.

import { flushCompileCache } from 'node:module'
import { setTimeout as sleep } from 'node:timers/promises'
import { parentPort, workerData } from 'node:worker_threads'
import type { ProcessMetrics } from '../api/metrics/metrics.ts'
import { type Api, createApi } from '../api/server.ts'
import { Budget } from '../budget/budget.ts'
import { collectUnderPressure } from '../budget/garbage.ts'
import { RedisServer } from '../redis/server.ts'
import type { ThreadQuery } from '../redis/thread-state.ts'
import { Tracing } from '../runtime/tracing.ts'
import type { Logger } from '../service/listening.ts'
import { createService } from '../service/service.ts'
import type { ControlMessage, ControlMessages, Report, Scraped, ThreadOptions } from './control-messages.ts'
import { RemoteNode } from './remote-node.ts'
import type { HandlerResult } from './thread-messages.ts'

const { port, node, serving, own, ...options } = workerData as ThreadOptions
let { debug } = options

function report(message: Report): void {
  parentPort?.postMessage(message)
}

const logTo = (level: 'debug' | 'info' | 'warn' | 'error') => (fields: object, message: string) =>
  report({ type: 'log', level, fields, message })
const logger: Logger = {
  debug: logTo('debug'),
  info: logTo('info'),
  warn: logTo('warn'),
  error: logTo('error'),
  isLevelEnabled: () => debug,
}

const scrapes = new Map<number, (metrics: Scraped['metrics']) => void>()
let lastScrape = 0

function gatherMetrics(): Promise<ProcessMetrics> {
  lastScrape += 1
  const id = lastScrape
  return new Promise((resolve, reject) => {
    scrapes.set(id, (metrics) => (metrics instanceof Error ? reject(metrics) : resolve(metrics)))
    report({ type: 'scrape', id })
  })
}

const redisQueries = new Map<number, (results: readonly unknown[]) => void>()
let lastRedisQuery = 0

function queryThreads(query: ThreadQuery): Promise<readonly unknown[]> {
  return new Promise((resolve) => {
    lastRedisQuery += 1
    redisQueries.set(lastRedisQuery, resolve)
    report({ type: 'queryRedis', id: lastRedisQuery, query })
  })
}

/** A collector of spans that does not answer delays the end of a node by at most this time. */
const flushTimeoutMs = 3000

type Handlers = {
  readonly [Name in keyof ControlMessages]: (
    params: ControlMessages[Name]['params'],
  ) => HandlerResult<ControlMessages[Name]['result']>
}

function handlersOf(api: Api): Handlers {
  return {
    listen: async (address) => {
      await api.listen({ ...address, reusePort: options.threads > 1 })
      return api.address.port
    },
    listenRedis: async (address) => {
      redis = await RedisServer.create({
        ...serving,
        service,
        logger,
        metrics: api.redisMetrics,
        queryThreads: options.threads > 1 ? queryThreads : undefined,
      })
      await redis.listen({ ...address, reusePort: options.threads > 1 })
    },
    queryRedis: (query) => redis && { result: redis.answer(query) },
    redisResults: ({ id, results }) => {
      redisQueries.get(id)?.(results)
      redisQueries.delete(id)
    },
    drain: () => api.drain(),
    close: async () => {
      await Promise.all([api.close(), redis?.close()])
      // A thread gets no signal, so OpenTelemetry does not know that the process ends.
      await Promise.race([Tracing.find('trivet')?.flush(), sleep(flushTimeoutMs)])
    },
    reloadTls: async () => {
      await Promise.all([api.reloadTls(), redis?.reloadTls()])
    },
    setLogins: (rules) => service.logins.setRules(rules),
    count: () => api.counted(),
    debug: (isWanted) => {
      debug = isWanted
    },
  }
}

async function execute(handlers: Handlers, { id, method, params }: ControlMessage): Promise<void> {
  try {
    const handler = handlers[method] as (params: unknown) => unknown
    const result = await handler(params)
    report({ type: 'done', id, result })
  } catch (error) {
    report({ type: 'failed', id, error: error instanceof Error ? error : new Error(String(error)) })
  }
}

const remote = new RemoteNode(port, node)
await remote.prefetch({})
// Only `trivet start` exposes it (`cli/server/heap.ts`). The heap of this thread is small enough to collect at once.
if (globalThis.gc !== undefined) collectUnderPressure(globalThis.gc)
const budget = new Budget({ memory: options.budget, thread: own })
const service = createService({ ...serving, node: remote, budget })
const api = await createApi({ ...serving, service, logger, gatherMetrics })
// Node would write the cache only when the thread ends.
flushCompileCache()
let redis: RedisServer | undefined
const handlers = handlersOf(api)
parentPort?.on('message', (message: ControlMessage | Scraped) => {
  if ('method' in message) {
    void execute(handlers, message)
    return
  }
  scrapes.get(message.scrape)?.(message.metrics)
  scrapes.delete(message.scrape)
})
