// The messages between a thread for clients and the node's thread.

import assert from 'node:assert/strict'
import type { TokenReport } from '../node/monitoring/audit-log.ts'
import type { UsageDelta } from '../node/monitoring/usage-meter.ts'
import type {
  CommandResult,
  EncodedEffects,
  Evaluation,
  LoggedIn,
  LoginRequest,
  Newcomer,
  NodeReports,
  ReadTarget,
  RestoreResult,
  SettledResult,
  Staleness,
  WatchEvent,
  WatchQuery,
  WriteTiming,
} from '../node/node-api.ts'
import type { AuditPage, AuditQuery } from '../protocol/audit.ts'
import { TrivetError } from '../protocol/errors.ts'
import type { ClockJump } from '../protocol/time-ago.ts'
import type { ClusterUsage } from '../protocol/usage.ts'
import type { LeaseQuery, LeaseStatus } from '../store/model/leases.ts'
import type {
  HistoryQuery,
  HistoryResults,
  KeyRange,
  LimitedItem,
  ListPage,
  ListQuery,
  Namespace,
  Outcome,
  PageSize,
  StoreStatus,
  Token,
  ValueBudget,
} from '../store/model/types.ts'
import type { PackedKeys } from './packed-keys.ts'

/** Milliseconds since the epoch, because every thread has a `performance.now()` of its own. */
export type EpochTime = number

export function epochTimeOf(deadline: number): EpochTime {
  return performance.timeOrigin + deadline
}

export function deadlineOf(time: EpochTime): number {
  return time - performance.timeOrigin
}

/** The number of a stream that is open until it is ended. Its parts are requested by this number. */
export type StreamId = number

type Deadline = { readonly until: EpochTime }

/** Each request with its argument and its response. */
/** The first items may come ahead of the result, and are put back in front of its own. `count` includes them. */
export type LongList<Item> = { readonly items: readonly Item[]; readonly count: number }

export type RpcMethods = {
  execute: {
    /** The commands are encoded and admitted, or refused. */
    params: Deadline & {
      readonly commands: (Uint8Array | ErrorMessage)[]
      readonly trace: string | undefined
    }
    result: ResultsMessage
  }
  /** The response contains the key that the caller will read next; undefined when the token may not read it. */
  barrier: {
    params: Deadline & ReadTarget & { readonly staleness?: Staleness | undefined }
    result: { readonly item: LimitedItem | undefined } | undefined
  }
  revision: { params: Deadline & ReadTarget & { readonly revision: number }; result: undefined }
  clearExpired: { params: Deadline & ReadTarget; result: undefined }
  grants: { params: ReadTarget; result: undefined }
  /** The first items, as many as fit into one message. The stream `rest` has the others, which were read at the same revision. */
  get: {
    params: {
      readonly store: Namespace
      readonly keys: readonly Uint8Array[] | PackedKeys
      readonly budget: ValueBudget
    }
    result: { readonly items: (LimitedItem | undefined)[]; readonly rest: StreamId | undefined }
  }
  /** Whether the thread evaluates programs from now on. */
  evaluates: { params: boolean; result: undefined }
  finishEvaluation: {
    params: { readonly id: number; readonly effects: readonly (EncodedEffects | undefined)[] }
    result: undefined
  }
  /** The client of the request with this id has gone. */
  cancel: { params: number; result: undefined }
  list: { params: ListQuery; result: ListPage<LimitedItem> & LongList<LimitedItem> }
  readHistory: { params: HistoryQuery; result: HistoryResults[HistoryQuery['type']] }
  openRead: {
    params: { readonly ranges: readonly KeyRange[]; readonly size: PageSize }
    result: { readonly stream: StreamId; readonly revision: number }
  }
  watch: { params: WatchQuery; result: StreamId }
  backup: { params: undefined; result: StreamId }
  /** Undefined when the stream has ended. */
  next: { params: StreamId; result: StreamPart | undefined }
  end: { params: StreamId; result: undefined }
  /** Ends a watch with `closing`, after the events that wait to be taken. */
  closing: { params: StreamId; result: undefined }
  /** The node's thread requests the chunks one by one (`wanted`). */
  restore: {
    params: { readonly stream: StreamId; readonly id: string; readonly token: string }
    result: RestoreResult
  }
  chunk: {
    params: {
      readonly stream: StreamId
      readonly chunk: Uint8Array | undefined
      readonly error?: ErrorMessage
    }
    result: undefined
  }
  logIn: { params: Deadline & { readonly request: LoginRequest }; result: LoggedIn }
  transferLeadership: { params: Deadline & { readonly to: string }; result: undefined }
  addMember: {
    params: Deadline & {
      readonly newcomer: Newcomer
      readonly replaces: string | undefined
      readonly force: boolean | undefined
    }
    result: undefined
  }
  promoteMember: { params: Deadline & { readonly id: string }; result: undefined }
  removeMember: {
    params: Deadline & { readonly id: string; readonly force: boolean | undefined }
    result: undefined
  }
  recordAudit: { params: TokenReport; result: undefined }
  readAudit: { params: AuditQuery<number>; result: AuditPage<number> }
  addUsage: { params: UsageDelta; result: undefined }
  gatherUsage: { params: number; result: ClusterUsage }
  report: {
    params: Exclude<keyof NodeReports, 'tokens' | 'stores' | 'apps'>
    result: NodeReports[keyof NodeReports]
  }
  stores: { params: undefined; result: LongList<NodeReports['stores'][number]> }
  apps: { params: undefined; result: LongList<NodeReports['apps'][number]> }
  /** The tokens that follow this one, as many as one message takes. */
  tokens: { params: Token | undefined; result: readonly Token[] }
  leases: { params: LeaseQuery; result: readonly LeaseStatus[] }
}

