// Decodes the JSON and MessagePack bodies of responses, and reads their headers.

import { messageOf, TrivetError } from '../../protocol/errors.ts'
import type { Schema, Static } from '../../protocol/json-schema.ts'
import { defaultContentType, headers as fieldNames, msgpackType } from '../../protocol/rest.ts'
import {
  type ResponseFields,
  readBySchema,
  readInteger,
  readObjectList,
  requireFields,
} from '../model/fields.ts'
import { unpack } from './codec.ts'
import { type HttpResponse, unknownOutcomeError } from './retry-rules.ts'

/**
 * Parses the body of a response by its route's schema. For an invalid body it throws `outcome-unknown` if the
 * request was a write, and otherwise `internal`.
 */
export function parseResponseAs<S extends Schema>(
  response: HttpResponse,
  schema: S,
  isWrite = false,
): Static<S> {
  return parseResponse(response, isWrite, (body) => readBySchema(schema, body) as Static<S>)
}

/**
 * Decodes a response's body, and passes its fields to `parse`. If either step fails, throws `outcome-unknown`
 * for a write, because the write may have taken effect, and `internal` for a read.
 */
export function parseResponse<T>(
  response: HttpResponse,
  isWrite: boolean,
  parse: (body: ResponseFields) => T,
): T {
  try {
    return parse(response.batchOperationResult ?? requireFields(decodeBody(response)))
  } catch (cause) {
    throw malformedBodyError(response, isWrite, cause)
  }
}

const utf8Decoder = new TextDecoder()

function decodeBody(response: HttpResponse): unknown {
  if (isMessagePack(response)) return unpack(response.body)
  const parsed: unknown = JSON.parse(utf8Decoder.decode(response.body))
  return parsed
}

function isMessagePack({ headers }: HttpResponse): boolean {
  return headers.get('Content-Type')?.toLowerCase().startsWith(msgpackType) === true
}

/**
 * Splits a batch's response, and passes each operation's part to `onResponse`. If the whole batch has failed,
 * every operation gets that failure. If the body is invalid, throws before any call of `onResponse`.
 */
export function unpackBatch(
  response: HttpResponse,
  operationCount: number,
  onResponse: (operationResponse: HttpResponse, index: number) => void,
): void {
  if (response.status !== 200) {
    for (let index = 0; index < operationCount; index += 1) onResponse(response, index)
    return
  }
  const { headers, body, isNodeDraining, endpoint } = response
  const results = readBatchResults(response, operationCount)
  const statuses = results.map((result) => readInteger(result, 'status'))
  for (const [index, result] of results.entries()) {
    onResponse(
      { status: statuses[index] ?? 0, headers, body, isNodeDraining, endpoint, batchOperationResult: result },
      index,
    )
  }
}

function readBatchResults(response: HttpResponse, operationCount: number): readonly ResponseFields[] {
  return parseResponse(response, false, (body) => {
    const results = readObjectList(body, 'results')
    if (results.length === operationCount) return results
    throw new Error(`a batch of ${operationCount} operations has ${results.length} results`)
  })
}

/**
 * Reads a key's revision from the response's `ETag`. The prefix `W/` and Apache's suffixes are ignored,
 * because compressing proxies add them, and a custom `fetch` may accept compression.
 */
function readRevision(response: HttpResponse): number {
  const match = /^(?:W\/)?"(\d+)(?:-gzip|-br)?"$/.exec(response.headers.get('ETag') ?? '')
  const revision = Number(match?.[1])
  // A Trivet node always sends the revision. So a response without it comes from something else, such as a
  // proxy, even if its status is 200.
  if (!Number.isSafeInteger(revision))
    throw malformedBodyError(response, false, new Error('its ETag is not a revision'))
  return revision
}

/** Reads the revision of the node's state from the header `Trivet-Revision`. */
export function readStateRevision(response: HttpResponse): number {
  const revision = Number(response.headers.get(fieldNames.revision) ?? Number.NaN)
  if (Number.isSafeInteger(revision)) return revision
  throw malformedBodyError(response, false, new Error(`it has no header ${fieldNames.revision}`))
}

export function malformedBodyError(response: HttpResponse, isWrite: boolean, cause: unknown): TrivetError {
  const causeText = messageOf(cause)
  const message = `${response.endpoint} returned status ${response.status} with an invalid body: ${causeText}`
  return isWrite ? unknownOutcomeError(message, cause) : new TrivetError('internal', message, { cause })
}

/** Converts the response to a GET or HEAD of a key into the shape of a result in a batch. */
export function resultFieldsOfKeyResponse(response: HttpResponse): ResponseFields {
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
