// The entry point of a client thread. It accepts connections and requests, and asks the node's thread for
// data.

import assert from 'node:assert/strict'
import { flushCompileCache } from 'node:module'
import { setTimeout as sleep } from 'node:timers/promises'
import { parentPort, workerData } from 'node:worker_threads'
import { createApi } from '../api/server.ts'
import { Budget } from '../budget/budget.ts'
import { collectUnderPressure } from '../budget/garbage.ts'
import { RedisServer } from '../redis/server.ts'
import { Tracing } from '../runtime/tracing.ts'
import type { Logger } from '../service/listening.ts'
import { createService } from '../service/service.ts'
import type { ClientThreadMethods, LogLevel, MainThreadMethods, ThreadOptions } from './control-messages.ts'
import { ControlPort } from './control-port.ts'
import { RemoteNode } from './remote-node.ts'

const { port, node, serverOptions, threadIndex, ...options } = workerData as ThreadOptions
let { logsRequests } = options

assert(parentPort !== null, 'a client thread must run as a worker')
/** Calls from the main thread wait for this promise, which resolves when this thread can serve them. */
const methodsReady = Promise.withResolvers<ClientThreadMethods>()
const mainThread = new ControlPort<MainThreadMethods>(parentPort, methodsReady.promise)

const logTo = (level: LogLevel) => (fields: object, message: string) =>
  mainThread.send('log', { level, fields, message })
const logger: Logger = {
  debug: logTo('debug'),
  info: logTo('info'),
  warn: logTo('warn'),
  error: logTo('error'),
  isLevelEnabled: () => logsRequests,
}

/**
 * The longest wait for the export of spans at shutdown, in milliseconds, in case the collector does not
 * respond.
 */
const spanExportTimeoutMs = 3000

const remoteNode = new RemoteNode(port, node)
await remoteNode.prefetch({})
// Force garbage collections when memory grows. The function `gc` exists only under `trivet start` (see
// `cli/server/heap.ts`). This thread's heap is small, so a full collection pauses it only briefly.
if (globalThis.gc !== undefined) collectUnderPressure(globalThis.gc)
const budget = new Budget({ memory: options.budgetMemory, thread: threadIndex })
const service = createService({ ...serverOptions, node: remoteNode, budget })
const api = await createApi({
  ...serverOptions,
  service,
  logger,
  gatherMetrics: () => mainThread.call('scrape'),
})
// Write Node's compile cache to disk now, so that later starts load faster. Node itself would write it only
// when the thread ends.
flushCompileCache()
let redis: RedisServer | undefined
methodsReady.resolve({
  listen: async (address) => {
    await api.listen({ reusePort: options.threadCount > 1, ...address })
    return api.address.port
  },
  listenRedis: async (address) => {
    redis = await RedisServer.create({
      ...serverOptions,
      service,
      logger,
      metrics: api.redisMetrics,
      queryThreads: options.threadCount > 1 ? (query) => mainThread.call('queryRedis', query) : undefined,
    })
    await redis.listen({ ...address, reusePort: options.threadCount > 1 })
  },
  queryRedis: (query) => redis && { result: redis.answerThreadQuery(query) },
  drain: () => api.drain(),
  close: async () => {
    await Promise.all([api.close(), redis?.close()])
    // Export the remaining tracing spans. OpenTelemetry normally does that when the process gets a signal to
    // end, but a worker thread receives no signals.
    await Promise.race([Tracing.find('trivet')?.flush(), sleep(spanExportTimeoutMs)])
  },
  reloadTls: async () => {
    await Promise.all([api.reloadTls(), redis?.reloadTls()])
  },
  setLogins: (rules) => service.logins.setRules(rules),
  count: () => api.counters(),
  debug: (shouldLogRequests) => {
    logsRequests = shouldLogRequests
  },
})
