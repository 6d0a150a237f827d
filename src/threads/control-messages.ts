// The startup options of a client thread, and the methods that a client thread and the main thread call on
// each other (`control-port.ts`).

import type { MessagePort } from 'node:worker_threads'
import type { ProcessMetrics, ServerCounters } from '../api/metrics/metrics.ts'
import type { ApiOptions } from '../api/server.ts'
import type { BudgetMemory } from '../budget/budget.ts'
import type { LoginRule } from '../node/config/config-logins.ts'
import type { ThreadQuery } from '../redis/thread-state.ts'
import type { ServiceOptions } from '../service/service.ts'
import type { Address } from './shared-port.ts'

/**
 * The server options that all client threads share. Options that cannot be sent to another thread are left
 * out.
 */
export type SharedServerOptions = Pick<ServiceOptions, 'limits' | 'tokens' | 'logins'> &
  Pick<
    ApiOptions,
    'tls' | 'trustProxy' | 'origins' | 'openToLoopback' | 'mattermost' | 'closeTimeoutMs' | 'clientTimeouts'
  >

/** The `workerData` of a new client thread. */
export type ThreadOptions = {
  /** The port to the `NodeHost` that serves this thread. */
  readonly port: MessagePort
  readonly node: { readonly id: string; readonly version: string }
  readonly serverOptions: SharedServerOptions
  /** The index of this thread, from 0 to `threadCount` - 1. */
  readonly threadIndex: number
  readonly threadCount: number
  readonly budgetMemory: BudgetMemory
  /** Whether every request is logged. */
  readonly logsRequests: boolean
}

export type ClientThreadMethods = {
  /** Starts the HTTP server, and returns its port. */
  listen(address: Address & { readonly reusePort?: true }): Promise<number>
  /** Starts the Redis server. */
  listenRedis(address: Address): Promise<void>
  /**
   * Answers a query about this thread's Redis clients, such as `CLIENT LIST`. Returns undefined while the
   * thread does not serve Redis.
   */
  queryRedis(query: ThreadQuery): { readonly result: unknown } | undefined
  drain(): void
  close(): Promise<void>
  reloadTls(): Promise<void>
  setLogins(rules: readonly LoginRule[]): void
  count(): Promise<ServerCounters>
  /** Sets whether every request is logged. */
  debug(shouldLogRequests: boolean): void
}

export type LogLevel = 'debug' | 'info' | 'warn' | 'error'

export type MainThreadMethods = {
  log(line: { readonly level: LogLevel; readonly fields: object; readonly message: string }): void
  /** Sends a query about Redis clients to all client threads, and returns their results. */
  queryRedis(query: ThreadQuery): Promise<readonly unknown[]>
  /** Gathers the metrics of the whole process. */
  scrape(): Promise<ProcessMetrics>
}
