// Logins: a JWT of an outside issuer is exchanged for a secret.

import * as Type from '../../protocol/json-schema.ts'
import { LoggedIn, loginLimits } from '../../protocol/login.ts'
import type { App } from '../app.ts'
import { bearerOf } from '../gate.ts'
import type { RouteContext } from '../route-context.ts'
import { NoQuery } from '../schemas/keys.ts'
import { documented } from '../schemas/openapi.ts'

const LoginParams = Type.Object({
  rule: Type.String({ maxLength: loginLimits.ruleLength, description: 'The name of a rule under `logins`' }),
})

export function addLoginRoute(app: App, { service, gate, logger }: RouteContext): void {
  app.route({
    ...gate.route({ need: 'nothing', mode: 'write' }),
    method: 'POST',
    url: '/v1/login/:rule',
    schema: {
      operationId: 'login',
      summary: 'Exchange a JWT, sent as the bearer token, for a secret',
      params: LoginParams,
      querystring: NoQuery,
      ...documented({ headers: ['trivet-timeout'], responses: { 200: LoggedIn } }),
    },
    handler: async (request, reply) => {
      const jwt = bearerOf(request.headers)
      const { secret, expires, isNew, name, subject } = await service.logins.login(
        request.params.rule,
        jwt,
        gate.waitOf(request),
      )
      gate.admit(request, secret)
      if (isNew) logger.info({ token: name, subject }, 'a subject has logged in')
      const time = new Date(service.status.time).toISOString()
      return reply.send({ secret, expires: new Date(expires).toISOString(), time })
    },
  })
}
