// The lease commands, their outcomes, and the status of a lease as readers see it (`safety.md`, rule 34).

import type { LogTime } from './times.ts'

/** The expiry of a key that is attached to a lease: the key exists until the lease ends. */
export type LeaseExpiry = { readonly lease: string }

/**
 * The lease commands. The node that receives the request generates the id of a new lease, because apply must
 * be deterministic.
 */
export type LeaseAction =
  | { readonly type: 'grantLease'; readonly lease: string; readonly ttl: number }
  | { readonly type: 'renewLease'; readonly lease: string }
  | { readonly type: 'revokeLease'; readonly lease: string }

export type LeaseOutcome =
  /**
   * The outcome includes the lease's id. A retried request arrives with a newly generated id, but the client
   * must get the id of the lease that the first attempt created.
   */
  | { readonly type: 'leaseGranted'; readonly lease: Uint8Array }
  | { readonly type: 'leaseRenewed'; readonly expires: LogTime }
  | { readonly type: 'leaseRevoked'; readonly revision: number; readonly deleted: number }

export type LeaseRow = {
  readonly id: string
  /**
   * The identity of the token that created the lease, and the team that the lease counts against
   * (`identity.ts`).
   */
  readonly owner: string
  readonly team: string
  /** The lease's TTL, in milliseconds. */
  readonly ttl: number
  /** The log time at which the lease ends, unless it is renewed. */
  readonly expires: LogTime
}

/** Selects leases in the order of their ids. */
export type LeaseQuery = {
  /** Selects only this lease. The result then also lists the lease's first keys. */
  readonly id?: string | undefined
  readonly owner?: string | undefined
  /** Selects only leases with a larger id. */
  readonly after?: string | undefined
  readonly limit: number
}

export type LeaseStatus = LeaseRow & {
  readonly keyCount: number
  /**
   * The attached keys as they are stored: an app's store is named `app:<id>`, and its keys include the prefix
   * of their user.
   */
  readonly keys: readonly { readonly store: string; readonly key: Uint8Array }[]
}

/** Whether a value is a lease id: 128 bits in hex. */
export function isLeaseId(value: unknown): value is string {
  return typeof value === 'string' && /^[0-9a-f]{32}$/.test(value)
}

/** Returns the id of the lease that a write's `ttl` names, or undefined if it names none. */
export function leaseIdOfTtl(
  ttl: LeaseExpiry | { readonly until: number } | number | string | undefined,
): string | undefined {
  return typeof ttl === 'object' && 'lease' in ttl ? ttl.lease : undefined
}

const mebibyte = 1024 * 1024

/**
 * The limits on leases. They exist because every node indexes leased keys in memory, and because one log
 * entry may have to remove all of them. The limits decide the outcomes of commands, so they must never
 * change.
 *
 * Each property name is also the text that a refusal reports in its `field`. A limit "of a token" applies to
 * the token's whole team.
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
