// Health checks for monitoring and load balancers: whether the node is alive, whether it serves, and its API. Open to everybody.

import type { FastifyReply } from 'fastify'
import { Health } from '../../protocol/cluster.ts'
import { TrivetError } from '../../protocol/errors.ts'
import type { App } from '../app.ts'
import { problemResponse } from '../http/problem.ts'
import { takeOver } from '../http/routed-response.ts'
import type { RouteContext } from '../route-context.ts'
import { NoQuery } from '../schemas/keys.ts'
import { documented } from '../schemas/openapi.ts'

export function addHealthRoutes(app: App, { service, gate, draining }: RouteContext): void {
  const open = gate.route({ need: 'nothing', mode: 'local' })
  app.route({
    ...open,
    method: ['GET', 'HEAD'],
    url: '/livez',
    schema: {
      operationId: 'getLiveness',
      summary: 'Whether the event loop and the disk respond',
      querystring: NoQuery,
      security: [],
      ...documented({ responses: { 200: Health } }),
    },
    handler: async (_request, reply) => {
      return sendHealth(reply, 'unhealthy', (await service.status.health()).livenessFailures)
    },
  })

  app.route({
    ...open,
    method: ['GET', 'HEAD'],
    url: '/readyz',
    schema: {
      operationId: 'getReadiness',
      summary: 'Whether the node is ready for requests',
      querystring: NoQuery,
      security: [],
      ...documented({ responses: { 200: Health } }),
    },
    handler: async (_request, reply) => {
      const { unreadiness: reasons } = await service.status.health()
      return sendHealth(reply, 'not ready', draining() ? [...reasons, 'draining'] : reasons)
    },
  })

  app.route({
    ...open,
    method: ['GET', 'HEAD'],
    url: '/openapi.json',
    schema: { hide: true, querystring: NoQuery },
    handler: (_request, reply) => {
      reply.send(app.swagger())
    },
  })
}

function sendHealth(
  reply: FastifyReply,
  state: 'unhealthy' | 'not ready',
  reasons: readonly string[],
): FastifyReply {
  if (reasons.length === 0) {
    return reply.send({ status: 'ok' })
  }
  const error = new TrivetError('not-ready', `The node is ${state}: ${reasons.join('; ')}`)
  // Not thrown, because a probe that finds the node unready is not a failure to count or log.
  const { list, body } = problemResponse(error, reasons)
  const direct = takeOver(reply)
  direct.send(error.status, [...direct.head(), ...list], body)
  return reply
}
