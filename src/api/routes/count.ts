// Counts the keys of a range, and their bytes.

import * as Type from '../../protocol/json-schema.ts'
import { countLimits } from '../../protocol/levels.ts'
import { boundsOf, delimitersOf } from '../../service/limits.ts'
import type { App } from '../app.ts'
import { KeyStreams } from '../http/key-streams.ts'
import type { RouteContext } from '../route-context.ts'
import { ListQuery, StalenessQuery, StoreParams, StreamError } from '../schemas/keys.ts'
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

const size = {
  count: Type.Integer({ minimum: 0, description: 'The number of keys' }),
  bytes: Type.Integer({ minimum: 0, description: 'The size of the keys and their values' }),
}

const KeyCount = Type.Object(
  {
    ...size,
    revision: Type.Integer({ minimum: 0, description: 'The revision at which all keys were counted' }),
    prefixes: Type.Optional(
      Type.Array(Type.Object({ prefix: Type.String(), ...size }, { title: 'PrefixCount' }), {
        description: 'With a delimiter: the largest prefixes by bytes, in descending order',
      }),
    ),
  },
  { title: 'KeyCount' },
)

const CountLine = Type.Union(
  [
    Type.Object(
      { counted: Type.Integer({ description: 'The number of keys so far' }) },
      { title: 'CountProgress' },
    ),
    KeyCount,
    StreamError,
  ],
  { title: 'CountLine' },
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
