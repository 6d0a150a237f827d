// Deletes all keys of a range, or of a store, at once.

import { RangeDeleted } from '../../protocol/keys.ts'
import { boundsOf } from '../../service/limits.ts'
import { invalid } from '../../service/refusals.ts'
import type { App } from '../app.ts'
import { parseIdempotency } from '../codec/idempotency.ts'
import { permitOf } from '../gate.ts'
import { unwrap } from '../http/routed-response.ts'
import type { RouteContext } from '../route-context.ts'
import { RangeQuery, StoreParams } from '../schemas/keys.ts'
import { documented } from '../schemas/openapi.ts'

export function addRangeRoute(app: App, { service, gate }: RouteContext): void {
  app.route({
    ...gate.route({
      need: { access: 'read-write', over: 'range' },
      mode: 'write',
      idempotent: true,
    }),
    method: 'DELETE',
    url: '/v1/stores/:store/keys',
    schema: {
      operationId: 'deleteRange',
      summary: 'Delete all keys of a range, at once',
      params: StoreParams,
      querystring: RangeQuery,
      ...documented({
        headers: ['idempotency-key', 'trivet-session', 'trivet-timeout'],
        responses: { 200: RangeDeleted },
      }),
    },
    handler: async (request, reply) => {
      const idempotency = parseIdempotency(request.headers)
      const bounds = boundsOf(request.query)
      const isWhole = (bounds.prefix ?? bounds.start ?? bounds.end) === undefined
      const { all = false } = request.query
      if (all && !isWhole) throw invalid('all', 'all=true must not be combined with prefix, start or end')
      if (!all && isWhole) {
        throw invalid(
          'prefix',
          'A range must have a prefix, start or end; all=true deletes every key of the store',
        )
      }
      const write = await service.writes.deleteRange(permitOf(request), bounds, idempotency)
      const { revision, deleted } = unwrap(reply, write)
      return reply.send({ revision, deleted })
    },
  })
}
