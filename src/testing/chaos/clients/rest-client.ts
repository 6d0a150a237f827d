// The chaos clients for REST and the SDK. Each classifies the outcome of a call, and rejects any response
// that the API's contract does not permit.

import { TrivetError } from '../../../protocol/errors.ts'
import {
  type Client,
  check,
  connect,
  op,
  type RangeCondition,
  type Store,
  type TransactionCondition,
} from '../../../sdk/index.ts'
import type { DeleteOperation, GetOperation, SetOperation } from '../../../sdk/model/operations.ts'
import type {
  KeyResult,
  Operation,
  Result,
  Transaction,
  TransactionStep,
} from '../../linearizability/key-value.ts'
import type { ProcessCluster } from '../cluster/process-cluster.ts'
import { storeName, storePath } from './keys.ts'
import { decodeValue, encodeValue } from './values.ts'

/** The outcome of a call as a history records it: `ok`, `fail` (no effect) or `info` (unknown). */
export type CallOutcome =
  | { readonly type: 'ok'; readonly result: Result }
  /** The call had no effect and will have none. */
  | { readonly type: 'fail'; readonly reason: string }
  | { readonly type: 'info'; readonly reason: string }

/** The client's timeout for one call, in milliseconds. */
export const callTimeoutMs = 2500
/**
 * The server's timeout is slightly shorter than the client's, so that the server responds before the client
 * gives up.
 */
const serverTimeoutHeader = '2300ms'

/**
 * The error codes that guarantee that a request had no effect: a write was never appended to the Raft log, or
 * a read returned nothing.
 */
export const noEffectCodes: ReadonlySet<string> = new Set([
  'request-timeout',
  'no-leader',
  'not-ready',
  'overloaded',
  'shutting-down',
  'deadline-exceeded',
  'storage-full',
])

/** The client operations on a single key. */
export type KeyCall = Extract<Operation, { type: 'get' | 'set' | 'delete' | 'increment' }>

/**
 * `idempotencyKey` is the Idempotency-Key header of a write. `maxStale` is how old the result of a read may
 * be, in milliseconds.
 */
type RestOptions = { readonly idempotencyKey?: string; readonly maxStale?: number | undefined }

export function stalenessQuery(maxStale: number | undefined): string {
  return maxStale === undefined ? '' : `?maxStale=${maxStale}ms`
}

/** Makes one REST call. Rejects if the API's contract does not permit the response. */
export async function callRest(
  cluster: ProcessCluster,
  node: string,
  operation: KeyCall,
  options: RestOptions = {},
): Promise<CallOutcome> {
  let response: Response
  let body: Buffer
  try {
    response = await sendRestRequest(cluster, node, operation, options)
    body = Buffer.from(await response.arrayBuffer())
  } catch (error) {
    const reason = failureReasonOf(error)
    const hasNoEffect = operation.type === 'get' || reason === 'ECONNREFUSED'
    return { type: hasNoEffect ? 'fail' : 'info', reason }
  }
  const code = response.headers.get('trivet-error')
  if (response.ok) return { type: 'ok', result: resultOf(operation, response, body) }
  const text = body.toString()
  if (code === 'no-such-key' && operation.type === 'get') return { type: 'ok', result: { type: 'absent' } }
  if (code === 'condition-failed' && operation.type !== 'get') {
    return { type: 'ok', result: { type: 'refused', version: Number(jsonField(text, 'revision')) } }
  }
  if (code !== null && noEffectCodes.has(code)) return { type: 'fail', reason: code }
  if (code === 'outcome-unknown' && operation.type !== 'get') return { type: 'info', reason: code }
  throw new Error(`${response.status} ${code ?? 'without a code'}: ${text.slice(0, 300)}`)
}

/**
 * Retries a REST write through other nodes with the same Idempotency-Key, until its outcome is known. The
 * write must take effect only once, and the response must be that of the attempt that took effect.
 */
export async function callRestWithRetries(
  cluster: ProcessCluster,
  nodes: readonly string[],
  operation: Exclude<KeyCall, { type: 'get' }>,
  idempotencyKey: string,
): Promise<CallOutcome> {
  let outcomeSoFar: CallOutcome = { type: 'fail', reason: 'there are no nodes' }
  for (const node of nodes) {
    const outcome = await callRest(cluster, node, operation, { idempotencyKey })
    // Keep an unknown outcome if the retry fails without effect, because the earlier attempt may still have
    // taken effect.
    outcomeSoFar = outcomeSoFar.type === 'info' && outcome.type === 'fail' ? outcomeSoFar : outcome
    if (outcomeSoFar.type !== 'info') break
  }
  return outcomeSoFar
}

