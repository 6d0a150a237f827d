// Builds the paths and queries of requests. Detects names and keys that `fetch` or a proxy would change.

import { TrivetError } from '../../protocol/errors.ts'
import { checkStoreName } from '../model/operations.ts'

/** The path of a store's routes. Throws `invalid-request` for a name that no store can have. */
export function storePath(store: string): string {
  return `/v1/stores/${checkStoreName(store)}`
}

/**
 * The longest percent-encoded key that the client puts into a URL. Many proxies accept URLs of at most 8 KB.
 */
const maxEncodedKeyLength = 6000

/**
 * Matches an empty segment, `.` and `..`, which proxies and clients remove from paths, even if the slashes
 * are escaped.
 */
const unsafeSegmentPattern = /(?:^|\/)\.{0,2}(?:\/|$)/

/**
 * The path of a key. Undefined when no URL can safely carry the key: a proxy could turn it into another key,
 * or it is too long.
 */
export function keyPath(store: string, key: string): string | undefined {
  if (unsafeSegmentPattern.test(key)) return undefined
  const encodedKey = /^[\w/.-]+$/.test(key)
    ? key
    : encodeUrlComponent(key, 'invalid-key', 'key').replaceAll('%2F', '/')
  return encodedKey.length > maxEncodedKeyLength ? undefined : `${storePath(store)}/keys/${encodedKey}`
}

/**
 * Whether a proxy may refuse a URL with this key, because the key has a control character or one of
 * `\ % ; ? #`. nginx refuses NUL, and Traefik can refuse the other characters.
 */
export function mayProxyRefuseKey(key: string): boolean {
  return /[\p{Cc}\\%;?#]/u.test(key)
}

/** The query `?a=b&c=d` of all parameters that are defined; empty when there are none. */
export function queryString(
  parameters: Readonly<Record<string, string | readonly string[] | undefined>>,
): string {
  let query = ''
  for (const name in parameters) {
    const value = parameters[name]
    if (value === undefined) continue
    for (const item of Array.isArray(value) ? value : [value])
      query += `${query === '' ? '?' : '&'}${name}=${encodeUrlComponent(item, 'invalid-request', name)}`
  }
  return query
}

function encodeUrlComponent(text: string, code: 'invalid-key' | 'invalid-request', field: string): string {
  try {
    return encodeURIComponent(text)
  } catch (cause) {
    throw new TrivetError(code, `The ${field} must be valid Unicode, without a lone surrogate`, {
      field,
      cause,
    })
  }
}
