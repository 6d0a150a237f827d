// Reads the results of operations, whether they come alone, in a batch or in a transaction.

import { TrivetError } from '../protocol/errors.ts'
import { defaultContentType, headers as fieldNames } from '../protocol/rest.ts'
import { withReaders } from './entry.ts'
import type { Operation } from './operations.ts'
import { type SingleOperation, type TransactionCondition, takesRevision } from './operations.ts'
import { isInstance } from './runtime.ts'
import { boolean, date, type Fields, list, number, readRevision, string } from './transport/responses.ts'
import type { HttpResponse } from './transport/retry-rules.ts'
import type { Bytes, Entry, EntryHead } from './types.ts'

/** A key of a listing, with its value if the listing asked for values. */
export type ListedEntry = EntryHead & { readonly value?: Bytes }

export type Transaction = {
  readonly conditions: readonly TransactionCondition[]
  readonly onSuccess: readonly Operation[]
  readonly onFailure: readonly Operation[]
}

/**
 * An entry as backends return it, without the methods `text()` and `json()`. Adding the methods takes time,
 * and most reads return only the value. So they are added only when an entry is returned to the application.
 */
export type BareEntry = EntryHead & { readonly value: Bytes }

/** The result of one operation of a transaction. */
export type OperationResult<Found = Entry> =
  | { readonly op: 'get'; readonly entry: Found | undefined }
  | { readonly op: 'head'; readonly entry: EntryHead | undefined }
  | { readonly op: 'exists'; readonly exists: boolean }
  | { readonly op: 'set'; readonly created: boolean; readonly changed: boolean }
  | { readonly op: 'delete'; readonly deleted: boolean }
  | { readonly op: 'increment'; readonly value: bigint }
  | { readonly op: 'touch'; readonly expires?: Date }
  | { readonly op: 'deletePrefix'; readonly deleted: number }

/** `results` has the order of the operations that were executed. */
export type TransactionOutcome = {
  readonly succeeded: boolean
  readonly revision: number
  readonly results: readonly OperationResult<BareEntry>[]
}

/** The result of an operation outside a transaction. `revision` is 0 for a read or a touch. */
export type SingleResult<O extends SingleOperation> = ResultOf<O['op']> & { readonly revision: number }

type ResultOf<Op> = OperationResult<BareEntry> & { readonly op: Op }

const resultReaders: { readonly [Op in Operation['op']]: (result: Fields, key: string) => ResultOf<Op> } = {
  get: (result, key) => ({ op: 'get', entry: entryOf(key, result) }),
  head: (result, key) => ({ op: 'head', entry: readEntryHead(key, result) }),
  exists: (result) => ({ op: 'exists', exists: boolean(result, 'exists') }),
  set: (result) => ({ op: 'set', created: boolean(result, 'created'), changed: boolean(result, 'changed') }),
  delete: (result) => ({ op: 'delete', deleted: boolean(result, 'deleted') }),
  increment: (result) => ({ op: 'increment', value: readInt64(result, 'value') }),
  touch: (result) => ({ op: 'touch', ...expiryOf(result) }),
  deletePrefix: (result) => ({ op: 'deletePrefix', deleted: number(result, 'deleted') }),
}

/** Reads the result of one operation. Throws if the result has the wrong shape for that operation. */
export function readSingle<O extends SingleOperation>(operation: O, result: Fields): SingleResult<O> {
  const op: O['op'] = operation.op
  const revision = takesRevision(operation) ? number(result, 'revision') : 0
  return Object.assign(resultReaders[op](result, operation.key), { revision })
}

/** Converts the response to a GET or HEAD of a key into the shape of a result in a batch. */
export function fieldsOfValue(response: HttpResponse): Fields {
  return {
    found: true,
    exists: true,
    revision: readRevision(response),
    body: response.body,
    contentType: response.headers.get('Content-Type') ?? defaultContentType,
    expires: response.headers.get(fieldNames.expires),
    leased: response.headers.get(fieldNames.leased) === 'true',
  }
}

export function isMissingKey(error: unknown): boolean {
  return error instanceof TrivetError && error.code === 'no-such-key'
}

/** Resolves with undefined if the call rejects with `no-such-key`. */
export async function undefinedIfMissing<Result>(call: Promise<Result>): Promise<Result | undefined> {
  try {
    return await call
  } catch (error) {
    if (isMissingKey(error)) return undefined
    throw error
  }
}

/**
 * Returns the outcome of a transaction if it has the results of all its reads. Otherwise throws
 * `ForgottenReads`.
 */
export function requireCompleteOutcome({
  outcome,
  isComplete,
}: ReturnType<typeof readTransaction>): TransactionOutcome {
  if (!isComplete) throw new ForgottenReads(outcome)
  return outcome
}

/**
 * Reads the response to a transaction, and throws if it has the wrong shape. The response to a retry may lack
 * the values of reads. Those results are then left out, and `isComplete` is false.
 */
