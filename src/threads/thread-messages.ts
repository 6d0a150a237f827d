// The messages from the node's thread to a client thread. The types of the requests are derived from the
// handlers in `node-host.ts`.

import assert from 'node:assert/strict'
import type {
  CommandResult,
  EvaluationRequest,
  NodeCondition,
  SettledResult,
  WriteTiming,
} from '../node/node-api.ts'
import type { WatchEvent } from '../node/watch-api.ts'
import { TrivetError } from '../protocol/errors.ts'
import type { ItemOrMetadata } from '../store/model/items.ts'
import type { Namespace } from '../store/model/namespaces.ts'
import type { OperationResult, Outcome } from '../store/model/outcomes.ts'
import type { StoreStatus } from '../store/model/stores.ts'
import type { LogTime, WallOffsets } from '../store/model/times.ts'
import type { Token } from '../store/model/tokens.ts'

/**
 * A deadline in milliseconds since the epoch. Threads exchange deadlines in this form, because
 * `performance.now()` has another origin on each thread.
 */
export type EpochTime = number

export function epochTimeOf(deadline: number): EpochTime {
  return performance.timeOrigin + deadline
}

export function deadlineOf(time: EpochTime): number {
  return time - performance.timeOrigin
}

/**
 * The id of an open stream. The client thread requests the stream's parts by this id, until it ends the
 * stream.
 */
export type StreamId = number

export type StreamPart = readonly WatchEvent[] | readonly ItemOrMetadata[] | Uint8Array

/**
 * A long list that is sent in parts. `items` is the last part, and the receiver puts the earlier parts in
 * front of it. `totalItemCount` is the length of the whole list.
 */
export type LongList<Item> = { readonly items: readonly Item[]; readonly totalItemCount: number }

export type RpcResponse =
  | { readonly id: number; readonly result: unknown }
  | { readonly id: number; readonly error: ErrorMessage }
  /** The next items of a `LongList`, sent ahead of the result. */
  | { readonly id: number; readonly items: readonly unknown[] }
  /** Asks the client thread for the next chunk of a restore. */
  | { readonly restoreAwaitingChunk: StreamId }
  | { readonly evaluation: EvaluationRequest }

/**
 * One message from the node's thread to a client thread. All its responses come from the same revision. The
 * other fields are the node's current status, and the changes to the tokens and stores.
 */
export type ThreadMessage = {
  readonly revision: number
  readonly lastApplied: number
  readonly versionInForce: number
  readonly commandVersion: number
  readonly maxValueBytes: number
  readonly time: LogTime
  /** Undefined unless they have changed, because they can be longer than all other fields. */
  readonly offsets: WallOffsets | undefined
  readonly condition: NodeCondition
  /** Undefined while the node has no state. The client thread then forgets all tokens and stores. */
  readonly clusterId: string | undefined
  /**
   * The tokens (by hash) and stores (by `namespaceName`) that are new to the client thread or have changed.
   * The value is undefined for a token or store that the client thread must forget.
   */
  readonly changedTokens: readonly (readonly [string, Token | undefined])[]
  readonly changedStores: readonly (readonly [string, StoreStatus | undefined])[]
  /**
   * True if further messages with changed stores will follow. The responses are held back until the last of
   * those messages. Changed tokens are always sent at once.
   */
  readonly hasMoreStores: boolean
  readonly responses: readonly RpcResponse[]
}

/**
 * Returns a unique name for a store, or for the key space of a Mattermost app. The two kinds cannot collide,
 * because only an app's name has a colon.
 */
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

/**
 * The results of an `execute` call. Adjacent results nearly always have the same revision and timing. So
 * these two fields are sent once for each run of results, in `sharedResultFields`.
 */
export type ResultsMessage = {
  readonly outcomes: readonly (OutcomeMessage | ErrorMessage)[]
  readonly sharedResultFields: readonly SharedResultFields[]
}

/**
 * Equal results of a transaction are usually one object, which is then sent once. `repeatCounts` says how often
 * each result occurs in a row.
 */
type OutcomeMessage = Outcome & { readonly repeatCounts?: readonly number[] }

