// The load that tokens cause, as clients see it.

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
