// What a thread for clients is given at its start, and the methods that it and the main thread call on each other (`control-port.ts`).

import type { MessagePort } from 'node:worker_threads'
import type { ProcessMetrics, ServerCounters } from '../api/metrics/metrics.ts'
import type { ApiOptions } from '../api/server.ts'
import type { BudgetMemory } from '../budget/budget.ts'
import type { LoginRule } from '../node/config/config-logins.ts'
import type { ThreadQuery } from '../redis/thread-state.ts'
import type { ServiceOptions } from '../service/service.ts'
import type { Address } from './shared-port.ts'

/** How all threads serve: the options of REST, without those that only one thread can have. */
export type Serving = Pick<ServiceOptions, 'limits' | 'tokens' | 'logins'> &
  Pick<
    ApiOptions,
    'tls' | 'trustProxy' | 'origins' | 'openToLoopback' | 'mattermost' | 'closeTimeout' | 'times'
  >

/** What a new thread is given. */
export type ThreadOptions = {
  /** The port to the `NodeHost` of this thread. */
  readonly port: MessagePort
  readonly node: { readonly id: string; readonly version: string }
  readonly serving: Serving
  /** The number of this thread, from 0, among `threads`. */
  readonly own: number
  readonly threads: number
  readonly budget: BudgetMemory
  /** Whether every request is logged. */
  readonly debug: boolean
}

export type ClientThreadMethods = {
  /** Returns the port. */
  listen(address: Address): Promise<number>
  /** For clients of Redis. */
  listenRedis(address: Address): Promise<void>
  /** Gives undefined while the thread does not serve Redis. */
  queryRedis(query: ThreadQuery): { readonly result: unknown } | undefined
  drain(): void
  close(): Promise<void>
  reloadTls(): Promise<void>
  setLogins(rules: readonly LoginRule[]): void
  count(): Promise<ServerCounters>
  /** Sets whether every request is logged. */
  debug(isWanted: boolean): void
}

export type LogLevel = 'debug' | 'info' | 'warn' | 'error'

export type MainThreadMethods = {
  log(line: { readonly level: LogLevel; readonly fields: object; readonly message: string }): void
  /** What all threads know of Redis clients. */
  queryRedis(query: ThreadQuery): Promise<readonly unknown[]>
  /** The metrics of the whole process. */
  scrape(): Promise<ProcessMetrics>
}