/** Fewer results are sent as they are. */
const minResultsToFold = 16

function foldResults(outcome: Outcome): OutcomeMessage {
  if (outcome.type !== 'transaction' || outcome.results.length < minResultsToFold) return outcome
  const results: OperationResult[] = []
  const repeatCounts: number[] = []
  for (const result of outcome.results) {
    const isRepeat = result === results.at(-1)
    if (!isRepeat) results.push(result)
    repeatCounts.push(isRepeat ? (repeatCounts.pop() ?? 0) + 1 : 1)
  }
  return { ...outcome, results, repeatCounts }
}

function unfoldResults(message: OutcomeMessage): Outcome {
  if (message.type !== 'transaction' || message.repeatCounts === undefined) return message
  const { repeatCounts, ...outcome } = message
  const results: OperationResult[] = []
  for (const [at, result] of outcome.results.entries())
    for (let left = repeatCounts[at] ?? 0; left > 0; left--) results.push(result)
  return { ...outcome, results }
}

type SharedResultFields = {
  readonly firstOutcomeIndex: number
  readonly revision: number
  readonly timing: WriteTiming
}

export function resultsMessageOf(results: readonly SettledResult<CommandResult>[]): ResultsMessage {
  const sharedResultFields: SharedResultFields[] = []
  const outcomes = results.map((result, firstOutcomeIndex) => {
    if ('error' in result) return errorMessageOf(result.error)
    const { outcome, revision, timing } = result.value
    const lastSharedFields = sharedResultFields.at(-1)
    if (lastSharedFields?.timing !== timing || lastSharedFields.revision !== revision)
      sharedResultFields.push({ firstOutcomeIndex, revision, timing })
    return foldResults(outcome)
  })
  return { outcomes, sharedResultFields }
}

export function resultsOf({ outcomes, sharedResultFields }: ResultsMessage): SettledResult<CommandResult>[] {
  let usedSharedFieldsCount = 0
  return outcomes.map((outcome, at) => {
    if (outcome.type === 'trivet' || outcome.type === 'other') return { error: errorOf(outcome) }
    if (sharedResultFields[usedSharedFieldsCount]?.firstOutcomeIndex === at) usedSharedFieldsCount += 1
    const sharedFields = sharedResultFields[usedSharedFieldsCount - 1]
    assert(sharedFields !== undefined, 'every outcome belongs to a run')
    return {
      value: {
        outcome: unfoldResults(outcome),
        revision: sharedFields.revision,
        timing: sharedFields.timing,
      },
    }
  })
}

/**
 * Returns a copy of the results in which each value that a transaction has read is replaced by
 * `replace(value)`. The values are visited in order.
 */
export function mapReadValues(
  { outcomes, sharedResultFields }: ResultsMessage,
  replace: (value: Uint8Array) => Uint8Array,
): ResultsMessage {
  const replacedOutcomes = outcomes.map((outcome) => {
    if (outcome.type !== 'transaction') return outcome
    const results = outcome.results.map((result) =>
      result.type === 'get' && result.item !== undefined
        ? { ...result, item: { ...result.item, value: replace(result.item.value) } }
        : result,
    )
    return { ...outcome, results }
  })
  return { outcomes: replacedOutcomes, sharedResultFields }
}

export function errorMessageOf(error: unknown): ErrorMessage {
  if (error instanceof TrivetError) {
    const { code, detail, field, limit, actual, index, revision } = error
    return { type: 'trivet', code, detail, details: { field, limit, actual, index, revision } }
  }
  if (!(error instanceof Error))
    return { type: 'other', name: 'Error', message: String(error), stack: undefined }
  return { type: 'other', name: error.name, message: error.message, stack: error.stack }
}

export function errorOf(errorMessage: ErrorMessage): Error {
  if (errorMessage.type === 'trivet')
    return new TrivetError(errorMessage.code, errorMessage.detail, errorMessage.details)
  const error = new Error(errorMessage.message)
  error.name = errorMessage.name
  if (errorMessage.stack !== undefined) error.stack = errorMessage.stack
  return error
}
