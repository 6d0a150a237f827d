// The commands of leases, their outcomes, and what readers see of a lease (`safety.md`, rule 34).

/** The lifetime of a key that exists until this lease ends. */
export type Leased = { readonly lease: string }

/** The node that takes the request draws the id of a new lease, because apply must be deterministic. */
export type LeaseAction =
  | { readonly type: 'grantLease'; readonly lease: string; readonly ttl: number }
  | { readonly type: 'renewLease'; readonly lease: string }
  | { readonly type: 'revokeLease'; readonly lease: string }

export type LeaseOutcome =
  /** It has the bytes of the id, because a retry must get the id of the first attempt. */
  | { readonly type: 'leaseGranted'; readonly lease: Uint8Array }
  | { readonly type: 'leaseRenewed'; readonly expires: number }
  | { readonly type: 'leaseRevoked'; readonly revision: number; readonly deleted: number }

export type LeaseRow = {
  readonly id: string
  /** The identity of the token that created it, and the team that it counts for (`identity.ts`). */
  readonly owner: string
  readonly team: string
  /** In milliseconds. */
  readonly ttl: number
  /** The log time at which it ends, unless it is renewed. */
  readonly expires: number
}

/** Selects leases in the order of their ids. */
export type LeaseQuery = {
  /** Only this lease, with its first keys. */
  readonly id?: string | undefined
  readonly owner?: string | undefined
  /** Only leases with a larger id. */
  readonly after?: string | undefined
  readonly limit: number
}

export type LeaseStatus = LeaseRow & {
  readonly keyCount: number
  /** As they are stored: the store of an app is `app:<id>`, and its keys have the prefix of their user. */
  readonly keys: readonly { readonly store: string; readonly key: Uint8Array }[]
}

/** 128 bits in hex. */
export function isLeaseId(value: unknown): value is string {
  return typeof value === 'string' && /^[0-9a-f]{32}$/.test(value)
}

/** The lease that a lifetime names. */
export function leaseOf(
  ttl: Leased | { readonly until: number } | number | string | undefined,
): string | undefined {
  return typeof ttl === 'object' && 'lease' in ttl ? ttl.lease : undefined
}

const mebibyte = 1024 * 1024

/**
 * By the `field` of their refusal. Those of a token hold for its whole team.
 * Leased keys are indexed in memory, and one entry may have to remove them all. The limits are part of the
 * meaning of commands, so they must never change.
 */
export const leaseLimits = {
  'keys of a lease': 10_000,
  'leases of a token': 25_000,
  'leased keys of a token': 50_000,
  'leased key bytes of a token': 8 * mebibyte,
  'leased value bytes of a token': 256 * mebibyte,
  'leases of the cluster': 50_000,
  'leased keys of the cluster': 100_000,
  'leased key bytes of the cluster': 16 * mebibyte,
  'leased value bytes of the cluster': 512 * mebibyte,
} as const

export const leaseLimitNames = Object.keys(leaseLimits) as readonly (keyof typeof leaseLimits)[]
