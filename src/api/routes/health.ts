// The routes that need no token: the liveness and readiness probes for monitoring and load balancers, and the
// OpenAPI document.

import type { FastifyReply } from 'fastify'
import type { NotReadyReport } from '../../node/status-api.ts'
import { Health } from '../../protocol/cluster.ts'
import { TrivetError } from '../../protocol/errors.ts'
import type { GateRule } from '../gate.ts'
import { problemResponse } from '../http/problem.ts'
import { hijackResponse } from '../http/routed-response.ts'
import { route } from '../route.ts'

const noTokenRule: GateRule = { requiredAccess: 'nothing', authorizationMode: 'local' }

export const healthRoutes = [
  route({
    method: ['GET', 'HEAD'],
    url: '/livez',
    rule: noTokenRule,
    operationId: 'getLiveness',
    summary: 'Whether the event loop and the disk respond',
    resultSchema: Health,
    openApi: { security: [] },
    handler: async ({ service, reply }) =>
      reportHealth(reply, 'unhealthy', (await service.status.health()).livenessFailures),
  }),

  route({
    method: ['GET', 'HEAD'],
    url: '/readyz',
    rule: noTokenRule,
    operationId: 'getReadiness',
    summary: 'Whether the node is ready for requests',
    resultSchema: Health,
    openApi: { security: [] },
    handler: async ({ service, reply, responseContext }) => {
      const { notReadyReasons, notReadyReport } = await service.status.health()
      const reasons = responseContext.isDraining ? [...notReadyReasons, 'draining'] : notReadyReasons
      return reportHealth(reply, 'not ready', reasons, notReadyReport)
    },
  }),

  route({
    method: ['GET', 'HEAD'],
    url: '/openapi.json',
    rule: noTokenRule,
    handler: async ({ request }) => request.server.swagger(),
  }),
]

/**
 * Returns `ok` if `reasons` is empty, and otherwise sends a 503 with the reasons. The health routes need no
 * token, so the response reveals only why this node cannot serve, and no problems of other members.
 */
function reportHealth(
  reply: FastifyReply,
  state: 'unhealthy' | 'not ready',
  reasons: readonly string[],
  notReadyReport?: NotReadyReport,
): { readonly status: 'ok' } | undefined {
  if (reasons.length === 0) return { status: 'ok' }
  const error = new TrivetError(
    'not-ready',
    `The node is ${state}: ${notReadyReport?.finding.summary ?? reasons.join('; ')}`,
  )
  // The error is sent directly, because a thrown error would be logged and counted as a failure. A 503 is a
  // normal answer to a health probe.
  const { headerList, body } = problemResponse(error, {
    reasons,
    ...(notReadyReport && { findings: [notReadyReport.finding], member: notReadyReport.member }),
    ...(notReadyReport?.progress && { progress: notReadyReport.progress }),
  })
  const directResponse = hijackResponse(reply)
  directResponse.send(error.status, [...directResponse.commonHeaders(), ...headerList], body)
  return undefined
}
