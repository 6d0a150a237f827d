// Replies, and their encoding in RESP2 and RESP3.

import { RedisError } from './errors.ts'

export type RespVersion = 2 | 3

export type RedisReply =
  | number
  | bigint
  | string
  | Uint8Array
  | null
  | RedisError
  | readonly RedisReply[]
  | ReadonlyMap<string, RedisReply>
  | ReadonlySet<RedisReply>
  /** The reply to `EXEC` when a watched key has changed. */
  | typeof nullArray
  | { readonly status: string }
  /** Human-readable text. RESP3 sends it as a verbatim string, so that `redis-cli` prints it unquoted. */
  | { readonly text: string }
  /** A reply that is already encoded in the client's RESP version. */
  | { readonly encoded: Uint8Array }
  | PushMessages

/** One or more push messages. `SUBSCRIBE`, for example, sends one message for each channel. */
export type PushMessages = { readonly messages: readonly (readonly RedisReply[])[] }

/** A part of an encoded reply. A string has one character for each byte. */
export type ReplyPart = string | Uint8Array

export const okReply: RedisReply = { status: 'OK' }
export const nullArray = { nullArray: true } as const

export function encodeReply(reply: RedisReply, version: RespVersion): Buffer {
  const parts: ReplyPart[] = []
  writeReply(reply, version, parts)
  return joinParts(parts)
}

export function joinParts(parts: readonly ReplyPart[]): Buffer {
  if (parts.every((part) => typeof part === 'string')) return Buffer.from(parts.join(''), 'latin1')
  return Buffer.concat(parts.map((part) => (typeof part === 'string' ? Buffer.from(part, 'latin1') : part)))
}

/** Encodes a reply, and appends its parts to `parts`. Values are not copied. */
export function writeReply(reply: RedisReply, version: RespVersion, parts: ReplyPart[]): void {
  if (reply === null) parts.push(version === 3 ? '_\r\n' : '$-1\r\n')
  else if (typeof reply === 'number' || typeof reply === 'bigint') parts.push(`:${reply}\r\n`)
  else if (typeof reply === 'string') writeBulk(Buffer.from(reply), parts)
  else if (reply instanceof Uint8Array) writeBulk(reply, parts)
  else if (reply instanceof RedisError) parts.push(encodeLine('-', Buffer.from(reply.message)))
  else if ('status' in reply) parts.push(`+${reply.status}\r\n`)
  else if ('nullArray' in reply) parts.push(version === 3 ? '_\r\n' : '*-1\r\n')
  else if ('encoded' in reply) parts.push(reply.encoded)
  else if ('text' in reply) writeVerbatim(Buffer.from(`txt:${reply.text}`), version, parts)
  else if ('messages' in reply) {
    for (const message of reply.messages) {
      parts.push(encodeAggregateHeader('>', message.length, version))
      for (const item of message) writeReply(item, version, parts)
    }
  } else if ('get' in reply) {
    parts.push(encodeAggregateHeader('%', reply.size, version))
    for (const pair of reply) for (const item of pair) writeReply(item, version, parts)
  } else {
    parts.push(
      'size' in reply
        ? encodeAggregateHeader('~', reply.size, version)
        : encodeAggregateHeader('*', reply.length, version),
    )
    for (const item of reply) writeReply(item, version, parts)
  }
}

/** Encodes the header of an array, map, set or push message. In RESP2 all of them are arrays. */
export function encodeAggregateHeader(
  type: '*' | '%' | '~' | '>',
  count: number,
  version: RespVersion,
): string {
  return version === 3 ? `${type}${count}\r\n` : `*${type === '%' ? 2 * count : count}\r\n`
}

/**
 * Encodes a reply of one line. Line breaks become spaces, because the client would read the rest of the text
 * as the next reply.
 */
export function encodeLine(type: string, text: Buffer): string {
  return `${type}${text.toString('latin1').replaceAll(/[\r\n]/g, ' ')}\r\n`
}

/** Encodes a verbatim string. `text` must begin with three letters that name its format, and a colon. */
export function writeVerbatim(text: Uint8Array, version: RespVersion, parts: ReplyPart[]): void {
  if (version === 3) parts.push(`=${text.length}\r\n`, text, '\r\n')
  else writeBulk(text.subarray(4), parts)
}

function writeBulk(bytes: Uint8Array, parts: ReplyPart[]): void {
  parts.push(`$${bytes.length}\r\n`, bytes, '\r\n')
}

/** The beginning of the text of an error reply; undefined for every other reply. */
export function errorText(reply: RedisReply): string | undefined {
  if (typeof reply !== 'object' || reply === null) return undefined
  if (reply instanceof RedisError) return reply.message
  if (!('encoded' in reply) || reply.encoded[0] !== 0x2d) return undefined
  return Buffer.from(reply.encoded.subarray(1, 100)).toString()
}