/** What the handler of a method returns. */
export type HandlerResult<Result> = [Result] extends [undefined]
  ? void | Promise<void>
  : Result | Promise<Result>

export type StreamPart = readonly WatchEvent[] | readonly (LimitedItem | undefined)[] | Uint8Array

/** The size of the values in the response to a request. */
export function valueBytesIn(method: keyof RpcMethods, result: unknown): number {
  if (result instanceof Uint8Array) return result.length
  if (method === 'readHistory') return pastBytesIn(result as RpcMethods['readHistory']['result'])
  if (method === 'list' || method === 'get')
    return valueBytesIn('next', (result as RpcMethods['list' | 'get']['result']).items)
  let bytes = 0
  if (method === 'next') {
    for (const one of (result ?? []) as readonly (LimitedItem | WatchEvent | undefined)[]) {
      if (one === undefined || !('key' in one)) continue
      const value = 'record' in one ? one.record.value : 'value' in one ? one.value : undefined
      bytes += one.key.length + (value?.length ?? 0)
    }
  } else if (method === 'execute') {
    for (const outcome of (result as ResultsMessage).outcomes) {
      if (outcome.type === 'committed') bytes += outcome.reply?.length ?? 0
      if (outcome.type !== 'transaction') continue
      for (const result of outcome.results) if (result.type === 'get') bytes += result.item?.value.length ?? 0
    }
  }
  return bytes
}

function pastBytesIn(result: RpcMethods['readHistory']['result']): number {
  if ('items' in result) return valueBytesIn('next', result.items)
  let bytes = 0
  for (const row of 'keys' in result ? result.keys : result.changes) {
    const after = 'after' in row ? row.after : undefined
    bytes += row.key.length + (row.before?.value?.length ?? 0) + (after?.value?.length ?? 0)
  }
  return bytes
}

export type RpcRequest = {
  [Name in keyof RpcMethods]: {
    readonly id: number
    readonly method: Name
    readonly params: RpcMethods[Name]['params']
  }
}[keyof RpcMethods]

/** The size of the values that these requests write. */
export function writtenBytes(requests: readonly RpcRequest[]): number {
  let bytes = 0
  for (const request of requests) {
    if (request.method === 'execute')
      for (const command of request.params.commands)
        bytes += command instanceof Uint8Array ? command.length : 0
    if (request.method === 'finishEvaluation')
      for (const effects of request.params.effects) bytes += effects?.bytes.length ?? 0
  }
  return bytes
}

export type RpcResponse =
  | { readonly id: number; readonly result: unknown }
  | { readonly id: number; readonly error: ErrorMessage }
  /** The next value that the transactions of an `execute` have read. Its result then has empty values in their places. */
  | { readonly id: number; readonly value: Uint8Array }
  /** The next items of a `LongList`. */
  | { readonly id: number; readonly items: readonly unknown[] }
  /** Requests the next chunk of a restore. */
  | { readonly wanted: StreamId }
  | { readonly evaluation: Evaluation }

