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
  authorizationMode: 'write',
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
    resultSchema: StoreDescription,
    handler: ({ service, permit }) => service.admin.getStore(permit),
  }),

  route({
    method: 'GET',
    url: '/v1/stores',
    rule: dataReadRule,
    operationId: 'listStores',
    summary: 'The stores this token may open',
    query: ReadQuery,
    resultSchema: StoreList,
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
    successStatus: 201,
    resultSchema: StoreCreated,
    handler: async ({ service, getWriteCaller, body, response, openReservation }) => {
      const { store, reply } = await service.admin.createStore(getWriteCaller(), body, openReservation())
      response.recordWriteAndGetOutcome(reply)
      return store
    },
  }),

  route({
    method: 'PATCH',
    url: '/v1/stores/:store',
    rule: adminWriteRule,
    operationId: 'updateStore',
    summary: 'Change the default ttl, history, quotas or limit on values of a store',
    params: StoreParams,
    body: SettingsPatch,
    resultSchema: StoreUpdated,
    handler: async ({ service, getWriteCaller, params: { store: name }, body, response }) => {
      const { settings, reply } = await service.admin.updateStore(getWriteCaller(), name, body)
      response.recordWriteAndGetOutcome(reply)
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
    resultSchema: StoreDropped,
    handler: async ({ service, getWriteCaller, params: { store: name }, response }) => {
      // A path that ends in `/stores/` names no store, so it gets a 404. The router still matches that path,
      // with an empty store name.
      if (name === '') throw routeNotFoundError()
      response.recordWriteAndGetOutcome(await service.admin.dropStore(getWriteCaller(), name))
      return { name }
    },
  }),
]
