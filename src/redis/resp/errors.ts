// Error replies, and the Redis codes for the errors of the service.

import { TrivetError } from '../../protocol/errors.ts'

/**
 * A Redis error reply. The message is an error code in upper case, followed by a sentence.
 *
 * A command on keys that Redis would accept must not be refused with `ERR`. phpredis returns `false` for that
 * code instead of throwing, and frameworks such as Laravel go on as if the command had succeeded. `UNSUPPORTED`
 * is the code for a feature that Trivet lacks, and for its limits.
 */
export class RedisError extends Error {
  override readonly name = 'RedisError'
}

const redisCodeByErrorCode: Readonly<Partial<Record<TrivetError['code'], string>>> = {
  unauthenticated: 'NOAUTH',
  'access-denied': 'NOPERM',
  'no-such-store': 'NOPERM',
  'invalid-request': 'UNSUPPORTED',
  'invalid-key': 'UNSUPPORTED',
  'value-too-large': 'UNSUPPORTED',
  'request-too-large': 'UNSUPPORTED',
  'range-too-large': 'UNSUPPORTED',
  'result-too-large': 'UNSUPPORTED',
  'no-leader': 'CLUSTERDOWN',
  'not-ready': 'LOADING',
  'shutting-down': 'LOADING',
  overloaded: 'OOM',
  'storage-full': 'OOM',
  'quota-exceeded': 'OOM',
  'deadline-exceeded': 'TRYAGAIN',
}

/**
 * The start of the error message for a write with an unknown outcome. Applications recognize this case by the
 * text. The error has the plain code `ERR`, because some clients automatically resend a command on certain
 * other codes, and the write could then take effect twice.
 */
const unknownOutcomePrefix = 'The outcome of the write is not known'

/**
 * Converts a `TrivetError` to a Redis error reply, and returns a `RedisError` unchanged. It rethrows any
 * other error, such as a bug or the abort after a client has disconnected.
 */
export function errorReply(error: unknown): RedisError {
  if (error instanceof RedisError) return error
  if (!(error instanceof TrivetError)) throw error
  const { code, detail } = error
  const messagePrefix =
    code === 'outcome-unknown' && !detail.startsWith(unknownOutcomePrefix) ? `${unknownOutcomePrefix}: ` : ''
  return new RedisError(`${redisCodeByErrorCode[code] ?? 'ERR'} ${messagePrefix}${detail}`, { cause: error })
}

const codesAffectingWholeGroup: readonly TrivetError['code'][] = [
  'outcome-unknown',
  'no-leader',
  'shutting-down',
  'deadline-exceeded',
  'overloaded',
  'internal',
]

/**
 * Whether an error is the final result for every command of a group that ran together. If so, the caller must
 * not retry the commands one by one. Either each command would get the same error again, or the commands may
 * already have taken effect.
 */
export function affectsWholeGroup({ code }: TrivetError): boolean {
  return codesAffectingWholeGroup.includes(code)
}

/** The result of `run`, or its error as a reply. */
export function resultOrErrorReply<Result>(run: () => Result): Result | RedisError {
  try {
    return run()
  } catch (error) {
    return errorReply(error)
  }
}

export function syntaxError(): RedisError {
  return new RedisError('ERR syntax error')
}

export function arityError(command: string): RedisError {
  return new RedisError(`ERR wrong number of arguments for '${command.toLowerCase()}' command`)
}
