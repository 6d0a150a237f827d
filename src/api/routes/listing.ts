// The keys of a store, ordered by their bytes: page by page, or all of them as a stream.

import type { FastifyReply, FastifyRequest } from 'fastify'
import type { Static } from 'typebox'
import { jsonCost } from '../../budget/costs.ts'
import { TrivetError } from '../../protocol/errors.ts'
import { KeyLine, KeyPage } from '../../protocol/keys.ts'
import { pageLimits } from '../../protocol/rest.ts'
import { type CursorQuery, openCursor, sealCursor } from '../../service/cursor.ts'
import { boundsOf, delimitersOf, isPrefixItem } from '../../service/limits.ts'
import type { Permit } from '../../service/permit.ts'
import type { App } from '../app.ts'
import { acceptsLines, KeyStreams, keyText, listedKey } from '../http/key-streams.ts'
import { reservationFor } from '../http/request-reservation.ts'
import { setRevision } from '../http/routed-response.ts'
import type { RouteContext } from '../route-context.ts'
import { ListQuery, StoreParams } from '../schemas/keys.ts'
import { documented } from '../schemas/openapi.ts'

type Query = Static<typeof ListQuery>

export function addListingRoute(app: App, context: RouteContext): void {
  const { service, gate } = context
  const streams = new KeyStreams(context)
  const rule = gate.route({ need: { access: 'read', over: 'range' }, mode: 'read', mayRepeat: ['delimiter'] })
  app.route({
    ...rule,
    method: 'GET',
    url: '/v1/stores/:store/keys',
    schema: {
      operationId: 'listKeys',
      summary: 'List keys',
      params: StoreParams,
      querystring: ListQuery,
      ...documented({
        headers: ['trivet-timeout'],
        responses: { 200: KeyPage },
        returnsLines: KeyLine,
      }),
    },
    handler: async (request, reply) => {
      const { query } = request
      const isStream = asksForLines(request)
      const permit = await gate.readPermit(reply, query)
      if (!isStream) return sendPage(permit, reply, query)
      return streams.send(permit, reply, {
        ...boundsOf(query),
        delimiters: delimitersOf(query.delimiter),
        reverse: query.reverse,
        values: query.values === true,
      })
    },
  })

  async function sendPage(permit: Permit, reply: FastifyReply, query: Query): Promise<FastifyReply> {
    const { prefix = '', start = '', end = '', reverse = false, cursor, values = false } = query
    const { limit = pageLimits.defaultKeys, delimiter } = query
    const range = { ...boundsOf(query), delimiters: delimitersOf(delimiter) }
    const { clusterId } = service.status
    const sealed: CursorQuery = {
      clusterId,
      storeNumber: permit.storeNumber,
      prefix,
      start,
      end,
      reverse,
      delimiter,
    }
    const after = cursor === undefined ? undefined : openCursor(sealed, cursor)
    const reservation = reservationFor(service.budget.answers, reply.request.direct, permit)
    const page = await service.reads.list(
      permit,
      { ...range, after, reverse, limit, maxBytes: pageLimits.bytes },
      { values, reservation, costOf: jsonCost },
    )
    setRevision(reply, page.revision)
    const last = page.more ? page.items.at(-1) : undefined
    const { keys = [], prefixes = [] } = Object.groupBy(page.items, (item) =>
      isPrefixItem(item, range) ? 'prefixes' : 'keys',
    )
    const text = JSON.stringify({
      keys: keys.map((item) => listedKey(item, values)),
      ...(delimiter === undefined ? {} : { prefixes: prefixes.map(keyText) }),
      ...(last === undefined ? {} : { cursor: sealCursor(sealed, last.key) }),
      revision: page.revision,
    } satisfies Static<typeof KeyPage>)
    // As bytes, because a socket keeps a text and its copy until the client has read it.
    const body = Buffer.from(text)
    reservation.settle(body.length)
    return reply.type('application/json; charset=utf-8').send(body)
  }
}

/** Whether the client asks for a stream. A stream is the whole listing, so parameters of pages are refused. */
function asksForLines(request: FastifyRequest<{ Querystring: Query }>): boolean {
  if (!acceptsLines(request)) return false
  for (const field of ['limit', 'cursor'] as const) {
    if (request.query[field] === undefined) continue
    throw new TrivetError('invalid-request', `${field} must not be given for a stream, which has no pages`, {
      field,
    })
  }
  return true
}
