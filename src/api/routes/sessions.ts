// The route that opens a session. In a session, a client numbers its writes, so that each write takes effect
// once, however often it is sent.

import { Session } from '../../protocol/keys.ts'
import { maxDataRouteBodyBytes, route } from '../route.ts'

export const sessionRoute = route({
  method: 'POST',
  url: '/v1/sessions',
  rule: { requiredAccess: 'data', authorizationMode: 'write' },
  operationId: 'openSession',
  summary: 'Open a session for exactly-once writes',
  maxBodyBytes: maxDataRouteBodyBytes,
  successStatus: 201,
  resultSchema: Session,
  handler: async ({ service, permit, response }) => {
    const { session, reply } = await service.writes.openSession(permit)
    if (reply !== undefined) response.recordWriteAndGetOutcome(reply)
    return { session }
  },
})
