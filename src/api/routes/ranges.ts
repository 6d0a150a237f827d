// The routes for a range of keys in byte order: list it by pages or as a stream, count it, or delete it
// atomically.

import type { FastifyRequest } from 'fastify'
import { KeyLine, KeyPage, RangeDeleted } from '../../protocol/keys.ts'
import { CountLine, KeyCount } from '../../protocol/levels.ts'
import { boundsOf, checkDeletedRange } from '../../service/limits.ts'
import { invalid } from '../../service/refusals.ts'
import { contentTypeByFormat } from '../codec/operation-bodies.ts'
import { acceptsNdjson } from '../http/key-streams.ts'
import { rangeOf, rangeReadRule } from '../page-handler.ts'
import { route } from '../route.ts'
import { CountQuery, ListQuery, RangeQuery } from '../schemas/keys.ts'
import { documentPageOrStream } from '../schemas/openapi.ts'

export const rangeRoutes = [
  route({
    method: 'GET',
    url: '/v1/stores/:store/keys',
    rule: rangeReadRule,
    operationId: 'listKeys',
    summary: 'List keys',
    query: ListQuery,
    openApi: documentPageOrStream(KeyPage, KeyLine),
    preHandler: refusePagingOfStream,
    handler: ({ pageHandler, keyStreams, permit, query, request, reply, response }) => {
      if (!acceptsNdjson(request)) {
        reply.type(contentTypeByFormat.json)
        return pageHandler.readPage(response, permit, query)
      }
      const { reverse, values = false } = query
      return keyStreams.streamListing(permit, reply, { ...rangeOf(query), reverse, values })
    },
  }),

  route({
    method: 'GET',
    url: '/v1/stores/:store/count',
    rule: rangeReadRule,
    operationId: 'countKeys',
    summary: 'Count keys and their bytes',
    query: CountQuery,
    resultSchema: KeyCount,
    openApi: documentPageOrStream(KeyCount, CountLine),
    handler: ({ keyStreams, permit, query, reply }) =>
      keyStreams.countKeys(permit, reply, { ...rangeOf(query), limit: query.limit }),
  }),

  route({
    method: 'DELETE',
    url: '/v1/stores/:store/keys',
    rule: {
      requiredAccess: { access: 'read-write', mustCover: 'range' },
      authorizationMode: 'write',
      supportsIdempotencyHeaders: true,
    },
    operationId: 'deleteRange',
    summary: 'Delete all keys of a range, at once',
    query: RangeQuery,
    resultSchema: RangeDeleted,
    handler: async ({ service, getWriteCaller, query, response }) => {
      const { permit, idempotency } = getWriteCaller()
      const bounds = boundsOf(query)
      checkDeletedRange(bounds, query.all === true)
      return response.recordWriteAndGetOutcome(await service.writes.deleteRange(permit, bounds, idempotency))
    },
  }),
]

/** Refuses `limit` and `cursor` for a streamed listing, because a stream has no pages. */
async function refusePagingOfStream(request: FastifyRequest): Promise<void> {
  const field = ['limit', 'cursor'].find((name) => name in Object(request.query))
  if (field !== undefined && acceptsNdjson(request))
    throw invalid(field, `${field} must not be given for a stream, which has no pages`)
}
