// The cluster: lists, adds, promotes and removes members, and hands over leadership.

import type { Static } from 'typebox'
import type { ClusterStatus, MemberStatus } from '../../node/node-api.ts'
import {
  ClusterDescription,
  Handover,
  MemberAdded,
  MemberPromoted,
  MemberRemoved,
} from '../../protocol/cluster.ts'
import type { App } from '../app.ts'
import { permitOf } from '../gate.ts'
import type { RouteContext } from '../route-context.ts'
import { ForceQuery, HandoverRequest, MemberParams, NewMember, NoQuery } from '../schemas/keys.ts'
import { documented } from '../schemas/openapi.ts'
import { adminBodyBytes } from './admin.ts'

export function addClusterRoutes(app: App, context: RouteContext): void {
  const { service, gate } = context
  app.route({
    ...gate.route({ need: 'any', mode: 'local' }),
    method: 'GET',
    url: '/v1/cluster',
    schema: {
      operationId: 'getCluster',
      summary: 'The cluster as this node sees it, with or without a leader',
      querystring: NoQuery,
      ...documented({ responses: { 200: ClusterDescription } }),
    },
    handler: async (_request, reply) => {
      return reply.send(describe(await service.status.cluster()))
    },
  })

  app.route({
    ...gate.route({ need: 'admin', mode: 'write' }),
    method: 'POST',
    url: '/v1/cluster/leader',
    bodyLimit: adminBodyBytes,
    schema: {
      operationId: 'transferLeadership',
      summary: 'Transfer leadership',
      querystring: NoQuery,
      body: HandoverRequest,
      ...documented({ headers: ['trivet-timeout'], responses: { 200: Handover } }),
    },
    handler: async (request, reply) => {
      const { to } = request.body
      await service.admin.transferLeadership(permitOf(request), to)
      return reply.send({ leader: to })
    },
  })

  addMemberRoutes(app, context)
}

function addMemberRoutes(app: App, { service, gate }: RouteContext): void {
  app.route({
    ...gate.route({ need: 'admin', mode: 'write' }),
    method: 'POST',
    url: '/v1/cluster/members',
    bodyLimit: adminBodyBytes,
    schema: {
      operationId: 'addMember',
      summary: 'Add a member or replace one; it votes once it has caught up, unless it is a read replica',
      querystring: ForceQuery,
      body: NewMember,
      ...documented({ headers: ['trivet-timeout'], responses: { 202: MemberAdded } }),
    },
    handler: async (request, reply) => {
      const { id, peer } = request.body
      await service.admin.addMember(permitOf(request), request.body, request.query)
      return reply.code(202).send({ id, peer })
    },
  })

  app.route({
    ...gate.route({ need: 'admin', mode: 'write' }),
    method: 'POST',
    url: '/v1/cluster/members/:id/promote',
    bodyLimit: adminBodyBytes,
    schema: {
      operationId: 'promoteMember',
      summary: 'Let a read replica vote once it has caught up',
      params: MemberParams,
      querystring: NoQuery,
      ...documented({ headers: ['trivet-timeout'], responses: { 202: MemberPromoted } }),
    },
    handler: async (request, reply) => {
      const { id } = request.params
      await service.admin.promoteMember(permitOf(request), id)
      return reply.code(202).send({ id })
    },
  })

  app.route({
    ...gate.route({ need: 'admin', mode: 'write' }),
    method: 'DELETE',
    url: '/v1/cluster/members/:id',
    schema: {
      operationId: 'removeMember',
      summary: 'Remove a member, which may be the leader',
      params: MemberParams,
      querystring: ForceQuery,
      ...documented({ headers: ['trivet-timeout'], responses: { 200: MemberRemoved } }),
    },
    handler: async (request, reply) => {
      const { id } = request.params
      await service.admin.removeMember(permitOf(request), id, request.query)
      return reply.send({ id })
    },
  })
}

type Described = Static<typeof ClusterDescription>

/** Leaves out what is not known. */
function describe({ leader, members, ...rest }: ClusterStatus): Described {
  return { ...rest, ...(leader === undefined ? {} : { leader }), members: members.map(describeMember) }
}

function describeMember(member: MemberStatus): Described['members'][number] {
  const {
    version,
    term,
    commitIndex,
    lastApplied,
    lag,
    digest,
    freeBytes,
    leader,
    load,
    alarms,
    redis: _,
    ...known
  } = member
  return {
    ...known,
    alarms: [...alarms],
    ...(version === undefined ? {} : { version }),
    ...(term === undefined ? {} : { term }),
    ...(commitIndex === undefined ? {} : { commitIndex }),
    ...(lastApplied === undefined ? {} : { lastApplied }),
    ...(lag === undefined ? {} : { lag }),
    ...(digest === undefined ? {} : { digest }),
    ...(freeBytes === undefined ? {} : { freeBytes }),
    ...(leader === undefined ? {} : { leader }),
    ...(load === undefined ? {} : { load }),
  }
}
