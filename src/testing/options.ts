// Validates the options of `simulate` and `startCluster`, because a misspelled option would let a test pass
// without its faults.

import { inspect } from 'node:util'
import { formatDuration } from '../protocol/duration.ts'
import { type Duration, isTemporalDuration, millisecondsOf } from '../sdk/support/duration.ts'
import type { ClusterOptions, FaultKind, SimulateOptions } from './types.ts'

export const faultKinds: readonly FaultKind[] = [
  'kill',
  'pause',
  'partition',
  'isolate',
  'delay',
  'loseResponse',
  'fillDisk',
]

export const defaultClient = 'client'

type OptionRule = readonly [expected: string, accepts: (value: unknown) => boolean]

const integerRule = (min: number, max: number): OptionRule => [
  `an integer from ${min} to ${max}`,
  (value) => typeof value === 'number' && Number.isInteger(value) && value >= min && value <= max,
]
const hasName = (value: unknown) => typeof value === 'object' && value !== null && 'name' in value
const arrayValidatorOf = (accepts: OptionRule[1]) => (value: unknown) =>
  Array.isArray(value) && value.every(accepts)
const isFaultKindList = arrayValidatorOf((value) => faultKinds.some((kind) => kind === value))

export const durationRule: OptionRule = [
  "a duration such as '5s'",
  (value) => ['string', 'number'].includes(typeof value) || isTemporalDuration(value),
]

export const clusterRules: Readonly<Record<keyof ClusterOptions, OptionRule>> = {
  nodes: integerRule(1, 9),
  readReplicas: integerRule(0, 9),
  stores: [
    'an array of names or of objects with a name',
    arrayValidatorOf((store) => typeof store === 'string' || hasName(store)),
  ],
  tokens: ['an array of objects with a name', arrayValidatorOf(hasName)],
  faults: [
    `a boolean or an array of ${faultKinds.join(', ')}`,
    (value) => typeof value === 'boolean' || isFaultKindList(value),
  ],
  seed: integerRule(0, Number.MAX_SAFE_INTEGER),
}

export const simulateRules: Readonly<Record<keyof SimulateOptions, OptionRule>> = {
  ...clusterRules,
  seeds: integerRule(1, 1_000_000),
  only: ['an array of fault numbers', arrayValidatorOf(Number.isInteger)],
  timeout: durationRule,
  signal: ['an AbortSignal', (value) => typeof value === 'object' && value !== null && 'aborted' in value],
}

export function checkOptions(options: unknown, rules: Readonly<Record<string, OptionRule>>): void {
  if (typeof options !== 'object' || options === null)
    throw new TypeError(`The options must be an object; got ${inspect(options)}`)
  for (const [name, value] of Object.entries(options)) {
    const rule = rules[name]
    if (rule === undefined)
      throw new TypeError(`An option must be one of ${Object.keys(rules).join(', ')}; got ${name}`)
    const [expected, accepts] = rule
    if (value !== undefined && !accepts(value))
      throw new TypeError(`${name} must be ${expected}; got ${inspect(value)}`)
  }
}

export function nodeNames({ nodes = 3, readReplicas = 0 }: ClusterOptions): readonly string[] {
  const numberedNames = (prefix: string, length: number) =>
    Array.from({ length }, (_, index) => `${prefix}${index + 1}`)
  return [...numberedNames('n', nodes), ...numberedNames('r', readReplicas)]
}

const maxDurationMs = 36_500 * 86_400_000

/**
 * Converts a duration to milliseconds. Unlike the SDK, it accepts durations below 1 ms, because tests compute
 * durations from random numbers.
 */
export function durationToMs(duration: Duration): number {
  const ms = millisecondsOf(duration, 'duration')
  if (ms >= 0 && ms <= maxDurationMs) return ms
  throw new TypeError(
    `The duration must be milliseconds or a text such as '5s', from 0 to ${formatDuration(maxDurationMs)}; got ${inspect(duration)}`,
  )
}
