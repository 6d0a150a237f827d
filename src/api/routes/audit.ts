// Who did what, and who causes the load.

import { jsonCost } from '../../budget/costs.ts'
import { AuditPage } from '../../protocol/audit.ts'
import { ClusterUsage, usageLimits } from '../../protocol/usage.ts'
import { requireRole } from '../../service/permit.ts'
import type { App } from '../app.ts'
import { permitOf } from '../gate.ts'
import { reservationFor } from '../http/request-reservation.ts'
import type { RouteContext } from '../route-context.ts'
import { AuditQuery, UsageQuery } from '../schemas/audit.ts'
import { documented } from '../schemas/openapi.ts'

/** About the size of one token's usage as JSON. */
const usageBytes = 400

export function addAuditRoutes(app: App, { service, gate }: RouteContext): void {
  app.route({
    ...gate.route({ need: 'admin', mode: 'read' }),
    method: 'GET',
    url: '/v1/audit',
    schema: {
      operationId: 'listAuditEntries',
      summary: 'List administrative and bulk actions, the newest first',
      querystring: AuditQuery,
      ...documented({ headers: ['trivet-timeout'], responses: { 200: AuditPage } }),
    },
    handler: async ({ query }, reply) => {
      const permit = await gate.readPermit(reply, query)
      const reservation = reservationFor(service.budget.answers, reply.request.direct, permit)
      const page = await service.audit.read(permit, query, reservation)
      const entries = page.entries.map((entry) => ({ ...entry, time: new Date(entry.time).toISOString() }))
      return reply.send({ ...page, entries })
    },
  })

  app.route({
    // Not `monitor`, because `openToLoopback` opens only what this node knows of itself.
    ...gate.route({ need: 'any', mode: 'read' }),
    method: 'GET',
    url: '/v1/usage',
    schema: {
      operationId: 'getUsage',
      summary: 'Show the load by token, summed over all members',
      querystring: UsageQuery,
      ...documented({ headers: ['trivet-timeout'], responses: { 200: ClusterUsage } }),
    },
    preValidation: async (request) => requireRole(permitOf(request).token, 'monitor'),
    handler: async (request, reply) => {
      const permit = permitOf(request)
      const { limit = usageLimits.defaultTokens } = request.query
      await reservationFor(service.budget.answers, reply.request.direct, permit).resize(
        jsonCost(limit * usageBytes),
        permit,
      )
      const { tokens, other, nodes, missing } = await service.auth.load.gather(permit, limit)
      return reply.send({ tokens: [...tokens], other, nodes: [...nodes], missing: [...missing] })
    },
  })
}
