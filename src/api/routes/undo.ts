// Undoes mistakes in a store, up to 1,000 keys in a request: from its history, or with keys from a backup.

import { msgpackType } from '../../protocol/rest.ts'
import { RestoredKeys, RevertedKeys } from '../../protocol/undo.ts'
import { invalid } from '../../service/refusals.ts'
import type { App } from '../app.ts'
import { encodeBody } from '../codec/operation-bodies.ts'
import { permitOf } from '../gate.ts'
import { isWithoutBody } from '../http/body.ts'
import { readOperationBody } from '../http/operation-requests.ts'
import { reservationFor } from '../http/request-reservation.ts'
import type { RouteContext } from '../route-context.ts'
import { StoreParams } from '../schemas/keys.ts'
import { documented } from '../schemas/openapi.ts'
import { RestoreBody, RestoreQuery, RevertQuery } from '../schemas/undo.ts'

/** Space for the key and the other fields, so that the store's largest value always fits into a request. */
const besideValueBytes = 8 * 1024

export function addUndoRoutes(app: App, context: RouteContext): void {
  const { service, gate } = context
  app.route({
    // The service checks the grant for the key or prefix.
    ...gate.route({ need: { access: 'read', over: 'store' }, mode: 'read' }),
    method: 'POST',
    url: '/v1/stores/:store/revert',
    schema: {
      operationId: 'revertKeys',
      summary: 'Revert one page of keys to an earlier revision or time',
      params: StoreParams,
      querystring: RevertQuery,
      ...documented({ headers: ['trivet-timeout'], responses: { 200: RevertedKeys } }),
    },
    handler: async (request, reply) => {
      // An ignored `dryRun` in a body would turn a plan into writes.
      if (!isWithoutBody(request.raw))
        throw invalid('body', 'A revert must have its parameters in the query, and no body')
      const permit = permitOf(request)
      const reservation = reservationFor(service.budget.answers, request.direct, permit)
      const page = await service.undo.revert(permit, request.query, reservation)
      return reply.send({ ...page, keys: [...page.keys] })
    },
  })

  const rule = gate.route({ need: { access: 'read-write', over: 'range' }, mode: 'write' })
  app.route({
    ...rule,
    config: { ...rule.config, readsBody: true },
    method: 'POST',
    url: '/v1/stores/:store/restore',
    schema: {
      operationId: 'restoreKeys',
      summary: 'Write keys from a backup that differ from the current ones',
      params: StoreParams,
      querystring: RestoreQuery,
      ...documented({
        headers: ['trivet-timeout'],
        operations: { takes: RestoreBody, responses: RestoredKeys },
      }),
    },
    handler: async (request, reply) => {
      const permit = permitOf(request)
      const { form, fields } = await readOperationBody(
        request.direct,
        permit,
        context,
        ['keys'],
        permit.valueBytes + besideValueBytes,
      )
      const reservation = reservationFor(service.budget.answers, request.direct, permit)
      const dialect = { base64: form === 'json' }
      const page = await service.undo.restore(
        permit,
        { ...request.query, keys: fields['keys'] },
        { dialect, reservation },
      )
      return reply
        .type(form === 'json' ? 'application/json; charset=utf-8' : msgpackType)
        .send(encodeBody(form, page))
    },
  })
}
