// The JSON shapes of leases.

export type LeaseDescription = {
  /** Its id. */
  readonly lease: string
  /** The name of the token that created it. */
  readonly owner: string
  /** How long it lasts after each renewal, a duration. */
  readonly ttl: string
  /** When it ends unless it is renewed, ISO 8601. */
  readonly expires: string
  readonly keyCount: number
}

/** `keys` has the first of its keys: at most 1,000, and 64 KiB. */
export type LeaseDetails = LeaseDescription & {
  readonly keys: readonly { readonly store: string; readonly key: string }[]
}

/** The number of leases in a page of the list, by default and at most. */
export const maxListedLeases = 1000
