// Counts the keys of a range, and their bytes.

import * as Type from '../../protocol/json-schema.ts'
import { CountLine, countLimits, KeyCount } from '../../protocol/levels.ts'
import { boundsOf, delimitersOf } from '../../service/limits.ts'
import type { App } from '../app.ts'
import { KeyStreams } from '../http/key-streams.ts'
import type { RouteContext } from '../route-context.ts'
import { ListQuery, StalenessQuery, StoreParams } from '../schemas/keys.ts'
import { documented } from '../schemas/openapi.ts'

const { prefix, start, end, delimiter, at, consistency, minRevision } = ListQuery.properties

const limit = Type.Optional(
  Type.Integer({
    minimum: 1,
    maximum: countLimits.prefixes,
    description: `With a delimiter, the maximum number of prefixes; ${countLimits.defaultPrefixes} by default`,
  }),
)

const CountQuery = Type.Object(
  { prefix, start, end, delimiter, limit, at, consistency, minRevision, ...StalenessQuery.properties },
  { additionalProperties: false },
)

export function addCountRoute(app: App, context: RouteContext): void {
  const { gate } = context
  const streams = new KeyStreams(context)
  app.route({
    ...gate.route({ need: { access: 'read', over: 'range' }, mode: 'read', mayRepeat: ['delimiter'] }),
    method: 'GET',
    url: '/v1/stores/:store/count',
    schema: {
      operationId: 'countKeys',
      summary: 'Count keys and their bytes',
      params: StoreParams,
      querystring: CountQuery,
      ...documented({ headers: ['trivet-timeout'], responses: { 200: KeyCount }, returnsLines: CountLine }),
    },
    handler: async ({ query }, reply) =>
      streams.sendCount(await gate.readPermit(reply, query), reply, {
        ...boundsOf(query),
        delimiters: delimitersOf(query.delimiter),
        limit: query.limit,
      }),
  })
}
