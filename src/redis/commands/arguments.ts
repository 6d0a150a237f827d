// Parses command arguments by the rules of Redis, with the same error messages as Redis.

import { toLatin1 } from '../../service/scripts/key-view.ts'
import type { Args } from '../resp/command-reader.ts'
import { RedisError, syntaxError } from '../resp/errors.ts'

export const notIntegerMessage = 'ERR value is not an integer or out of range'

/** Throws a syntax error. Use it as the default value of an argument that must be present. */
export function missingArgument(): never {
  throw syntaxError()
}

/** Returns a command name or an option in upper case, or an empty string if the argument is missing. */
export function keywordOf(arg: Buffer | undefined): string {
  return arg?.toString('latin1', 0, 128).toUpperCase() ?? ''
}

/** Returns the first 128 bytes of an argument as text, for example to quote it in an error message. */
export function truncatedTextOf(arg: Buffer | undefined): string {
  return arg?.toString('utf8', 0, 128) ?? ''
}

export function isInt64(number: bigint): boolean {
  return BigInt.asIntN(64, number) === number
}

/** Parses a signed 64-bit integer. Like Redis, it rejects spaces, a plus sign and leading zeros. */
export function parseInteger(arg: Uint8Array | undefined, message = notIntegerMessage): bigint {
  const text = arg === undefined || arg.length > 20 ? '' : toLatin1(arg)
  if (!/^(0|-?[1-9]\d*)$/.test(text) || !isInt64(BigInt(text))) throw new RedisError(message)
  return BigInt(text)
}

export function parseDatabaseNumber(arg: Buffer | undefined): number {
  const parsedNumber = parseInteger(arg)
  if (parsedNumber < 0n || parsedNumber >= 2n ** 31n) throw new RedisError('ERR DB index is out of range')
  return Number(parsedNumber)
}

/**
 * Converts the inclusive indexes `start` and `end` to a range within `size`, in which `to` is exclusive. A
 * negative index counts from the end.
 */
export function toOffsetRange(
  start: bigint,
  end: bigint,
  size: number,
): { readonly from: number; readonly to: number } {
  const toOffset = (index: bigint) => Math.max(0, Number(index) + (index < 0n ? size : 0))
  return { from: toOffset(start), to: Math.min(size, toOffset(end) + 1) }
}

/** Splits the arguments of `EVAL`, `EVALSHA` or their read-only forms into `KEYS` and `ARGV`. */
export function splitEvalArgs(args: Args): { readonly keys: Args; readonly argv: Args } {
  const keyCount = Number(parseInteger(args[2]))
  if (keyCount > args.length - 3)
    throw new RedisError("ERR Number of keys can't be greater than number of args")
  if (keyCount < 0) throw new RedisError("ERR Number of keys can't be negative")
  return { keys: args.slice(3, 3 + keyCount), argv: args.slice(3 + keyCount) }
}