function sendRestRequest(
  cluster: ProcessCluster,
  node: string,
  operation: KeyCall,
  { idempotencyKey, maxStale }: RestOptions,
): Promise<Response> {
  const path = `${storePath}/keys/${operation.key}`
  const headers: Record<string, string> = { 'trivet-timeout': serverTimeoutHeader }
  if (operation.type === 'get')
    return cluster.fetch(node, path + stalenessQuery(maxStale), { headers, ms: callTimeoutMs })
  if (idempotencyKey !== undefined) headers['idempotency-key'] = idempotencyKey
  if (operation.type === 'increment') {
    headers['content-type'] = 'application/json'
    const body = JSON.stringify({ delta: operation.by })
    return cluster.fetch(node, `${path}/increment`, { method: 'POST', headers, body, ms: callTimeoutMs })
  }
  const { condition } = operation
  if (condition?.type === 'absent') headers['if-none-match'] = '*'
  if (condition?.type === 'exists') headers['if-match'] = '*'
  if (condition?.type === 'version') headers['if-match'] = `"${condition.version}"`
  if (operation.type === 'delete')
    return cluster.fetch(node, path, { method: 'DELETE', headers, ms: callTimeoutMs })
  headers['content-type'] = 'application/octet-stream'
  return cluster.fetch(node, path, {
    method: 'PUT',
    headers,
    body: encodeValue(operation.value),
    ms: callTimeoutMs,
  })
}

function resultOf(operation: KeyCall, response: Response, body: Buffer): Result {
  if (operation.type === 'get') {
    const version = Number(/^"(\d+)"$/.exec(response.headers.get('etag') ?? '')?.[1])
    return { type: 'found', value: decodeValue(body), version: requirePositive(version) }
  }
  const text = body.toString()
  const version = requirePositive(Number(jsonField(text, 'revision')))
  if (operation.type === 'increment') {
    return { type: 'counted', value: requirePositive(Number(jsonField(text, 'value'))), version }
  }
  return operation.type === 'set'
    ? { type: 'written', version, created: jsonField(text, 'created') === true }
    : { type: 'deleted', version, existed: jsonField(text, 'deleted') === true }
}

/** Throws unless the number is a positive integer. Revisions begin at 1, and counters only increase. */
function requirePositive(number: number): number {
  if (Number.isSafeInteger(number) && number > 0) return number
  throw new Error(`an answer with the revision or number ${number}`)
}

function jsonField(json: string, name: string): unknown {
  const body: unknown = JSON.parse(json)
  return typeof body === 'object' && body !== null ? Reflect.get(body, name) : undefined
}

/** The error code of a broken connection, such as ECONNREFUSED, or else the error's name. */
export function failureReasonOf(error: unknown): string {
  if (!(error instanceof Error)) return String(error)
  const { cause } = error
  if (cause instanceof Error && 'code' in cause && typeof cause.code === 'string') return cause.code
  return error.name
}

/** Wraps an SDK client that knows all nodes. The SDK client is replaced whenever the set of nodes changes. */
export class SdkClient {
  readonly #cluster: ProcessCluster
  #knownEndpoints = ''
  #client: Client | undefined
  #store: Store | undefined
  /**
   * The last revision of each key that the current SDK client has written or read. A later read by this
   * client must not return an older revision.
   */
  readonly #seenRevisions = new Map<string, number>()

  constructor(cluster: ProcessCluster) {
    this.#cluster = cluster
  }

