// The routes that list, add, promote and remove members, and that transfer the leadership.

import {
  ClusterDescription,
  LeadershipTransferred,
  MemberAdded,
  MemberPromoted,
  MemberRemoved,
} from '../../protocol/cluster.ts'
import type { GateRule } from '../gate.ts'
import { route } from '../route.ts'
import { ConfirmationQuery, MemberParams, NewMember, TransferLeadershipRequest } from '../schemas/keys.ts'

const clusterChangeRule: GateRule = { requiredAccess: 'admin', authorizationMode: 'write' }

export const clusterRoutes = [
  route({
    method: 'GET',
    url: '/v1/cluster',
    rule: { requiredAccess: 'any', authorizationMode: 'local' },
    operationId: 'getCluster',
    summary: 'The cluster as this node sees it, with or without a leader',
    resultSchema: ClusterDescription,
    handler: async ({ service: { status }, permit }) => {
      const [cluster, nearLimits] = await Promise.all([
        status.clusterFor(permit.token),
        status.nearLimits(permit.token),
      ])
      return nearLimits.length === 0 ? cluster : { ...cluster, nearLimits }
    },
  }),

  route({
    method: 'POST',
    url: '/v1/cluster/leader',
    rule: clusterChangeRule,
    operationId: 'transferLeadership',
    summary: 'Transfer leadership',
    body: TransferLeadershipRequest,
    resultSchema: LeadershipTransferred,
    handler: async ({ service, permit, body: { to } }) => {
      await service.admin.transferLeadership(permit, to)
      return { leader: to }
    },
  }),

  route({
    method: 'POST',
    url: '/v1/cluster/members',
    rule: clusterChangeRule,
    operationId: 'addMember',
    summary: 'Add a member or replace one; it votes once it has caught up, unless it is a read replica',
    query: ConfirmationQuery,
    body: NewMember,
    successStatus: 202,
    resultSchema: MemberAdded,
    handler: async ({ service, permit, query, body }) => {
      await service.admin.addMember(permit, body, query)
      return { id: body.id, peer: body.peer }
    },
  }),

  route({
    method: 'POST',
    url: '/v1/cluster/members/:id/promote',
    rule: clusterChangeRule,
    operationId: 'promoteMember',
    summary: 'Let a read replica vote once it has caught up',
    params: MemberParams,
    successStatus: 202,
    resultSchema: MemberPromoted,
    handler: async ({ service, permit, params: { id } }) => {
      await service.admin.promoteMember(permit, id)
      return { id }
    },
  }),

  route({
    method: 'DELETE',
    url: '/v1/cluster/members/:id',
    rule: clusterChangeRule,
    operationId: 'removeMember',
    summary: 'Remove a member, which may be the leader',
    params: MemberParams,
    query: ConfirmationQuery,
    resultSchema: MemberRemoved,
    handler: async ({ service, permit, params: { id }, query }) => {
      await service.admin.removeMember(permit, id, query)
      return { id }
    },
  }),
]
