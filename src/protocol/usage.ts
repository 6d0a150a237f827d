// The load that tokens cause, as clients see it.

import * as Type from './json-schema.ts'
import { RequestCounts } from './request-counts.ts'

export const usageFields = ['reads', 'writes', 'readBytes', 'writtenBytes'] as const

/** The numbers of keys that were read and written, and the bytes of their values. */
export type UsageCounts = Record<(typeof usageFields)[number], number>

export const usageLimits = { defaultTokens: 100, tokens: 1000 } as const

export function noUsage(): UsageCounts {
  return { reads: 0, writes: 0, readBytes: 0, writtenBytes: 0 }
}

/** The rows of a table: the tokens, and the sum of the others if there are any. */
export function usageRows({ tokens, other }: UsageByToken): readonly TokenUsage[] {
  return other.total.reads + other.total.writes === 0
    ? tokens
    : [...tokens, { token: '(other tokens)', ...other }]
}

const countFields = {
  reads: Type.Number(),
  writes: Type.Number(),
  readBytes: Type.Number(),
  writtenBytes: Type.Number(),
}

const rateAndTotalFields = {
  /** Keys and bytes per second, as the mean of the last minute. */
  perSecond: Type.Object(countFields, {
    title: 'UsageRates',
    description: 'Keys and bytes of values, as the mean of the last minute',
  }),
  /** Keys and bytes since each node was started. */
  total: Type.Object(countFields, {
    title: 'UsageTotals',
    description: 'Keys and bytes of values since each node was started',
  }),
}

export type Usage = Type.Static<Type.ObjectSchema<typeof rateAndTotalFields>>

const TokenUsage = Type.Object({ token: Type.String(), ...rateAndTotalFields }, { title: 'TokenUsage' })

export type TokenUsage = Usage & Type.Static<typeof TokenUsage>

export const ClusterUsage = Type.Object(
  {
    /** The tokens, busiest first. */
    tokens: Type.Array(TokenUsage),
    /** The sum of all tokens that are not listed. */
    other: Type.Object(rateAndTotalFields, {
      title: 'OtherUsage',
      description: 'The sum of all tokens that are not listed',
    }),
    /** The members whose load is included. */
    nodes: Type.Array(Type.String(), { description: 'The members whose load is included' }),
    /** The members that did not respond, or whose version does not count usage. */
    missing: Type.Array(Type.String(), {
      description: 'The members that did not respond, or are not upgraded',
    }),
    /** The slow requests and errors of the last minute. */
    lastMinute: Type.Optional(RequestCounts),
  },
  { title: 'ClusterUsage', description: 'The busiest tokens first' },
)

export type ClusterUsage = Type.Static<typeof ClusterUsage>

export type UsageByToken = Pick<ClusterUsage, 'tokens' | 'other' | 'lastMinute'>
