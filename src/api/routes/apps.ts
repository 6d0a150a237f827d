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
    rule: { requiredAccess: 'admin', mode: 'read' },
    operationId: 'listApps',
    summary: 'List the Mattermost apps',
    query: ReadQuery,
    result: AppList,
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
    result: AppUpdated,
    handler: async ({ service, changeCaller, params: { id }, body, response }) => {
      const { settings, reply } = await service.admin.updateApp(changeCaller(), id, body)
      response.unwrapWrite(reply)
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
    result: AppRemoved,
    handler: async ({ service, changeCaller, params: { id }, response }) => {
      response.unwrapWrite(await service.admin.removeApp(changeCaller(), id))
      return { id }
    },
  }),
]
