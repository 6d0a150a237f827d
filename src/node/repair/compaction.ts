// Decides how far the Raft log may be compacted. It keeps the entries that slightly lagging followers will
// ask for (`safety.md`, rule 26).

const MiB = 1024 * 1024

/**
 * How much of the Raft log is kept, in bytes. `keep` is a margin of entries that even the slowest member
 * already has. `max` limits the whole log that is kept for lagging members, unless they catch up from a
 * snapshot.
 */
export const compactionBytes = { keep: 64 * MiB, max: 1024 * MiB } as const

export type CompactionLimits = {
  /** The log begins after this index. */
  readonly baseIndex: number
  /** Everything up to this index is durable in the state machine. */
  readonly durableIndex: number
  /**
   * The indexes after which other members still need the log: each active member's applied index, and the
   * index of each snapshot that is being sent.
   */
  readonly indexesNeededByMembers: readonly number[]
  /** The indexes after which the log is kept even beyond `maxLogBytes`; see `CatchUpTracker`. */
  readonly catchUpIndexes?: readonly number[]
  /** Returns the size of the log after an index, in bytes. */
  readonly bytesAfter: (index: number) => number
  readonly keptLogBytes?: number | undefined
  readonly maxLogBytes?: number | undefined
}

/** Returns the last index that may be removed from the log. That is `baseIndex` if nothing may be removed. */
export function lastCompactableIndex(limits: CompactionLimits): number {
  const { baseIndex, durableIndex, indexesNeededByMembers, catchUpIndexes = [], bytesAfter } = limits
  const { keptLogBytes = compactionBytes.keep, maxLogBytes = compactionBytes.max } = limits
  const slowestIndex = Math.max(baseIndex, Math.min(durableIndex, ...indexesNeededByMembers))
  const bytesToKeep = bytesAfter(slowestIndex) + keptLogBytes
  const indexWithMargin = lastIndexWhere(baseIndex, slowestIndex, (index) => bytesAfter(index) >= bytesToKeep)
  // A member that lags by more than `maxLogBytes` gets a snapshot instead, so that it cannot fill this node's
  // disk.
  const indexAtMaxLogSize = lastIndexWhere(
    baseIndex,
    durableIndex,
    (index) => bytesAfter(index) > maxLogBytes,
  )
  return Math.min(Math.max(indexWithMargin, indexAtMaxLogSize), ...catchUpIndexes)
}

/**
 * Binary search: returns the last index in the range for which `predicate` is true, or `from` if there is
 * none. `predicate` must be true up to some index, and false after it.
 */
function lastIndexWhere(from: number, to: number, predicate: (index: number) => boolean): number {
  let low = from
  let high = to
  while (low < high) {
    const middle = Math.ceil((low + high) / 2)
    if (predicate(middle)) low = middle
    else high = middle - 1
  }
  return low
}
