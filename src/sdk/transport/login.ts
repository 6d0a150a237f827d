// The request that exchanges a JWT for a secret.

import { TrivetError } from '../../protocol/errors.ts'
import type { ApiRequest } from './call.ts'

/**
 * Logs in with a JWT. `rule` is the name of a rule under `logins` in `cluster.yml`. All JWTs of one client
 * must have the same subject.
 */
export type Login = {
  readonly rule: string
  /** Called for each login, so that it can return a newer JWT. */
  readonly jwt: () => string | Promise<string>
}

/**
 * If a login has no response after this time, it is also sent on another connection. The delay is short,
 * because every call of the client may be waiting for the login.
 */
const loginHedgeDelayMs = 1000

/**
 * Builds a login request. The request is always safe to retry, because a lost response only leaves a secret
 * that nobody knows. Throws `invalid-request` for an invalid rule name.
 */
export function loginRequest(rule: string): ApiRequest {
  return { method: 'POST', path: loginPath(rule), effect: 'none', hedgeMs: loginHedgeDelayMs }
}

export function loginPath(rule: string): string {
  if (typeof rule !== 'string' || !/^[a-z0-9_-]+$/.test(rule)) {
    const message = `The rule of a login must be a name under logins in cluster.yml; it is ${JSON.stringify(rule)}`
    throw new TrivetError('invalid-request', message, { field: 'login.rule' })
  }
  return `/v1/login/${rule}`
}
