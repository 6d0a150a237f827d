// Parses request URLs by Trivet's own rules, which differ from Fastify's in two ways. The key is cut out of
// the path before Fastify's router can decode it. Most query parameters may occur only once.

import { TrivetError } from '../../protocol/errors.ts'
import { operations } from '../../service/operations.ts'
import type { KeyCommand } from '../../store/model/commands.ts'

const slashByte = 0x2f
const dotByte = 0x2e
const percentByte = 0x25

/**
 * Returns the offset at which the key begins in a request target `/v1/stores/{store}/keys/{key}`, or -1 for
 * any other target. The target need not begin with its path, because proxies may send an absolute URL (RFC
 * 9112, 3.2.2).
 */
function keyOffsetIn(requestTarget: string): number {
  const pathIndex = pathOffsetIn(requestTarget)
  if (!requestTarget.startsWith('/v1/stores/', pathIndex)) return -1
  const queryIndex = requestTarget.indexOf('?', pathIndex)
  const storeStart = pathIndex + '/v1/stores/'.length
  const storeEnd = requestTarget.indexOf('/', storeStart)
  if (
    storeEnd <= storeStart ||
    (queryIndex !== -1 && queryIndex < storeEnd) ||
    !requestTarget.startsWith('/keys/', storeEnd)
  )
    return -1
  return storeEnd + '/keys/'.length
}

