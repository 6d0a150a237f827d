// Encodes the request with which a node asks the leader to evaluate a script, and the leader's response. The
// messages between nodes and the Raft log carry both as opaque bytes.

import { type ErrorCode, isErrorCode, TrivetError } from '../../protocol/errors.ts'
import { fromLatin1, toLatin1 } from './key-view.ts'

export type ScriptRequest = {
  readonly code: Uint8Array
  /** The script needs the values of its first `valueCount` keys, and only the metadata of the other keys. */
  readonly valueCount: number
  readonly watchedRevisions: readonly (readonly [name: string, revision: number])[]
  readonly isReadOnly: boolean
  /** The most bytes of values that the script may read, and the most bytes of its reply. */
  readonly maxBytes: number
  /** The node that received the script has reserved memory for a reply of this many bytes. */
  readonly reservedReplyBytes: number
}

/** The result of evaluating a script. Only a script whose response has the type `reply` writes anything. */
export type ScriptResponse =
  | { readonly type: 'reply'; readonly reply: Uint8Array }
  | { readonly type: 'watch-failed' }
  /**
   * The reply is larger than the memory reserved for it. The node that received the script must reserve
   * `bytes` for the reply, and send the script again.
   */
  | { readonly type: 'reserve'; readonly bytes: number }
  | {
      readonly type: 'error'
      readonly code: ErrorCode
      readonly message: string
      readonly limit?: number | undefined
    }

const requestFormat = 1
const responseTags = { reply: 1, json: 2 } as const

/**
 * Encodes a script for the leader. The layout is: format u8 | header length u32 | header in JSON | code. The
 * result is sent inside an `evaluate` command, which lists only the keys that the leader locks.
 * `unlockedKeys` are the script's other declared keys.
 */
export function encodeRequest(
  language: string,
  request: ScriptRequest,
  unlockedKeys: readonly Uint8Array[],
): Uint8Array {
  const { code, valueCount, watchedRevisions, isReadOnly, maxBytes, reservedReplyBytes } = request
  const header = JSON.stringify([
    language,
    valueCount,
    watchedRevisions,
    isReadOnly,
    maxBytes,
    reservedReplyBytes,
    unlockedKeys.map(toLatin1),
  ])
  const headerBytes = Buffer.byteLength(header)
  const bytes = Buffer.allocUnsafe(5 + headerBytes + code.length)
  bytes.write(header, bytes.writeUInt32BE(headerBytes, bytes.writeUInt8(requestFormat)))
  bytes.set(code, 5 + headerBytes)
  return bytes
}

/**
 * Decodes the result of `encodeRequest`. Returns undefined if this node cannot evaluate the script, because
 * the request has an unknown format or is for another interpreter (`language`).
 */
export function decodeRequest(
  language: string,
  encoded: Uint8Array,
): (ScriptRequest & { readonly unlockedKeys: readonly Uint8Array[] }) | undefined {
  if (encoded[0] !== requestFormat) return undefined
  const bytes = Buffer.from(encoded.buffer, encoded.byteOffset, encoded.length)
  const headerEnd = 5 + bytes.readUInt32BE(1)
  const [
    requestLanguage,
    valueCount,
    watchedRevisions,
    isReadOnly,
    maxBytes,
    reservedReplyBytes,
    unlockedKeyStrings,
  ] = JSON.parse(bytes.toString('utf8', 5, headerEnd))
  if (requestLanguage !== language) return undefined
  return {
    code: bytes.subarray(headerEnd),
    valueCount,
    watchedRevisions,
    isReadOnly,
    maxBytes,
    reservedReplyBytes,
    unlockedKeys: unlockedKeyStrings.map(fromLatin1),
  }
}

/**
 * Encodes the response of a script. The layout is: tag u8 | body. The body is the script's reply, or any
 * other response as JSON.
 */
export function encodeResponse(response: ScriptResponse): Uint8Array {
  const body = response.type === 'reply' ? response.reply : Buffer.from(JSON.stringify(response))
  const bytes = Buffer.allocUnsafe(1 + body.length)
  bytes.set(body, bytes.writeUInt8(response.type === 'reply' ? responseTags.reply : responseTags.json))
  return bytes
}

export function decodeResponse(bytes: Uint8Array): ScriptResponse {
  const body = bytes.subarray(1)
  if (bytes[0] === responseTags.reply) return { type: 'reply', reply: body }
  const response: ScriptResponse = JSON.parse(Buffer.from(body).toString())
  // An unknown error code becomes `internal`, because a node of a later version may send more codes.
  return response.type === 'error' && !isErrorCode(response.code)
    ? { ...response, code: 'internal' }
    : response
}

export function errorResponse(error: unknown): ScriptResponse {
  if (error instanceof TrivetError)
    return { type: 'error', code: error.code, message: error.message, limit: error.limit }
  return { type: 'error', code: 'internal', message: `The request could not be evaluated: ${error}` }
}
