// Reads the key from the path of a Mattermost request, with or without a prefix, as the router of the Apps
// plugin does.

import { isUtf8 } from 'node:buffer'
import { pathOffsetIn, percentDecode } from '../codec/url.ts'

/** The URL path of an app's key-value store, relative to Mattermost's site URL. */
export const basePath = '/plugins/com.mattermost.apps/api/v1/kv'

/**
 * The longest prefix that Mattermost's code accepts, in bytes. Mattermost pads shorter prefixes with spaces.
 */
const paddedPrefixBytes = 2

/**
 * A key in an app's own store. The URL names a key with an optional prefix. The field `key` joins them to the
 * stored key: `KEY` or `PREFIX/KEY`.
 */
export type KeyPath = {
  readonly type: 'key'
  readonly key: Buffer
  /** The prefix as the client sent it, not normalized; empty if there is none. */
  readonly prefix: Buffer
}

export type MattermostTarget =
  | KeyPath
  /** A path below the base path that names no key: the plugin's router answers 404. */
  | { readonly type: 'nothing' }
  /** A path that is not percent-encoded UTF-8. */
  | { readonly type: 'malformed' }

/** Parses a request target. Returns undefined if its decoded path lies outside the base path. */
export function parseMattermostTarget(target: string): MattermostTarget | undefined {
  const start = pathOffsetIn(target)
  // A shortcut for Trivet's own API, which gets most requests: its paths need not be decoded, because none of
  // them belongs to Mattermost.
  if (target.startsWith('/v1/', start)) return undefined
  const queryIndex = target.indexOf('?', start)
  const encodedPath = queryIndex === -1 ? target.slice(start) : target.slice(start, queryIndex)
  const path = percentDecode(encodedPath)
  if (path === undefined) return isBelowBasePath(encodedPath) ? { type: 'malformed' } : undefined
  if (!isBelowBasePath(path.toString('latin1'))) return undefined
  if (!isUtf8(path)) return { type: 'malformed' }
  return keyPathOf(path.subarray(basePath.length))
}

function isBelowBasePath(path: string): boolean {
  return path === basePath || path.startsWith(`${basePath}/`)
}

/**
 * Parses the key from the path after the base path. Spaces in the path are kept. The segments `.` and `..`
 * name no key, because HTTP clients remove such segments from a URL.
 */
function keyPathOf(pathAfterBase: Buffer): MattermostTarget {
  const [textBeforeSlash, ...segments] = pathAfterBase.toString('utf8').split('/')
  const areSegmentsValid = segments.every((segment) => segment !== '' && segment !== '.' && segment !== '..')
  if (textBeforeSlash !== '' || !areSegmentsValid) return { type: 'nothing' }
  const [firstSegment = '', secondSegment] = segments
  if (segments.length > 2 || firstSegment === '') return { type: 'nothing' }
  const [prefix, keyWithoutPrefix] =
    secondSegment === undefined ? ['', firstSegment] : [firstSegment, secondSegment]
  const key = isBlank(prefix) ? keyWithoutPrefix : `${withoutPadding(prefix)}/${keyWithoutPrefix}`
  return { type: 'key', key: Buffer.from(key), prefix: Buffer.from(prefix) }
}

/**
 * Whether a prefix is empty or has only spaces. Both mean "no prefix", because Mattermost pads short prefixes
 * with spaces.
 */
function isBlank(prefix: string): boolean {
  return /^ *$/.test(prefix)
}

/**
 * Removes trailing spaces from a prefix of up to two bytes. Mattermost pads such a prefix with spaces, and so
 * treats `A` and `A ` as equal. Longer prefixes keep their spaces.
 */
function withoutPadding(prefix: string): string {
  return Buffer.byteLength(prefix) > paddedPrefixBytes ? prefix : prefix.replace(/ +$/, '')
}

/**
 * Returns the message with which Mattermost's code refuses this prefix, or undefined if it accepts the
 * prefix.
 */
export function describePrefixError({ prefix }: KeyPath): string | undefined {
  if (prefix.length <= paddedPrefixBytes) return undefined
  return `prefix ${quoteLikeGo(prefix.toString())} is longer than the limit of ${paddedPrefixBytes} ASCII characters`
}

/**
 * Quotes a string as Go's `%q` does. In a path, only quotes, backslashes and control characters need escapes.
 */
function quoteLikeGo(text: string): string {
  const shortEscapes: Readonly<Record<string, string>> = {
    '\x07': '\\a',
    '\b': '\\b',
    '\f': '\\f',
    '\n': '\\n',
    '\r': '\\r',
    '\t': '\\t',
    '\v': '\\v',
  }
  const escapedText = text
    .replace(/["\\]/g, '\\$&')
    // biome-ignore lint/suspicious/noControlCharactersInRegex: they are what is looked for
    .replace(/[\x00-\x1f\x7f]/g, (character) => {
      const hexCode = character.charCodeAt(0).toString(16).padStart(2, '0')
      return shortEscapes[character] ?? `\\x${hexCode}`
    })
  return `"${escapedText}"`
}