/** Returns the offset at which the path begins in a request target, which may be an absolute URL. */
export function pathOffsetIn(requestTarget: string): number {
  if (requestTarget.charCodeAt(0) === slashByte) return 0
  return /^https?:\/\/[^/?#]*/i.exec(requestTarget)?.[0].length ?? 0
}

/**
 * The parts of a request target that names a key: the store's name, which may still be percent-encoded, and
 * the query without `?`.
 */
export type KeyUrl = { readonly store: string; readonly query: string }

/** Splits a request target into store and query. Returns undefined if the target names no key. */
export function parseKeyUrl(requestTarget: string): KeyUrl | undefined {
  const start = keyOffsetIn(requestTarget)
  if (start === -1) return undefined
  const storeStart = pathOffsetIn(requestTarget) + '/v1/stores/'.length
  const queryIndex = requestTarget.indexOf('?', start)
  return {
    store: requestTarget.slice(storeStart, start - '/keys/'.length),
    query: queryIndex === -1 ? '' : requestTarget.slice(queryIndex + 1),
  }
}

/**
 * A placeholder that replaces the key in the URL, so that Fastify's router does not decode or split the key.
 */
const keyPlaceholder = '-'

/** An action on a key, such as `increment`, which is the last segment of a POST's path. */
export type KeyPathAction = Exclude<KeyCommand['type'], 'set' | 'delete'>

const operationsWithoutPathAction = ['get', 'head', 'exists', 'set', 'delete', 'deletePrefix']
const pathActions = Object.keys(operations).filter((type) => !operationsWithoutPathAction.includes(type))

/**
 * Returns the URL to give to Fastify's router, with a placeholder instead of the key. The router would refuse
 * some valid keys, such as a key of 4,096 bytes, or a key with `%2F`. `encodedKeyOf` later finds the key in
 * the original URL.
 */
export function urlForRouter(method: string, requestTarget: string): string {
  const start = keyOffsetIn(requestTarget)
  if (start === -1) return requestTarget.slice(pathOffsetIn(requestTarget))
  const queryIndex = requestTarget.indexOf('?', start)
  const end = queryIndex === -1 ? requestTarget.length : queryIndex
  const action = pathActionOf(method, requestTarget, { start, end })
  const path = requestTarget.slice(pathOffsetIn(requestTarget), start) + keyPlaceholder
  return `${path}${action === undefined ? '' : `/${action}`}${requestTarget.slice(end)}`
}

/**
 * Converts the router's pattern of a route to the form that metrics and traces show, such as
 * `/v1/stores/{store}/keys/{key}`.
 */
export function routeTemplateOf(pattern: string): string {
  return pattern.replace(/:(\w+)/g, '{$1}').replace(/\/-(?=\/|$)/, '/{key}')
}

/**
 * Returns the key of a request target as it was sent, still percent-encoded, or undefined if the target names
 * no key.
 */
export function encodedKeyOf(method: string, requestTarget: string): string | undefined {
  const start = keyOffsetIn(requestTarget)
  if (start === -1) return undefined
  const queryIndex = requestTarget.indexOf('?', start)
  const end = queryIndex === -1 ? requestTarget.length : queryIndex
  const action = pathActionOf(method, requestTarget, { start, end })
  if (action === undefined) return requestTarget.slice(start, end)
  const key = requestTarget.slice(start, end - action.length)
  // Removes the slash or `%2F` between the key and the action, such as `increment`. There is no slash to
  // remove if the action directly follows `/keys/`.
  return key.replace(/(?:\/|%2f)$/i, '')
}

/**
 * Returns the action at the end of a POST's path, such as `increment`, or undefined. The action follows a
 * slash, `%2F`, or directly `/keys/`.
 */
function pathActionOf(
  method: string,
  requestTarget: string,
  keyRange: { readonly start: number; readonly end: number },
): string | undefined {
  if (method !== 'POST') return undefined
  return pathActions.find((action) => {
    const actionOffset = keyRange.end - action.length
    if (actionOffset < keyRange.start || !requestTarget.startsWith(action, actionOffset)) return false
    return (
      actionOffset === keyRange.start ||
      requestTarget[actionOffset - 1] === '/' ||
      /%2f$/i.test(requestTarget.slice(actionOffset - 3, actionOffset))
    )
  })
}

/**
 * Decodes the key of a path. Throws `invalid-key` if the key is malformed or empty. Also throws if the key
 * has a segment `.` or `..`, because clients and proxies rewrite such paths.
 */
export function decodeKey(encodedText: string): Uint8Array {
  const key = percentDecode(encodedText)
  if (key === undefined) {
    throw invalidKeyError('The key in the path must be percent-encoded, two hexadecimal digits after each %')
  }
  if (key.length === 0)
    throw invalidKeyError(
      'The key in a path must not be empty: leave out the final slash to list the keys, or use POST /v1/batch for the empty key',
    )
  if (key.includes(dotByte) && hasDotSegment(key)) {
    throw invalidKeyError(
      'The key in a path must have no segment . or .., because clients and proxies rewrite those: use POST /v1/batch',
    )
  }
  return key
}

function invalidKeyError(message: string): TrivetError {
  return new TrivetError('invalid-key', message, { field: 'key' })
}

/**
 * Decodes percent-encoded text to bytes. Returns undefined for a stray `%`, and for characters that a URL may
 * not contain. A `+` is not decoded as a space.
 */
export function percentDecode(encodedText: string): Buffer | undefined {
  // biome-ignore lint/suspicious/noControlCharactersInRegex: they are what is looked for
  if (/[\x00-\x20\x7f-\uffff#]/.test(encodedText)) return undefined
  const bytes = Buffer.from(encodedText, 'latin1')
  let readOffset = bytes.indexOf(percentByte)
  if (readOffset === -1) return bytes
  let writeOffset = readOffset
  while (readOffset < bytes.length) {
    const byte = bytes[readOffset] ?? 0
    if (byte !== percentByte) {
      bytes[writeOffset++] = byte
      readOffset += 1
      continue
    }
    const highDigit = hexDigitValue(bytes[readOffset + 1])
    const lowDigit = hexDigitValue(bytes[readOffset + 2])
    if (highDigit === -1 || lowDigit === -1) return undefined
    bytes[writeOffset++] = highDigit * 16 + lowDigit
    readOffset += 3
  }
  return bytes.subarray(0, writeOffset)
}

function hexDigitValue(byte: number | undefined): number {
  if (byte === undefined) return -1
  if (byte >= 0x30 && byte <= 0x39) return byte - 0x30
  const letter = byte | 0x20
  return letter >= 0x61 && letter <= 0x66 ? letter - 0x57 : -1
}

function hasDotSegment(key: Buffer): boolean {
  return key
    .toString('latin1')
    .split('/')
    .some((segment) => segment === '.' || segment === '..')
}

/**
 * The property under which a parsed query keeps its first error. `parseQuery` runs inside Fastify's router,
 * where it must not throw. So it stores the error, and the gate throws the error later.
 */
const firstErrorSymbol: unique symbol = Symbol('error')

/**
 * The property under which a parsed query keeps the second and later values of each repeated parameter. Most
 * routes refuse repeated parameters.
 */
const repeatedValuesSymbol: unique symbol = Symbol('again')

export type ParsedQuery = Record<string, string> & {
  [firstErrorSymbol]?: TrivetError
  [repeatedValuesSymbol]?: Map<string, string[]>
}

const emptyQuery: ParsedQuery = Object.freeze(Object.create(null))

/**
 * The parameters that count as absent if they are empty, which is how some HTTP libraries send a null. Others
 * do not: an empty `asOf` or `ttl` may be a lost value, and a bare `dryRun` may mean true.
 */
const absentIfEmpty: ReadonlySet<unknown> = new Set(['cursor', 'limit', 'before', 'order', 'consistency'])

/**
 * Parses a form-encoded query string, in which `+` is a space. It never throws: `firstQueryError` returns the
 * first error.
 */
export function parseQuery(text: string): ParsedQuery {
  if (text === '') return emptyQuery
  const query: ParsedQuery = Object.create(null)
  for (const nameValuePair of text.split('&')) {
    if (nameValuePair === '') continue
    const equalsIndex = nameValuePair.indexOf('=')
    const name = decodeQueryPart(equalsIndex === -1 ? nameValuePair : nameValuePair.slice(0, equalsIndex))
    const value = decodeQueryPart(equalsIndex === -1 ? '' : nameValuePair.slice(equalsIndex + 1))
    if (value === '' && absentIfEmpty.has(name)) continue
    if (name === undefined || value === undefined) {
      const field = name ?? nameValuePair.slice(0, 100)
      query[firstErrorSymbol] ??= invalidParameter(field, 'must be percent-encoded UTF-8')
    } else if (name in query) {
      query[repeatedValuesSymbol] ??= new Map()
      const values = query[repeatedValuesSymbol].get(name)
      // The value is pushed onto the existing array. Copying the array would take quadratic time, and a query
      // can contain tens of thousands of values.
      if (values === undefined) query[repeatedValuesSymbol].set(name, [value])
      else values.push(value)
    } else {
      query[name] = value
    }
  }
  return query
}

/** Returns the first error in a parsed query, as an `invalid-request` that names the parameter. */
export function firstQueryError(
  query: unknown,
  repeatableParameters: readonly string[] = [],
): TrivetError | undefined {
  if (!isQuery(query)) return undefined
  if (query[firstErrorSymbol] !== undefined) return query[firstErrorSymbol]
  const repeatedName = [...(query[repeatedValuesSymbol]?.keys() ?? [])].find(
    (name) => !repeatableParameters.includes(name),
  )
  return repeatedName === undefined ? undefined : invalidParameter(repeatedName, 'must be given only once')
}

/** Returns all values of a query parameter, in order. */
export function queryValues(query: unknown, name: string): readonly string[] {
  const firstValue = isQuery(query) ? query[name] : undefined
  return firstValue === undefined || !isQuery(query)
    ? []
    : [firstValue, ...(query[repeatedValuesSymbol]?.get(name) ?? [])]
}

function isQuery(query: unknown): query is ParsedQuery {
  return typeof query === 'object' && query !== null
}

function decodeQueryPart(text: string): string | undefined {
  try {
    return decodeURIComponent(text.includes('+') ? text.replaceAll('+', ' ') : text)
  } catch {
    // The only possible error is a malformed escape sequence, which the caller reports with the parameter's
    // name.
    return undefined
  }
}

/** Returns an `invalid-request` error about one query parameter. */
function invalidParameter(field: string, problemText: string): TrivetError {
  return new TrivetError('invalid-request', `The query parameter ${field} ${problemText}`, { field })
}
