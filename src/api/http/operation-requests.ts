// Reads the bodies and sends the responses of batches and transactions.

import type { IncomingHttpHeaders } from 'node:http'
import { operationLimits } from '../../protocol/rest.ts'
import { isObject } from '../../service/input/input.ts'
import { countOperations } from '../../service/parse.ts'
import type { Permit } from '../../service/permit.ts'
import { invalid } from '../../service/refusals.ts'
import type { Service } from '../../service/service.ts'
import {
  type BodyFormat,
  bodyFormatOf,
  contentTypeByFormat,
  decodeBody,
  encodeResponse,
  estimateResultBytes,
  responseChunks,
} from '../codec/operation-bodies.ts'
import type { BodyReader } from './body.ts'
import { chunkSourceOf, type DirectResponse } from './direct-response.ts'

/** A response of up to this many bytes is sent at once. A larger response is streamed in chunks. */
const maxUnstreamedBytes = 256 * 1024

/** A body of this size may have hundreds of writes. */
const minBulkBodyBytes = 48 * 1024
const minPackedBulkWrites = 500

type OperationBody = {
  readonly format: BodyFormat
  readonly fields: Readonly<Record<string, unknown>>
}

/**
 * Reads and decodes the body of a batch or transaction, which must be an object with no other fields than
 * `allowedFields`. `minLimitBytes` raises the size limit if the configured limit is lower.
 */
export async function readOperationBody(
  response: DirectResponse,
  permit: Permit,
  { bodyReader, service: { limits, writes } }: { readonly bodyReader: BodyReader; readonly service: Service },
  allowedFields: readonly string[],
  minLimitBytes = 0,
): Promise<OperationBody> {
  const format = bodyFormatOf(response.message.headers['content-type'])
  const maxBodyBytes = Math.max(minLimitBytes, limits.bodyBytes ?? operationLimits.bodyBytes)
  // `memoryPerBodyByte` is the memory to reserve per byte of the body. A JSON body needs twice its size,
  // because its decoded values are copies. Decoded MessagePack values share the body's memory.
  const limit = {
    errorCode: 'request-too-large',
    maxBytes: maxBodyBytes,
    memoryPerBodyByte: format === 'json' ? 2 : 1,
  } as const
  const bytes = await bodyReader.read(response, permit, limit)
  const isBulk = bytes.length >= minBulkBodyBytes
  if (isBulk && mayWaitUndecoded(response.message.headers)) await writes.waitForBulkRoom(permit)
  const body = await decodeBody(format, bytes)
  if (typeof body !== 'object' || body === null || Array.isArray(body) || body instanceof Uint8Array) {
    throw invalid('body', 'The body must be an object')
  }
  const unknownField = Object.keys(body).find((name) => !allowedFields.includes(name))
  if (unknownField !== undefined) throw invalid(unknownField, `This route has no field ${unknownField}`)
  const fields: OperationBody['fields'] = { ...body }
  // A smaller body can have as many writes if they are packed. They are not objects yet, so it can still wait.
  const isPackedBulk = !isBulk && fields['packed'] === true && countWrites(fields) >= minPackedBulkWrites
  if (isPackedBulk && mayWaitUndecoded(response.message.headers)) await writes.waitForBulkRoom(permit)
  return { format, fields }
}

/** Counts the operations of an unparsed transaction, or of the transactions in a batch. */
function countWrites(body: OperationBody['fields']): number {
  const { operations } = body
  const branches = (Array.isArray(operations) ? operations : [body])
    .filter(isObject)
    .flatMap((transaction) => [transaction['then'], transaction['else']])
  return branches
    .filter(Array.isArray)
    .reduce((sum, branch) => sum + countOperations(branch, { base64: false, isPacked: true }), 0)
}

/**
 * Reads must not wait for writes, and only an idempotency key or a session shows a write before it is decoded. The
 * node orders a session's writes by their keys, so an undecoded write may wait only if the client keeps that order
 * itself (`safety.md`, rule 16).
 */
function mayWaitUndecoded(headers: IncomingHttpHeaders): boolean {
  return headers['trivet-session'] === undefined
    ? headers['idempotency-key'] !== undefined
    : headers['trivet-order'] === 'client'
}

type ResultsResponse = {
  readonly topLevelFields: Readonly<Record<string, unknown>>
  readonly results: readonly object[]
  /** Further headers, as alternating names and values. */
  readonly headers?: readonly string[]
}

/** Responds with `topLevelFields` and the list `results`, in the format of the request. */
export async function sendResults(
  response: DirectResponse,
  format: BodyFormat,
  { topLevelFields, results, headers = [] }: ResultsResponse,
): Promise<void> {
  const headerList = response.commonHeaders()
  headerList.push('Cache-Control', 'no-store', 'Content-Type', contentTypeByFormat[format], ...headers)
  let responseBytes = 0
  for (const result of results) responseBytes += estimateResultBytes(format, result)
  if (responseBytes > maxUnstreamedBytes)
    await response.sendChunks(200, headerList, chunkSourceOf(encodeResponse(format, topLevelFields, results)))
  else response.send(200, headerList, Buffer.concat([...responseChunks(format, topLevelFields, results)]))
}
