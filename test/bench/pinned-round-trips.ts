// The number of round trips between nodes that each of the benchmark's ordinary programs waits for.

export const pinned = {
  'bulk-load': 1,
  'small-deletes': 4,
  'replace-prefix': 4,
  transactions: 10,
  'contended-update': 29,
  'lock-handover': 28,
  listing: 1,
  mirror: 1,
  watch: 7,
  'caller-at-leader': 8,
  'caller-at-follower': 12,
  'many-callers': 6,
  'new-client': 8,
  'large-values': 1,
  'shared-key-at-leader': 1,
  'shared-key-at-follower': 2,
  'save-and-list': 8,
  'small-pages': 1,
  'get-many': 4,
  'queue-head': 8,
}
