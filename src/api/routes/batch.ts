// Many operations in one request. Each has the result that it would have alone.

import { TrivetError } from '../../protocol/errors.ts'
import { headers } from '../../protocol/rest.ts'
import { type BatchResult, executeBatch } from '../../service/batch.ts'
import { invalid, noSuchKey } from '../../service/refusals.ts'
import type { App } from '../app.ts'
import { parseBatchIdempotency } from '../codec/idempotency.ts'
import { readOperationBody, sendResults } from '../codec/operation-requests.ts'
import { stalenessOf } from '../codec/staleness.ts'
import { problemOf } from '../http/problem.ts'
import { exchangeOf, reservationFor } from '../http/request-reservation.ts'
import type { RouteContext } from '../route-context.ts'
import { KeyReadQuery } from '../schemas/keys.ts'
import { documented } from '../schemas/openapi.ts'
import { BatchRequest, BatchResponse } from '../schemas/operations.ts'

export function addBatchRoute(app: App, context: RouteContext): void {
  const { service, gate } = context
  const rule = gate.route({ need: 'data', mode: 'write', idempotent: true })
  app.route({
    ...rule,
    config: { ...rule.config, readsBody: true },
    method: 'POST',
    url: '/v1/batch',
    schema: {
      operationId: 'executeBatch',
      summary: 'Up to 1,000 independent operations, each as if sent alone',
      querystring: KeyReadQuery,
      ...documented({
        headers: ['idempotency-key', 'trivet-session', 'trivet-timeout'],
        operations: { takes: BatchRequest, responses: BatchResponse },
      }),
    },
    handler: async (request, reply) => {
      const idempotency = parseBatchIdempotency(request.headers)
      const { form, fields } = await readOperationBody(reply, context, ['operations'])
      const { operations } = fields
      if (operations === undefined) throw invalid('operations', 'The field operations is missing')
      const staleness = stalenessOf(request.query)
      const permit = await gate.readPermit(reply, request.query)
      const stale = request.query.consistency === 'stale'
      const reservation = reservationFor(service.budget.answers, exchangeOf(reply), permit)
      const dialect = { base64: form === 'json' }
      const batch = await executeBatch(service, permit, operations, {
        dialect,
        idempotency,
        stale,
        staleness,
        reservation,
      })
      if (stale) reply.header(headers.stale, 'true')
      request.direct.isReplayed = batch.replayed
      request.direct.timing = batch.timing
      request.direct.isUnavailable = batch.results.some(
        ({ response }) => response instanceof TrivetError && response.status === 503,
      )
      return sendResults(reply, form, { fields: {}, results: batch.results.map(formatResult) })
    },
  })
}

/** Made once, because creating an error costs more than a read. */
const missingKey = formatError(noSuchKey())

/** Adds the status that the operation would have alone. */
function formatResult({ response, replayed }: BatchResult, index: number): object {
  if (replayed) return { ...formatResult({ response, replayed: false }, index), replayed }
  if (response instanceof TrivetError) return formatError(response)
  if ('found' in response && !response.found) return Object.assign({}, missingKey, { index })
  return { status: 'created' in response && response.created ? 201 : 200, ...response }
}

function formatError(error: TrivetError): object {
  return error.code === 'no-such-key' ? { ...problemOf(error), found: false } : problemOf(error)
}
