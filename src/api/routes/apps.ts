// Mattermost apps: lists and updates them, and deletes one with everything it has stored.

import { AppList, AppRemoved, AppUpdated } from '../../protocol/stores.ts'
import type { App } from '../app.ts'
import { unwrap } from '../http/routed-response.ts'
import type { RouteContext } from '../route-context.ts'
import { AppParams } from '../schemas/admin.ts'
import { NoQuery, ReadQuery } from '../schemas/keys.ts'
import { documented } from '../schemas/openapi.ts'
import { SettingsPatch } from '../schemas/settings.ts'
import { adminBodyBytes, adminHeaders, administers, changeOf } from './admin.ts'

export function addAppRoutes(app: App, { service, gate }: RouteContext): void {
  app.route({
    ...gate.route({ need: 'admin', mode: 'read' }),
    method: 'GET',
    url: '/v1/apps',
    schema: {
      operationId: 'listApps',
      summary: 'List the Mattermost apps',
      querystring: ReadQuery,
      ...documented({ headers: ['trivet-timeout'], responses: { 200: AppList } }),
    },
    handler: async (request, reply) => {
      const permit = await gate.readPermit(reply, request.query)
      return reply.send({ apps: await service.admin.apps(permit) })
    },
  })

  app.route({
    ...gate.route(administers),
    method: 'PATCH',
    url: '/v1/apps/:id',
    bodyLimit: adminBodyBytes,
    schema: {
      operationId: 'updateApp',
      summary: 'Change the default ttl, history or quotas of an app',
      params: AppParams,
      querystring: NoQuery,
      body: SettingsPatch,
      ...documented({ headers: adminHeaders, responses: { 200: AppUpdated } }),
    },
    handler: async (request, reply) => {
      const { id } = request.params
      const { settings, reply: write } = await service.admin.updateApp(changeOf(request), id, request.body)
      unwrap(reply, write)
      return reply.send({ id, ...settings })
    },
  })

  app.route({
    ...gate.route(administers),
    method: 'DELETE',
    url: '/v1/apps/:id',
    schema: {
      operationId: 'removeApp',
      summary: 'Remove an app with the keys and tokens of all its users',
      params: AppParams,
      querystring: NoQuery,
      ...documented({ headers: adminHeaders, responses: { 200: AppRemoved } }),
    },
    handler: async (request, reply) => {
      const { id } = request.params
      unwrap(reply, await service.admin.removeApp(changeOf(request), id))
      return reply.send({ id })
    },
  })
}
