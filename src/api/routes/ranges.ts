// The routes for a range of keys in byte order: list it by pages or as a stream, count it, or delete it
// atomically.

import type { FastifyRequest } from 'fastify'
import { jsonCost } from '../../budget/costs.ts'
import type { Static } from '../../protocol/json-schema.ts'
import { KeyLine, KeyPage, RangeDeleted } from '../../protocol/keys.ts'
import { CountLine, KeyCount } from '../../protocol/levels.ts'
import { pageLimits } from '../../protocol/rest.ts'
import { type CursorQuery, decodeCursor, encodeCursor } from '../../service/cursor.ts'
import {
  boundsOf,
  checkDeletedRange,
  delimitersOf,
  isPrefixItem,
  type KeyRangeBounds,
} from '../../service/limits.ts'
import { invalid } from '../../service/refusals.ts'
import type { KeyRange } from '../../store/model/reads.ts'
import type { GateRule } from '../gate.ts'
import { acceptsNdjson, keyText, toListedKey } from '../http/key-streams.ts'
import { encodeJsonResult } from '../http/routed-response.ts'
import { type RouteCall, route } from '../route.ts'
import { CountQuery, ListQuery, RangeQuery } from '../schemas/keys.ts'
import { documentPageOrStream } from '../schemas/openapi.ts'

const rangeReadRule: GateRule = {
  requiredAccess: { access: 'read', mustCover: 'range' },
  authorizationMode: 'read',
  repeatableParameters: ['delimiter'],
}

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
    handler: (call) => {
      const { keyStreams, permit, query, request, reply } = call
      if (!acceptsNdjson(request)) return readEncodedPage(call)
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

function rangeOf(query: Static<typeof CountQuery>): KeyRangeBounds & Pick<KeyRange, 'delimiters'> {
  return { ...boundsOf(query), delimiters: delimitersOf(query.delimiter) }
}

async function readEncodedPage(call: RouteCall<unknown, Static<typeof ListQuery>>): Promise<Buffer> {
  const { service, permit, query, openReservation, reply, response } = call
  const { prefix = '', start = '', end = '', reverse = false, cursor, values = false } = query
  const { limit = pageLimits.defaultKeys, delimiter } = query
  const range = rangeOf(query)
  const { clusterId } = service.status
  const { storeNumber } = permit
  const cursorQuery: CursorQuery = { clusterId, storeNumber, prefix, start, end, reverse, delimiter }
  const after = cursor === undefined ? undefined : decodeCursor(cursorQuery, cursor)
  const reservation = openReservation()
  const page = await service.reads.list(
    permit,
    { ...range, after, reverse, limit, maxBytes: pageLimits.bytes },
    { values, reservation, costOf: jsonCost },
  )
  response.revision = page.revision
  const lastItem = page.more ? page.items.at(-1) : undefined
  const { keys = [], prefixes = [] } = Object.groupBy(page.items, (item) =>
    isPrefixItem(item, range) ? 'prefixes' : 'keys',
  )
  const result: Static<typeof KeyPage> = {
    keys: keys.map((item) => toListedKey(item, values)),
    ...(delimiter === undefined ? {} : { prefixes: prefixes.map(keyText) }),
    ...(lastItem === undefined ? {} : { cursor: encodeCursor(cursorQuery, lastItem.key) }),
    revision: page.revision,
  }
  return encodeJsonResult(reply, result, reservation)
}

/** Refuses `limit` and `cursor` for a streamed listing, because a stream has no pages. */
async function refusePagingOfStream(request: FastifyRequest): Promise<void> {
  const field = ['limit', 'cursor'].find((name) => name in Object(request.query))
  if (field !== undefined && acceptsNdjson(request))
    throw invalid(field, `${field} must not be given for a stream, which has no pages`)
}
