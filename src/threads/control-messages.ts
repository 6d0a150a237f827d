// Requests of the main thread to a thread for clients, and that thread's reports. They are rare, so they are sent as
// plain messages.

import type { MessagePort } from 'node:worker_threads'
import type { ProcessMetrics, ServerCounters } from '../api/metrics/metrics.ts'
import type { ApiOptions } from '../api/server.ts'
import type { BudgetMemory } from '../budget/budget.ts'
import type { LoginRule } from '../node/config/config-logins.ts'
import type { ThreadQuery } from '../redis/thread-state.ts'
import type { ServiceOptions } from '../service/service.ts'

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

/** Each method with its parameters and its result. */
export type ControlMessages = {
  listen: { params: { readonly host: string; readonly port: number }; result: number }
  /** For clients of Redis. */
  listenRedis: { params: { readonly host: string; readonly port: number }; result: undefined }
  /** Gives undefined while the thread does not serve Redis. */
  queryRedis: { params: ThreadQuery; result: { readonly result: unknown } | undefined }
  /** The results of all threads for the report `queryRedis` with this id. */
  redisResults: { params: { readonly id: number; readonly results: readonly unknown[] }; result: undefined }
  drain: { params: undefined; result: undefined }
  close: { params: undefined; result: undefined }
  reloadTls: { params: undefined; result: undefined }
  setLogins: { params: readonly LoginRule[]; result: undefined }
  count: { params: undefined; result: ServerCounters }
  /** Sets whether every request is logged. */
  debug: { params: boolean; result: undefined }
}

export type ControlMessage = {
  [Name in keyof ControlMessages]: {
    readonly id: number
    readonly method: Name
    readonly params: ControlMessages[Name]['params']
  }
}[keyof ControlMessages]

export type Report =
  | { readonly type: 'done'; readonly id: number; readonly result: unknown }
  | { readonly type: 'failed'; readonly id: number; readonly error: Error }
  | {
      readonly type: 'log'
      readonly level: 'debug' | 'info' | 'warn' | 'error'
      readonly fields: object
      readonly message: string
    }
  /** Asks all threads what they know of Redis clients. */
  | { readonly type: 'queryRedis'; readonly id: number; readonly query: ThreadQuery }
  /** Asks for the metrics of the whole process. The main thread answers with this id. */
  | { readonly type: 'scrape'; readonly id: number }

/** The answer to `scrape`. */
export type Scraped = { readonly scrape: number; readonly metrics: ProcessMetrics | Error }