export function readTransaction(
  { onSuccess, onFailure }: Transaction,
  body: Fields,
): { readonly outcome: TransactionOutcome; readonly isComplete: boolean } {
  const succeeded = boolean(body, 'succeeded')
  const operations = succeeded ? onSuccess : onFailure
  const rawResults = list(body, 'results')
  if (rawResults.length !== operations.length)
    throw new Error(`${operations.length} operations have ${rawResults.length} results`)
  const results = operations.flatMap((operation, index) => {
    const rawResult = rawResults[index] ?? {}
    return lacksReadValue(operation, rawResult)
      ? []
      : [resultReaders[operation.op](rawResult, 'key' in operation ? operation.key : '')]
  })
  return {
    outcome: { succeeded, revision: number(body, 'revision'), results },
    isComplete: results.length === rawResults.length,
  }
}

/**
 * The error for a transaction that was committed, but whose read values are lost. This happens if the first
 * response is lost, because the node does not keep those values for the response to a retry. `transacted` has
 * the results of the other operations.
 */
export class ForgottenReads extends TrivetError {
  readonly transacted: TransactionOutcome

  constructor(transacted: TransactionOutcome) {
    super(
      'outcome-unknown',
      'The transaction was committed, but the values that it read were lost with its first response',
    )
    this.transacted = transacted
  }
}

/**
 * Whether the result of a read says that the key exists, but lacks its value and metadata. That happens in
 * the response to a retry, because the node remembers only the revision of each read.
 */
function lacksReadValue({ op }: Operation, result: Fields): boolean {
  return (op === 'get' || op === 'head') && result['found'] === true && result['contentType'] === undefined
}

/** Reads one key of a listing. Throws for any other line. */
export function readListedEntry(line: Fields): ListedEntry {
  const { value } = line
  return {
    key: string(line, 'key'),
    revision: number(line, 'revision'),
    contentType: string(line, 'contentType'),
    ...expiryOf(line),
    ...(line['leased'] === true && { leased: true }),
    ...(value === undefined ? {} : { value: fromBase64(string(line, 'value')) }),
  }
}

/** Converts a listed key to an entry. Throws if the listing lacks the value. */
export function withValue({ value, ...metadata }: ListedEntry): Entry {
  if (value === undefined) throw new Error('The listing lacks the requested values')
  return withReaders({ ...metadata, value })
}

function entryOf(key: string, result: Fields): BareEntry | undefined {
  if (!boolean(result, 'found')) return undefined
  // `body` is set if the key was read with its own GET request. That buffer contains only the value, so it
  // needs no copy.
  const value = (result['body'] as Bytes | undefined) ?? bytes(result, 'value')
  const entry = {
    key,
    value,
    revision: number(result, 'revision'),
    contentType: string(result, 'contentType'),
  }
  return withExpiry(entry, result)
}

function readEntryHead(key: string, result: Fields): EntryHead | undefined {
  if (!boolean(result, 'found')) return undefined
  const metadata = { key, revision: number(result, 'revision'), contentType: string(result, 'contentType') }
  return withExpiry(metadata, result)
}

function withExpiry<Metadata extends EntryHead>(metadata: Metadata, result: Fields): Metadata {
  if (result['expires'] !== undefined) Object.assign(metadata, expiryOf(result))
  return result['leased'] === true ? Object.assign(metadata, { leased: true }) : metadata
}

export function expiryOf(from: Fields): { readonly expires?: Date } {
  const { expires } = from
  if (expires === undefined || expires === null) return {}
  const time = date(from, 'expires')
  if (Number.isNaN(time.getTime())) throw new Error('expires must be a time')
  return { expires: time }
}

/** Reads a 64-bit integer, which arrives as a number, as a `bigint`, or in JSON as decimal text. */
function readInt64(from: Fields, name: string): bigint {
  const value = from[name]
  if (typeof value === 'bigint') return value
  if (typeof value === 'number' && Number.isSafeInteger(value)) return BigInt(value)
  if (typeof value === 'string' && /^-?\d{1,19}$/.test(value)) return BigInt(value)
  throw new Error(`${name} must be an integer`)
}

/**
 * Reads bytes or base64. Bytes are copied, because MessagePack returns a view that would keep the whole
 * response in memory.
 */
function bytes(from: Fields, name: string): Bytes {
  const value = from[name]
  if (isInstance(value, 'Uint8Array')) return new Uint8Array(value)
  if (typeof value === 'string') return fromBase64(value)
  throw new Error(`${name} must be bytes`)
}

/** Throws for invalid base64. */
export function fromBase64(text: string): Bytes {
  const binary = atob(text)
  const decoded = new Uint8Array(binary.length)
  for (let index = 0; index < binary.length; index += 1) decoded[index] = binary.charCodeAt(index)
  return decoded
}
