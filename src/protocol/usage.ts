// The load that tokens cause, as clients see it.

import * as Type from './json-schema.ts'

export const usageFields = ['reads', 'writes', 'readBytes', 'writtenBytes'] as const

/** Keys that were read and written, and the bytes of their values. */
export type UsageCounts = Record<(typeof usageFields)[number], number>

export type Usage = {
  /** The mean of the last minute. */
  readonly perSecond: Readonly<UsageCounts>
  /** Since each node was started. */
  readonly total: Readonly<UsageCounts>
}

export type TokenUsage = Usage & { readonly token: string }

export type UsageByToken = {
  /** The busiest first. */
  readonly tokens: readonly TokenUsage[]
  /** The sum of all tokens that are not listed. */
  readonly other: Usage
}

export type ClusterUsage = UsageByToken & {
  /** The members whose load is included. */
  readonly nodes: readonly string[]
  /** The members that did not respond, or whose version does not count. */
  readonly missing: readonly string[]
}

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

const counts = {
  reads: Type.Number(),
  writes: Type.Number(),
  readBytes: Type.Number(),
  writtenBytes: Type.Number(),
}

const usage = {
  perSecond: Type.Object(counts, {
    title: 'UsageRates',
    description: 'Keys and bytes of values, as the mean of the last minute',
  }),
  total: Type.Object(counts, {
    title: 'UsageTotals',
    description: 'Keys and bytes of values since each node was started',
  }),
}

export const ClusterUsage = Type.Object(
  {
    tokens: Type.Array(Type.Object({ token: Type.String(), ...usage }, { title: 'TokenUsage' })),
    other: Type.Object(usage, {
      title: 'OtherUsage',
      description: 'The sum of all tokens that are not listed',
    }),
    nodes: Type.Array(Type.String(), { description: 'The members whose load is included' }),
    missing: Type.Array(Type.String(), {
      description: 'The members that did not respond, or are not upgraded',
    }),
  },
  { title: 'ClusterUsage', description: 'The busiest tokens first' },
)
