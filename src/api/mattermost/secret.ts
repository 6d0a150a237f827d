// Finds the token of a Mattermost request in the four places where clients put it.

import type { IncomingHttpHeaders, IncomingMessage } from 'node:http'
import { pathOffsetIn } from '../codec/url.ts'

const cookieName = 'MMAUTHTOKEN'

/**
 * Returns the secret that a request carries, or undefined. It looks in this order: the `Authorization` header
 * with the scheme `Bearer` or `token` in any letter case, the cookie, and the query. Headers that name a user
 * without a secret, such as `Mattermost-User-Id`, are ignored.
 */
export function secretOf({ headers, url = '' }: IncomingMessage): string | undefined {
  const authorization = /^(?:bearer|token) +(\S+) *$/i.exec(headers.authorization ?? '')?.[1]
  return authorization ?? secretInCookie(headers) ?? secretInQuery(url)
}

/**
 * Returns the secret in the cookie. The cookie of a cross-site request is ignored, to prevent request
 * forgery. Mattermost accepts such a request only with an additional CSRF token, which apps do not have.
 */
function secretInCookie(headers: IncomingHttpHeaders): string | undefined {
  if (headers['sec-fetch-site'] === 'cross-site') return undefined
  for (const cookie of (headers.cookie ?? '').split(';')) {
    const equalsIndex = cookie.indexOf('=')
    if (equalsIndex === -1 || cookie.slice(0, equalsIndex).trim() !== cookieName) continue
    const value = cookie
      .slice(equalsIndex + 1)
      .trim()
      .replace(/^"(.*)"$/, '$1')
    return value === '' ? undefined : value
  }
  return undefined
}

function secretInQuery(requestTarget: string): string | undefined {
  const queryIndex = requestTarget.indexOf('?', pathOffsetIn(requestTarget))
  if (queryIndex === -1) return undefined
  const value = new URLSearchParams(requestTarget.slice(queryIndex)).get('access_token')
  return value === null || value === '' ? undefined : value
}
