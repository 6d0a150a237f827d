// Stores: lists those that a token may open, creates and updates them, and drops them with all their keys.

import {
  StoreCreated,
  StoreDescription,
  StoreDropped,
  StoreList,
  StoreUpdated,
} from '../../protocol/stores.ts'
import type { App } from '../app.ts'
import { notFound } from '../gate.ts'
import { unwrap } from '../http/routed-response.ts'
import type { RouteContext } from '../route-context.ts'
import { NewStore } from '../schemas/admin.ts'
import { NoQuery, ReadQuery, StoreParams } from '../schemas/keys.ts'
import { documented } from '../schemas/openapi.ts'
import { SettingsPatch } from '../schemas/settings.ts'
import { adminBodyBytes, adminHeaders, administers, changeOf } from './admin.ts'

export function addStoreRoutes(app: App, context: RouteContext): void {
  const { service, gate } = context
  app.route({
    ...gate.route({ need: { access: 'read', over: 'store' }, mode: 'read' }),
    method: ['GET', 'HEAD'],
    url: '/v1/stores/:store',
    schema: {
      operationId: 'getStore',
      summary: 'Describe a store, and check that the token may open it',
      params: StoreParams,
      querystring: ReadQuery,
      ...documented({ headers: ['trivet-timeout'], responses: { 200: StoreDescription } }),
    },
    handler: async (request, reply) => {
      const permit = await gate.readPermit(reply, request.query)
      return reply.send(await service.admin.store(permit))
    },
  })

  app.route({
    ...gate.route({ need: 'data', mode: 'read' }),
    method: 'GET',
    url: '/v1/stores',
    schema: {
      operationId: 'listStores',
      summary: 'The stores this token may open',
      querystring: ReadQuery,
      ...documented({ headers: ['trivet-timeout'], responses: { 200: StoreList } }),
    },
    handler: async (request, reply) => {
      const permit = await gate.readPermit(reply, request.query)
      return reply.send({ stores: await service.admin.stores(permit) })
    },
  })

  addCreate(app, context)
  addUpdate(app, context)
  addDrop(app, context)
}

function addCreate(app: App, { service, gate }: RouteContext): void {
  app.route({
    ...gate.route(administers),
    method: 'POST',
    url: '/v1/stores',
    bodyLimit: adminBodyBytes,
    schema: {
      operationId: 'createStore',
      summary: 'Create a store',
      querystring: NoQuery,
      body: NewStore,
      ...documented({ headers: adminHeaders, responses: { 201: StoreCreated } }),
    },
    handler: async (request, reply) => {
      const { store, reply: write } = await service.admin.createStore(changeOf(request), request.body)
      unwrap(reply, write)
      return reply.code(201).send(store)
    },
  })
}

function addUpdate(app: App, { service, gate }: RouteContext): void {
  app.route({
    ...gate.route(administers),
    method: 'PATCH',
    url: '/v1/stores/:store',
    bodyLimit: adminBodyBytes,
    schema: {
      operationId: 'updateStore',
      summary: 'Change the default ttl, history or quotas of a store',
      params: StoreParams,
      querystring: NoQuery,
      body: SettingsPatch,
      ...documented({ headers: adminHeaders, responses: { 200: StoreUpdated } }),
    },
    handler: async (request, reply) => {
      const { store: name } = request.params
      const { settings, reply: write } = await service.admin.updateStore(
        changeOf(request),
        name,
        request.body,
      )
      unwrap(reply, write)
      return reply.send({ name, ...settings })
    },
  })
}

function addDrop(app: App, { service, gate }: RouteContext): void {
  app.route({
    ...gate.route(administers),
    method: 'DELETE',
    url: '/v1/stores/:store',
    schema: {
      operationId: 'dropStore',
      summary: 'Drop a store with all its keys',
      params: StoreParams,
      querystring: NoQuery,
      ...documented({ headers: adminHeaders, responses: { 200: StoreDropped } }),
    },
    handler: async (request, reply) => {
      const { store: name } = request.params
      // The router takes the empty text after a last slash for a parameter.
      if (name === '') throw notFound()
      unwrap(reply, await service.admin.dropStore(changeOf(request), name))
      return reply.send({ name })
    },
  })
}
