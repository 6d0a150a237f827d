// Leases: creates, renews, revokes, describes and lists them.

import { LeaseDetails, LeaseGranted, LeaseList, LeaseRenewed, LeaseRevoked } from '../../protocol/leases.ts'
import { grantedId } from '../../service/leases.ts'
import type { App } from '../app.ts'
import type { Rule } from '../gate.ts'
import { unwrap } from '../http/routed-response.ts'
import type { RouteContext } from '../route-context.ts'
import { NoQuery, ReadQuery } from '../schemas/keys.ts'
import { LeaseListQuery, LeaseParams, NewLease, Renewal } from '../schemas/leases.ts'
import { documented } from '../schemas/openapi.ts'
import { adminBodyBytes, adminHeaders, changeOf } from './admin.ts'

const writes: Rule = { need: 'data', mode: 'write', idempotent: true }
const reads: Rule = { need: 'data', mode: 'read' }

export function addLeaseRoutes(app: App, context: RouteContext): void {
  addWrites(app, context)
  addReads(app, context)
}

function addWrites(app: App, { service, gate }: RouteContext): void {
  app.route({
    ...gate.route(writes),
    method: 'POST',
    url: '/v1/leases',
    bodyLimit: adminBodyBytes,
    schema: {
      operationId: 'createLease',
      summary: 'Create a lease, to which writes attach keys with `lease`',
      querystring: NoQuery,
      body: NewLease,
      ...documented({ headers: adminHeaders, responses: { 201: LeaseGranted } }),
    },
    handler: async (request, reply) => {
      const { ttl } = request.body
      const granted = unwrap(reply, await service.leases.grant(changeOf(request), ttl))
      return reply.code(201).send({ lease: grantedId(granted), ttl })
    },
  })

  app.route({
    ...gate.route(writes),
    method: 'POST',
    url: '/v1/leases/:lease/renew',
    bodyLimit: adminBodyBytes,
    schema: {
      operationId: 'renewLease',
      summary: 'Renew a lease, and so all its keys',
      params: LeaseParams,
      querystring: NoQuery,
      body: Renewal,
      ...documented({ headers: adminHeaders, responses: { 200: LeaseRenewed } }),
    },
    handler: async (request, reply) => {
      const { lease } = request.params
      const { expires } = unwrap(reply, await service.leases.renew(changeOf(request), lease))
      return reply.send({ lease, expires: new Date(expires).toISOString() })
    },
  })

  app.route({
    ...gate.route(writes),
    method: 'DELETE',
    url: '/v1/leases/:lease',
    schema: {
      operationId: 'revokeLease',
      summary: 'Revoke a lease, and delete its keys',
      params: LeaseParams,
      querystring: NoQuery,
      ...documented({ headers: adminHeaders, responses: { 200: LeaseRevoked } }),
    },
    handler: async (request, reply) => {
      const { lease } = request.params
      const { revision, deleted } = unwrap(reply, await service.leases.revoke(changeOf(request), lease))
      return reply.send({ lease, revision, deleted })
    },
  })
}

function addReads(app: App, { service, gate }: RouteContext): void {
  app.route({
    ...gate.route(reads),
    method: 'GET',
    url: '/v1/leases',
    schema: {
      operationId: 'listLeases',
      summary: 'List the leases of this token, or for an admin all leases',
      querystring: LeaseListQuery,
      ...documented({ headers: ['trivet-timeout'], responses: { 200: LeaseList } }),
    },
    handler: async ({ query }, reply) =>
      reply.send(await service.leases.list(await gate.readPermit(reply, query), query)),
  })

  app.route({
    ...gate.route(reads),
    method: 'GET',
    url: '/v1/leases/:lease',
    schema: {
      operationId: 'getLease',
      summary: 'Describe a lease with its keys',
      params: LeaseParams,
      querystring: ReadQuery,
      ...documented({ headers: ['trivet-timeout'], responses: { 200: LeaseDetails } }),
    },
    handler: async ({ query, params }, reply) => {
      const details = await service.leases.inspect(await gate.readPermit(reply, query), params.lease)
      return reply.send({ ...details, keys: [...details.keys] })
    },
  })
}