/** Responses from one moment. The other fields hold for all of them. */
export type ThreadMessage = {
  readonly revision: number
  readonly lastApplied: number
  readonly leader: string | undefined
  readonly commandVersion: number
  readonly time: number
  readonly clockJump: ClockJump | undefined
  readonly hasCaughtUp: boolean
  /** Undefined when the node has no state. Then nothing is known of tokens and stores. */
  readonly clusterId: string | undefined
  /**
   * The tokens (by hash) and stores (by `namespaceName`) that are new to the other thread or have changed; undefined for
   * those that no longer exist.
   */
  readonly tokens: readonly (readonly [string, Token | undefined])[]
  readonly stores: readonly (readonly [string, StoreStatus | undefined])[]
  /** More stores have changed than one turn sends. Such a message has no responses, but its tokens are up to date. */
  readonly hasMoreStores: boolean
  readonly responses: readonly RpcResponse[]
}

/** The same name for a store, whoever asks for it. No store's name has a colon. */
export function namespaceName(namespace: Namespace): string {
  return typeof namespace === 'string' ? namespace : `app:${namespace.app}`
}

export type ErrorMessage =
  | {
      readonly type: 'trivet'
      readonly code: TrivetError['code']
      readonly detail: string
      readonly details: Pick<TrivetError, 'field' | 'limit' | 'actual' | 'index' | 'revision'>
    }
  | {
      readonly type: 'other'
      readonly name: string
      readonly message: string
      readonly stack: string | undefined
    }

/** The results of an `execute`. Neighbours nearly always have the same revision and timing, so a stamp holds from its position on. */
export type ResultsMessage = {
  readonly outcomes: readonly (Outcome | ErrorMessage)[]
  readonly stamps: readonly Stamp[]
}

type Stamp = { readonly from: number; readonly revision: number; readonly timing: WriteTiming }

export function wireResults(results: readonly SettledResult<CommandResult>[]): ResultsMessage {
  const stamps: Stamp[] = []
  const outcomes = results.map((result, from) => {
    if ('error' in result) return wireError(result.error)
    const { outcome, revision, timing } = result.value
    const last = stamps.at(-1)
    if (last?.timing !== timing || last.revision !== revision) stamps.push({ from, revision, timing })
    return outcome
  })
  return { outcomes, stamps }
}

export function resultsOf({ outcomes, stamps }: ResultsMessage): SettledResult<CommandResult>[] {
  let begun = 0
  return outcomes.map((outcome, at) => {
    if (outcome.type === 'trivet' || outcome.type === 'other') return { error: errorOf(outcome) }
    if (stamps[begun]?.from === at) begun += 1
    const stamp = stamps[begun - 1]
    assert(stamp !== undefined, 'every outcome has a stamp')
    return { value: { outcome, revision: stamp.revision, timing: stamp.timing } }
  })
}

/** The same results, with each value that a transaction has read replaced, in order. */
export function withReadValues(
  { outcomes, stamps }: ResultsMessage,
  replace: (value: Uint8Array) => Uint8Array,
): ResultsMessage {
  const replaced = outcomes.map((outcome) => {
    if (outcome.type !== 'transaction') return outcome
    const results = outcome.results.map((result) =>
      result.type === 'get' && result.item !== undefined
        ? { ...result, item: { ...result.item, value: replace(result.item.value) } }
        : result,
    )
    return { ...outcome, results }
  })
  return { outcomes: replaced, stamps }
}

export function wireError(error: unknown): ErrorMessage {
  if (error instanceof TrivetError) {
    const { code, detail, field, limit, actual, index, revision } = error
    return { type: 'trivet', code, detail, details: { field, limit, actual, index, revision } }
  }
  if (!(error instanceof Error))
    return { type: 'other', name: 'Error', message: String(error), stack: undefined }
  return { type: 'other', name: error.name, message: error.message, stack: error.stack }
}

export function errorOf(wire: ErrorMessage): Error {
  if (wire.type === 'trivet') return new TrivetError(wire.code, wire.detail, wire.details)
  const error = new Error(wire.message)
  error.name = wire.name
  if (wire.stack !== undefined) error.stack = wire.stack
  return error
}
