// What batches and transactions share: reading their bodies and sending their responses.

import type { FastifyReply } from 'fastify'
import { msgpackType, operationLimits } from '../../protocol/rest.ts'
import { invalid } from '../../service/refusals.ts'
import { permitOf } from '../gate.ts'
import { pacedBody } from '../http/paced-body.ts'
import { exchangeOf } from '../http/request-reservation.ts'
import type { RouteContext } from '../route-context.ts'
import { type BodyForm, decodeBody, encodeResponse, formOf, resultSize } from './operation-bodies.ts'

/** Answers up to this size, in bytes, are sent in one piece. */
const pieceBytes = 256 * 1024

type OperationBody = {
  readonly form: BodyForm
  readonly fields: Readonly<Record<string, unknown>>
}

/** Reads and decodes the body of a batch or transaction: an object that may have only these fields. `minBytes` raises a lower limit. */
export async function readOperationBody(
  reply: FastifyReply,
  { bodies, service: { limits } }: RouteContext,
  known: readonly string[],
  minBytes = 0,
): Promise<OperationBody> {
  const { request } = reply
  const form = formOf(request.headers['content-type'])
  const bytes = Math.max(minBytes, limits.bodyBytes ?? operationLimits.bodyBytes)
  // Values of MessagePack are views of the body. Those of JSON are copies.
  const limit = { code: 'request-too-large', bytes, weight: form === 'json' ? 2 : 1 } as const
  const body = await decodeBody(form, await bodies.read(exchangeOf(reply), permitOf(request), limit))
  if (typeof body !== 'object' || body === null || Array.isArray(body) || body instanceof Uint8Array) {
    throw invalid('body', 'The body must be an object')
  }
  const unknown = Object.keys(body).find((name) => !known.includes(name))
  if (unknown !== undefined) throw invalid(unknown, `This route has no field ${unknown}`)
  return { form, fields: { ...body } }
}

/** Answers with some fields and the `results`, in the form the request came in. */
export async function sendResults(
  reply: FastifyReply,
  form: BodyForm,
  {
    fields,
    results,
  }: { readonly fields: Readonly<Record<string, unknown>>; readonly results: readonly object[] },
): Promise<FastifyReply> {
  const pieces = encodeResponse(form, fields, results)
  const type = form === 'msgpack' ? msgpackType : 'application/json; charset=utf-8'
  reply.header('content-type', type)
  const size = results.reduce((sum, result) => sum + resultSize(form, result), 0)
  if (size > pieceBytes) return reply.send(pacedBody({ next: async () => (await pieces.next()).value }))
  const all: Buffer[] = []
  for await (const piece of pieces) all.push(piece)
  return reply.send(Buffer.concat(all))
}
