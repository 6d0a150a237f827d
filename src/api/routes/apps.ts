// The routes for Mattermost apps: list them, update one, or delete one with everything that it has stored.

import { AppList, AppRemoved, AppUpdated } from '../../protocol/stores.ts'
import { route } from '../route.ts'
import { AppParams, SettingsPatch } from '../schemas/admin.ts'
import { ReadQuery } from '../schemas/keys.ts'
import { adminWriteRule } from './stores.ts'

export const appRoutes = [
  route({
    method: 'GET',
    url: '/v1/apps',
    rule: { requiredAccess: 'admin', authorizationMode: 'read' },
    operationId: 'listApps',
    summary: 'List the Mattermost apps',
    query: ReadQuery,
    resultSchema: AppList,
    handler: async ({ service, permit }) => ({ apps: await service.admin.listApps(permit) }),
  }),

  route({
    method: 'PATCH',
    url: '/v1/apps/:id',
    rule: adminWriteRule,
    operationId: 'updateApp',
    summary: 'Change the default ttl, history or quotas of an app',
    params: AppParams,
    body: SettingsPatch,
    resultSchema: AppUpdated,
    handler: async ({ service, getWriteCaller, params: { id }, body, response }) => {
      const { settings, reply } = await service.admin.updateApp(getWriteCaller(), id, body)
      response.recordWriteAndGetOutcome(reply)
      return { id, ...settings }
    },
  }),

  route({
    method: 'DELETE',
    url: '/v1/apps/:id',
    rule: adminWriteRule,
    operationId: 'removeApp',
    summary: 'Remove an app with the keys and tokens of all its users',
    params: AppParams,
    resultSchema: AppRemoved,
    handler: async ({ service, getWriteCaller, params: { id }, response }) => {
      response.recordWriteAndGetOutcome(await service.admin.removeApp(getWriteCaller(), id))
      return { id }
    },
  }),
]
