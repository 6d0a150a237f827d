// The routes that undo mistakes in a store, for up to 1,000 keys in a request. A revert uses the store's
// history, and a partial restore uses keys from a backup.

import { RestoredKeys, RevertedKeys } from '../../protocol/undo.ts'
import { invalid } from '../../service/refusals.ts'
import { contentTypeByFormat, encodeBody } from '../codec/operation-bodies.ts'
import { storeReadRule } from '../gate.ts'
import { isWithoutBody } from '../http/body.ts'
import { readOperationBody } from '../http/operation-requests.ts'
import { maxDataRouteBodyBytes, route } from '../route.ts'
import { documentJsonAndMsgpack } from '../schemas/openapi.ts'
import { RestoreBody, RestoreQuery, RevertQuery } from '../schemas/undo.ts'

/**
 * The body of a restore request may be this many bytes larger than the store's largest value. So one largest
 * value fits into a request together with its key and its other fields.
 */
const requestOverheadBytes = 8 * 1024

export const undoRoutes = [
  route({
    method: 'POST',
    url: '/v1/stores/:store/revert',
    // The route itself requires only some read grant in the store. The service then checks the grant for the
    // key or prefix to revert.
    rule: { ...storeReadRule, repeatableParameters: ['prefix'] },
    operationId: 'revertKeys',
    summary: 'Revert one page of keys to an earlier revision or time',
    query: RevertQuery,
    maxBodyBytes: maxDataRouteBodyBytes,
    resultSchema: RevertedKeys,
    handler: ({ service, permit, query, request, openReservation }) => {
      // A revert takes its parameters from the query, and refuses any body. If the body were ignored, a
      // client that put `dryRun` there by mistake would get real writes.
      if (!isWithoutBody(request.raw))
        throw invalid('body', 'A revert must have its parameters in the query, and no body')
      return service.undo.revert(permit, query, openReservation())
    },
  }),

  route({
    method: 'POST',
    url: '/v1/stores/:store/restore',
    rule: { requiredAccess: { access: 'read-write', mustCover: 'range' }, authorizationMode: 'write' },
    operationId: 'restoreKeys',
    summary: 'Write keys from a backup that differ from the current ones',
    query: RestoreQuery,
    handlerReadsBody: true,
    openApi: documentJsonAndMsgpack(RestoreBody, RestoredKeys),
    handler: async (call) => {
      const { service, permit, query, openReservation, reply, response } = call
      const minBodyLimitBytes = permit.maxValueBytes + requestOverheadBytes
      const { format, fields } = await readOperationBody(response, permit, call, ['keys'], minBodyLimitBytes)
      const options = { dialect: { base64: format === 'json' }, reservation: openReservation() }
      const page = await service.undo.restore(permit, { ...query, keys: fields['keys'] }, options)
      reply.type(contentTypeByFormat[format])
      return encodeBody(format, page)
    },
  }),
]
