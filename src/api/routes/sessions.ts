// Opens sessions. In a session a client numbers its writes, so that each takes effect once, however often it is sent.

import { Session } from '../../protocol/keys.ts'
import type { App } from '../app.ts'
import { permitOf } from '../gate.ts'
import { unwrap } from '../http/routed-response.ts'
import type { RouteContext } from '../route-context.ts'
import { NoQuery } from '../schemas/keys.ts'
import { documented } from '../schemas/openapi.ts'

export function addSessionRoute(app: App, { service, gate }: RouteContext): void {
  app.route({
    ...gate.route({ need: 'data', mode: 'write' }),
    method: 'POST',
    url: '/v1/sessions',
    schema: {
      operationId: 'openSession',
      summary: 'Open a session for exactly-once writes',
      querystring: NoQuery,
      ...documented({ headers: ['trivet-timeout'], responses: { 201: Session } }),
    },
    handler: async (request, reply) => {
      const { session, reply: write } = await service.writes.openSession(permitOf(request))
      unwrap(reply, write)
      return reply.code(201).send({ session })
    },
  })
}
