// The routes for stores: list those that a token may open, create or update a store, or drop it with all its
// keys.

import {
  StoreCreated,
  StoreDescription,
  StoreDropped,
  StoreList,
  StoreUpdated,
} from '../../protocol/stores.ts'
import { dataReadRule, type GateRule, routeNotFoundError, storeReadRule } from '../gate.ts'
import { route } from '../route.ts'
import { NewStore, SettingsPatch } from '../schemas/admin.ts'
import { ReadQuery, StoreParams } from '../schemas/keys.ts'

export const adminWriteRule: GateRule = {
  requiredAccess: 'admin',
  mode: 'write',
  supportsIdempotencyHeaders: true,
}

export const storeRoutes = [
  route({
    method: ['GET', 'HEAD'],
    url: '/v1/stores/:store',
    rule: storeReadRule,
    operationId: 'getStore',
    summary: 'Describe a store, and check that the token may open it',
    query: ReadQuery,
    result: StoreDescription,
    handler: ({ service, permit }) => service.admin.getStore(permit),
  }),

  route({
    method: 'GET',
    url: '/v1/stores',
    rule: dataReadRule,
    operationId: 'listStores',
    summary: 'The stores this token may open',
    query: ReadQuery,
    result: StoreList,
    handler: async (call) => ({
      stores: await call.service.admin.listStores(call.permit, call.openReservation()),
    }),
  }),

  route({
    method: 'POST',
    url: '/v1/stores',
    rule: adminWriteRule,
    operationId: 'createStore',
    summary: 'Create a store',
    body: NewStore,
    status: 201,
    result: StoreCreated,
    handler: async ({ service, changeCaller, body, response }) => {
      const { store, reply } = await service.admin.createStore(changeCaller(), body)
      response.unwrapWrite(reply)
      return store
    },
  }),

  route({
    method: 'PATCH',
    url: '/v1/stores/:store',
    rule: adminWriteRule,
    operationId: 'updateStore',
    summary: 'Change the default ttl, history or quotas of a store',
    params: StoreParams,
    body: SettingsPatch,
    result: StoreUpdated,
    handler: async ({ service, changeCaller, params: { store: name }, body, response }) => {
      const { settings, reply } = await service.admin.updateStore(changeCaller(), name, body)
      response.unwrapWrite(reply)
      return { name, ...settings }
    },
  }),

  route({
    method: 'DELETE',
    url: '/v1/stores/:store',
    rule: adminWriteRule,
    operationId: 'dropStore',
    summary: 'Drop a store with all its keys',
    params: StoreParams,
    result: StoreDropped,
    handler: async ({ service, changeCaller, params: { store: name }, response }) => {
      // A path that ends in `/stores/` names no store, so it gets a 404. The router still matches that path,
      // with an empty store name.
      if (name === '') throw routeNotFoundError()
      response.unwrapWrite(await service.admin.dropStore(changeCaller(), name))
      return { name }
    },
  }),
]
