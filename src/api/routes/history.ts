// The history of a store: its changes, the keys that have changed, and the purge of a key.

import type { FastifyReply, FastifyRequest } from 'fastify'
import type { HistoryParameters } from '../../protocol/history.ts'
import { ChangedKeysPage, HistoryPage, Purged } from '../../protocol/history.ts'
import { changedKeysPage, changesPage, purgeStep } from '../../service/history-pages.ts'
import { parseHolder } from '../../service/input/new-token.ts'
import { requireRole } from '../../service/permit.ts'
import { requireRanges } from '../../service/reads.ts'
import type { App } from '../app.ts'
import { base64Of } from '../codec/operation-bodies.ts'
import { queryValues } from '../codec/url.ts'
import { permitOf } from '../gate.ts'
import { reservationFor } from '../http/request-reservation.ts'
import type { RouteContext } from '../route-context.ts'
import { AppParams } from '../schemas/admin.ts'
import { AppPurgeQuery, ChangedKeysQuery, HistoryQuery, PurgeQuery } from '../schemas/history.ts'
import { StoreParams } from '../schemas/keys.ts'
import { documented } from '../schemas/openapi.ts'

export function addHistoryRoutes(app: App, context: RouteContext): void {
  const { service, gate } = context
  const reads = gate.route({ need: { access: 'read', over: 'store' }, mode: 'read' })
  app.route({
    ...reads,
    method: 'GET',
    url: '/v1/stores/:store/history',
    schema: {
      operationId: 'listChanges',
      summary: 'The changes of a key or prefix, with their time and author',
      params: StoreParams,
      querystring: HistoryQuery,
      ...documented({ headers: ['trivet-timeout'], responses: { 200: HistoryPage } }),
    },
    preValidation: authorizeRange,
    handler: (request, reply) => sendPage(context, reply, changesPage, request.query),
  })

  app.route({
    ...reads,
    method: 'GET',
    url: '/v1/stores/:store/changed-keys',
    schema: {
      operationId: 'listChangedKeys',
      summary: 'The keys that have changed since a revision or time, with their versions before',
      params: StoreParams,
      querystring: ChangedKeysQuery,
      ...documented({ headers: ['trivet-timeout'], responses: { 200: ChangedKeysPage } }),
    },
    preValidation: authorizeRange,
    handler: (request, reply) => sendPage(context, reply, changedKeysPage, request.query),
  })

  app.route({
    // With a barrier, because the purge must know which values have expired.
    ...gate.route({ need: { access: 'read-write', over: 'store' }, mode: 'read' }),
    method: 'DELETE',
    url: '/v1/stores/:store/history',
    schema: {
      operationId: 'purgeHistory',
      summary: 'Purge the earlier values of a key; only for admins',
      params: StoreParams,
      querystring: PurgeQuery,
      ...documented({ headers: ['trivet-timeout'], responses: { 200: Purged } }),
    },
    preValidation: async (request) => requireRole(permitOf(request).token, 'admin'),
    handler: async (request, reply) => {
      const { purged, cursor } = await purgeStep(service, {
        permit: permitOf(request),
        parameters: request.query,
      })
      return reply.send(cursor === undefined ? { purged } : { purged, cursor })
    },
  })

  app.route({
    ...gate.route({ need: 'admin', mode: 'read' }),
    method: 'DELETE',
    url: '/v1/apps/:id/history',
    schema: {
      operationId: 'purgeAppHistory',
      summary: 'Purge the earlier values of a key of one user or bot of a Mattermost app',
      params: AppParams,
      querystring: AppPurgeQuery,
      ...documented({ headers: ['trivet-timeout'], responses: { 200: Purged } }),
    },
    handler: async (request, reply) => {
      const { params, query } = request
      const owner = { app: params.id, holder: parseHolder(query, 'A purge in an app') }
      const { purged, cursor } = await purgeStep(service, {
        permit: permitOf(request),
        parameters: query,
        owner,
      })
      return reply.send(cursor === undefined ? { purged } : { purged, cursor })
    },
  })
}

/** Runs before the query is validated, because only an authorized client is told what is malformed. */
async function authorizeRange(request: FastifyRequest): Promise<void> {
  const texts = ['prefix', 'key'].flatMap((name) => queryValues(request.query, name))
  requireRanges(
    permitOf(request),
    texts.map((text) => Buffer.from(text)),
  )
}

async function sendPage(
  { service, gate }: RouteContext,
  reply: FastifyReply,
  readPage: typeof changesPage | typeof changedKeysPage,
  parameters: HistoryParameters & { readonly minRevision?: number },
): Promise<void> {
  const permit = await gate.readPermit(reply, parameters)
  const reservation = reservationFor(service.budget.answers, reply.request.direct, permit)
  const body = Buffer.from(
    JSON.stringify(await readPage(service, { permit, parameters, reservation, encode: base64Of })),
  )
  reservation.settle(body.length)
  await reply.type('application/json; charset=utf-8').send(body)
}
