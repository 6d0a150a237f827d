// Validates the option `maxStale`, and applies the default of the store or client to a read.

import { TrivetError } from '../../protocol/errors.ts'
import { millisecondsOf } from '../support/duration.ts'
import type { ReadOptions, StalenessOptions } from './types.ts'

/** The longest duration that the text form of a duration can express, in milliseconds. */
const maxDurationMs = 999_999_999_999

/**
 * Returns `maxStale` in whole milliseconds, where 0 means linearizable. Throws `invalid-request` if it is
 * invalid.
 */
export function maxStaleOf({ maxStale }: StalenessOptions, defaultMs = 0): number {
  if (maxStale === undefined) return defaultMs
  const maxStaleMs = millisecondsOf(maxStale, 'maxStale')
  if (Number.isFinite(maxStaleMs) && maxStaleMs >= 0) return Math.min(Math.floor(maxStaleMs), maxDurationMs)
  throw invalidMaxStaleError(
    `maxStale must be a duration such as 100ms or 5s, or milliseconds; it is ${String(maxStale)}`,
  )
}

/**
 * Returns the options of a read, with the default `maxStale` filled in. The default does not apply to a read
 * with the option `consistency`, because the two options exclude each other.
 */
export function withMaxStale<Options extends ReadOptions>(options: Options, defaultMs: number): Options {
  if (options.maxStale === undefined && (defaultMs === 0 || options.consistency !== undefined)) return options
  if (options.consistency !== undefined)
    throw invalidMaxStaleError('maxStale and consistency must not be used together')
  return { ...options, maxStale: maxStaleOf(options, defaultMs) }
}

function invalidMaxStaleError(message: string): TrivetError {
  return new TrivetError('invalid-request', message, { field: 'maxStale' })
}