  /** Executes one operation through the SDK. Rejects if the SDK's contract does not permit the result. */
  execute(operation: KeyCall | Transaction, maxStale?: number): Promise<CallOutcome> {
    return this.#call(operation.type, async (store, client) => {
      if (operation.type === 'transaction') return runTransaction(client, operation)
      const result = await runKeyCall(store, operation, maxStale)
      if (!('version' in result) || result.version === undefined) return result
      const seenRevision = this.#seenRevisions.get(operation.key) ?? 0
      if (result.type === 'found' && result.version < seenRevision)
        throw new Error(`it read revision ${result.version} after it had seen revision ${seenRevision}`)
      this.#seenRevisions.set(operation.key, result.version)
      return result
    })
  }

  /** Reads several keys through the SDK. Rejects if the SDK's contract does not permit the result. */
  readMany(keys: readonly string[], atomic: boolean, maxStale?: number): Promise<CallOutcome> {
    return this.#call(atomic ? 'transaction' : 'get', async (store) => {
      return { type: 'done', results: (await store.getMany(keys, { atomic, maxStale })).map(readResultOf) }
    })
  }

  async #call(
    type: Operation['type'],
    run: (store: Store, client: Client) => Promise<Result>,
  ): Promise<CallOutcome> {
    try {
      const store = await this.#ensureStoreOpen()
      if (store === undefined || this.#client === undefined) {
        return { type: 'fail', reason: 'the store could not be opened' }
      }
      return { type: 'ok', result: await run(store, this.#client) }
    } catch (error) {
      if (!(error instanceof TrivetError)) throw error
      if (error.code === 'condition-failed' && error.revision !== undefined && type !== 'get') {
        return { type: 'ok', result: { type: 'refused', version: error.revision } }
      }
      if (error.outcome === 'unknown' && type !== 'get') return { type: 'info', reason: error.code }
      if (noEffectCodes.has(error.code)) return { type: 'fail', reason: error.code }
      throw new Error(`${error.code}: ${error.detail}`, { cause: error })
    }
  }

  async close(): Promise<void> {
    await this.#client?.close()
  }

  /**
   * Opens the store if necessary. Returns undefined if no node was available. The caller's operation has then
   * not been sent, so it has no effect.
   */
  async #ensureStoreOpen(): Promise<Store | undefined> {
    const endpoints = this.#cluster.urls
    if (endpoints.join(' ') !== this.#knownEndpoints) {
      await this.#client?.close()
      this.#knownEndpoints = endpoints.join(' ')
      this.#client = connect({ endpoints, token: this.#cluster.token, timeout: callTimeoutMs })
      this.#store = undefined
      this.#seenRevisions.clear()
    }
    try {
      this.#store ??= await this.#client?.open(storeName)
      return this.#store
    } catch (error) {
      if (error instanceof TrivetError && noEffectCodes.has(error.code)) return undefined
      throw error
    }
  }
}

/** Converts a value into the history's result of a read, for reads that return no revision. */
export function readResultOf(value: Uint8Array | null | undefined): KeyResult {
  return value === null || value === undefined
    ? { type: 'absent' }
    : { type: 'found', value: decodeValue(value) }
}

async function runKeyCall(store: Store, operation: KeyCall, maxStale: number | undefined): Promise<Result> {
  if (operation.type === 'get') {
    const entry = await store.getEntry(operation.key, { maxStale })
    if (entry === undefined) return { type: 'absent' }
    return { type: 'found', value: decodeValue(entry.value), version: entry.revision }
  }
  if (operation.type === 'increment') {
    return { type: 'counted', value: Number(await store.increment(operation.key, operation.by)) }
  }
  const { condition } = operation
  const conditions = {
    ...(condition?.type === 'version' ? { ifRevision: condition.version } : {}),
    ...(condition?.type === 'absent' ? { ifAbsent: true } : {}),
  }
  if (operation.type === 'set') {
    const { revision, created } = await store.set(operation.key, encodeValue(operation.value), conditions)
    return { type: 'written', version: revision, created }
  }
  const { revision, deleted } = await store.delete(operation.key, conditions)
  return { type: 'deleted', version: revision, existed: deleted }
}

async function runTransaction(client: Client, { steps, when, range }: Transaction): Promise<Result> {
  const conditions = when === undefined ? [] : [transactionConditionOf(when)]
  const outcome = await client
    .transaction()
    .if(...conditions, ...(range === undefined ? [] : [rangeConditionOf(range)]))
    .onSuccess(...steps.map(operationOf))
    .commit()
  if (!outcome.succeeded) return { type: 'declined' }
  const { revision: version } = outcome
  const results = outcome.results.map((result): KeyResult => {
    switch (result.op) {
      case 'get': {
        const { entry } = result
        if (entry === undefined) return { type: 'absent' }
        return {
          type: 'found',
          value: decodeValue(entry.value),
          version: entry.revision,
        }
      }
      case 'set':
        return { type: 'written', version, created: result.created }
      case 'delete':
        return { type: 'deleted', version, existed: result.deleted }
      default:
        return result satisfies never
    }
  })
  return { type: 'done', results }
}

function transactionConditionOf({ key, condition }: NonNullable<Transaction['when']>): TransactionCondition {
  if (condition.type === 'version') return check.revision(storeName, key, condition.version)
  return condition.type === 'absent' ? check.absent(storeName, key) : check.exists(storeName, key)
}

function rangeConditionOf({ keys, count, maxVersion }: NonNullable<Transaction['range']>): RangeCondition {
  return check.range(storeName, { start: keys[0], end: `${keys.at(-1)}\0`, count, maxRevision: maxVersion })
}

function operationOf(step: TransactionStep): GetOperation | SetOperation | DeleteOperation {
  switch (step.type) {
    case 'get':
      return op.get(storeName, step.key)
    case 'set':
      return op.set(storeName, step.key, encodeValue(step.value))
    case 'delete':
      return op.delete(storeName, step.key)
    default:
      throw new Error(`no client here has a transaction ${step.type}`)
  }
}
