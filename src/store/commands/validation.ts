// Validates every command before it enters the log (`safety.md`, rule 21).
//
// A committed entry cannot be undone, and every restart applies it again. So a single command that a member
// cannot receive or apply would stop the cluster permanently. The protocols check their own input first, but
// this validation does not rely on them.

import { messageOf, TrivetError } from '../../protocol/errors.ts'
import { maxCommandBytes, maxTtlMs } from '../model/bounds.ts'
import { type Command, type Operation, valueBytesOf } from '../model/commands.ts'
import { decodeCommand, encodeAndDecodeCommand } from './commands.ts'

/**
 * The largest acknowledged sequence number of a session that a command may have. Older versions store that
 * number in 48 bits, and could not apply a larger one.
 */
const maxAckedSequenceNumber = 2 ** 48 - 1

/**
 * Encodes a command for the log, or returns the error that `decodeValidated` would return. `commonVersion` is
 * the highest version that every member understands.
 */
export function encodeValidated(command: Command, commonVersion: number): Uint8Array | TrivetError {
  // The size is checked before encoding. Many operations of a transaction may refer to the same large value,
  // and encoding would copy that value for each of them.
  const size = valueBytesOf(command)
  if (size > maxCommandBytes) return tooLargeError(size)
  try {
    const { decoded, bytes } = encodeAndDecodeCommand(command, commonVersion)
    return bytes.length > maxCommandBytes ? tooLargeError(bytes.length) : (limitErrorOf(decoded) ?? bytes)
  } catch (cause) {
    return malformedError(cause)
  }
}

/**
 * Returns the command as every member will decode it. Returns `request-too-large` if it does not fit into a
 * message between nodes, and `invalid-request` if a member of this or an earlier version could not apply it.
 */
export function decodeValidated(bytes: Uint8Array): Command | TrivetError {
  if (bytes.length > maxCommandBytes) return tooLargeError(bytes.length)
  let command: Command
  try {
    command = decodeCommand(bytes)
  } catch (cause) {
    return malformedError(cause)
  }
  return limitErrorOf(command) ?? command
}

/** Checks the limits that the decoder does not check. Returns undefined if the command is within them. */
function limitErrorOf(command: Command): TrivetError | undefined {
  if (
    'requestId' in command &&
    command.requestId?.type === 'session' &&
    command.requestId.acked > maxAckedSequenceNumber
  ) {
    return new TrivetError(
      'invalid-request',
      `acked must be at most ${maxAckedSequenceNumber}: open a new session`,
      {
        field: 'trivet-session',
        limit: maxAckedSequenceNumber,
        actual: command.requestId.acked,
      },
    )
  }
  if (hasInvalidExpiry(command)) {
    return new TrivetError('invalid-request', 'ttl must be at most 3650d, and expires after 1970', {
      field: 'ttl',
      limit: maxTtlMs,
    })
  }
  return undefined
}

function hasInvalidExpiry(part: Command | Operation): boolean {
  if (part.type === 'transaction') return part.then.some(hasInvalidExpiry) || part.else.some(hasInvalidExpiry)
  if (!('ttl' in part)) return false
  const { ttl } = part
  // A fixed expiry time of 0 is invalid, because a record stores "never expires" as 0.
  return typeof ttl === 'number'
    ? ttl > maxTtlMs
    : typeof ttl === 'object' && 'until' in ttl && ttl.until === 0
}

function tooLargeError(actual: number): TrivetError {
  return new TrivetError(
    'request-too-large',
    `A write must have at most ${maxCommandBytes} bytes, and this one has ${actual}: split it into smaller ones`,
    { limit: maxCommandBytes, actual },
  )
}

function malformedError(cause: unknown): TrivetError {
  const reason = messageOf(cause)
  return new TrivetError('invalid-request', `The write has a field that is out of range (${reason})`, {
    cause,
  })
}
