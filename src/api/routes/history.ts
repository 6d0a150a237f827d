// The routes for a store's history: list its changes and its changed keys, and purge the earlier values of a
// key.

import {
  ChangedKeysPage,
  HistoryPage,
  type HistoryParameters,
  HistoryPurged,
} from '../../protocol/history.ts'
import { purgeHistoryStep, readChangedKeysPage, readChangesPage } from '../../service/history-pages.ts'
import { parseHolder } from '../../service/input/new-token.ts'
import { requireRole } from '../../service/permit.ts'
import { base64Of } from '../codec/base64-values.ts'
import { authorizeRanges, permitOf, storeReadRule } from '../gate.ts'
import { encodeJsonResult } from '../http/routed-response.ts'
import { type RouteCall, route } from '../route.ts'
import { AppParams } from '../schemas/admin.ts'
import { AppPurgeQuery, ChangedKeysQuery, HistoryQuery, PurgeQuery } from '../schemas/history.ts'

export const historyRoutes = [
  route({
    method: 'GET',
    url: '/v1/stores/:store/history',
    rule: storeReadRule,
    operationId: 'listChanges',
    summary: 'The changes of a key or prefix, with their time and author',
    query: HistoryQuery,
    resultSchema: HistoryPage,
    preValidation: authorizeRanges,
    handler: (call) => readEncodedPage(call, readChangesPage),
  }),

  route({
    method: 'GET',
    url: '/v1/stores/:store/changed-keys',
    rule: storeReadRule,
    operationId: 'listChangedKeys',
    summary: 'The keys that have changed since a revision or time, with their versions before',
    query: ChangedKeysQuery,
    resultSchema: ChangedKeysPage,
    preValidation: authorizeRanges,
    handler: (call) => readEncodedPage(call, readChangedKeysPage),
  }),

  route({
    method: 'DELETE',
    url: '/v1/stores/:store/history',
    // The mode is `read` although a purge writes. That mode first brings this node up to date with the
    // leader. The purge needs the current state to know which values have expired.
    rule: { requiredAccess: { access: 'read-write', mustCover: 'store' }, authorizationMode: 'read' },
    operationId: 'purgeHistory',
    summary: 'Purge the earlier values of a key; only for admins',
    query: PurgeQuery,
    resultSchema: HistoryPurged,
    preValidation: async (request) => requireRole(permitOf(request).token, 'admin'),
    handler: ({ service, permit, query }) => purgeHistoryStep(service, { permit, parameters: query }),
  }),

  route({
    method: 'DELETE',
    url: '/v1/apps/:id/history',
    rule: { requiredAccess: 'admin', authorizationMode: 'read' },
    operationId: 'purgeAppHistory',
    summary: 'Purge the earlier values of a key of one user or bot of a Mattermost app',
    params: AppParams,
    query: AppPurgeQuery,
    resultSchema: HistoryPurged,
    handler: ({ service, permit, params, query }) => {
      const owner = { app: params.id, holder: parseHolder(query, 'A purge in an app') }
      return purgeHistoryStep(service, { permit, parameters: query, owner })
    },
  }),
]

async function readEncodedPage(
  { service, permit, query: parameters, openReservation, reply }: RouteCall<unknown, HistoryParameters>,
  readPage: typeof readChangesPage | typeof readChangedKeysPage,
): Promise<Buffer> {
  const reservation = openReservation()
  const page = await readPage(service, { permit, parameters, reservation, encodeValue: base64Of })
  return encodeJsonResult(reply, page, reservation)
}
