// The number of round trips between nodes that each of the benchmark's ordinary programs waits for.

export const pinned = {
  'bulk-load': 1,
  'small-deletes': 4,
  'replace-prefix': 4,
  transactions: 10,
  'contended-update': 22,
  'lock-handover': 19.5,
  listing: 1,
  mirror: 1,
  watch: 5.5,
  'caller-at-leader': 8,
  'caller-at-follower': 8,
  'many-callers': 6,
  'new-client': 8,
  'large-values': 1,
  'shared-key-at-leader': 1,
  'shared-key-at-follower': 1,
  'save-and-list': 8,
  'small-pages': 1,
  'get-many': 4,
  'queue-head': 8,
}
