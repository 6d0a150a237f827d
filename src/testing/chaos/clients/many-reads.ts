// Reads several keys in one REST request, and represents such a read in the history.

import type { KeyResult, Transaction } from '../../linearizability/key-value.ts'
import type { ProcessCluster } from '../cluster/process-cluster.ts'
import { storeName } from './keys.ts'
import {
  type CallOutcome,
  callTimeoutMs,
  failureReasonOf,
  noEffectCodes,
  stalenessQuery,
} from './rest-client.ts'
import { decodeBase64Value } from './values.ts'

/** Represents an atomic read of several keys as a read-only transaction, for the history. */
export function readOnlyTransactionOf(keys: readonly string[]): Transaction {
  return { type: 'transaction', steps: keys.map((key) => ({ type: 'get', key })) }
}

type GetResult = {
  readonly found?: boolean
  readonly value?: string
  readonly revision: number
  readonly code?: string
}

/**
 * Reads keys with a batch request, or atomically with a transaction. Rejects if the API's contract does not
 * permit the response.
 */
export async function readManyByRest(
  cluster: ProcessCluster,
  request: {
    readonly node: string
    readonly keys: readonly string[]
    readonly isAtomic: boolean
    readonly maxStale?: number | undefined
  },
): Promise<CallOutcome> {
  const { node, keys, isAtomic, maxStale } = request
  const path = isAtomic ? '/v1/transactions' : '/v1/batch'
  const getOperations = keys.map((key) => ({ op: 'get', store: storeName, key }))
  let response: Response
  let text: string
  try {
    response = await cluster.fetch(node, path + stalenessQuery(maxStale), {
      method: 'POST',
      headers: { 'content-type': 'application/json' },
      body: JSON.stringify({ [isAtomic ? 'then' : 'operations']: getOperations }),
      ms: callTimeoutMs,
    })
    text = await response.text()
  } catch (error) {
    return { type: 'fail', reason: failureReasonOf(error) }
  }
  const body = JSON.parse(text) as { readonly code?: string; readonly results: readonly GetResult[] }
  const failedResult = response.ok ? body.results.find(({ found }) => found === undefined) : body
  if (failedResult !== undefined) {
    const { code = '' } = failedResult
    // A transaction may go through the log even if it only reads, so it can fail with `outcome-unknown`.
    if (noEffectCodes.has(code) || (isAtomic && code === 'outcome-unknown'))
      return { type: 'fail', reason: code }
    throw new Error(`${response.status}: ${JSON.stringify(failedResult).slice(0, 300)}`)
  }
  return { type: 'ok', result: { type: 'done', results: body.results.map(resultOf) } }
}

function resultOf({ found, value, revision }: GetResult): KeyResult {
  if (found !== true) return { type: 'absent' }
  if (value === undefined) throw new Error('a key was found without a value')
  return { type: 'found', value: decodeBase64Value(value), version: revision }
}
