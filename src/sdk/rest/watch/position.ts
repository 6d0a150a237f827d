// The position of a watch: a revision, and, if the revision has several events, the number of the last
// delivered event.

export type WatchPosition = {
  readonly revision: number
  /** The event's number within the revision. Absent if all events of the revision have been delivered. */
  readonly n?: number | undefined
}

/** Reads the id of an event. Throws when it is invalid. */
export function parsePosition(id: string): WatchPosition {
  const [, revision, n] = /^(\d{1,16})(?:\.(\d{1,10}))?$/.exec(id) ?? []
  if (revision === undefined) throw new Error(`${JSON.stringify(id)} is not the id of an event`)
  return { revision: Number(revision), ...(n === undefined ? {} : { n: Number(n) }) }
}

export function formatPosition({ revision, n }: WatchPosition): string {
  return n === undefined ? String(revision) : `${revision}.${n}`
}

export function isPositionAfter(one: WatchPosition, other: WatchPosition): boolean {
  if (one.revision !== other.revision) return one.revision > other.revision
  return (one.n ?? Number.POSITIVE_INFINITY) > (other.n ?? Number.POSITIVE_INFINITY)
}

/** Returns the earliest position. Undefined if the list is empty, or if any position is undefined. */
export function earliestOf(positions: readonly (WatchPosition | undefined)[]): WatchPosition | undefined {
  let earliestPosition = positions[0]
  for (const position of positions) {
    if (position === undefined || earliestPosition === undefined) return undefined
    if (isPositionAfter(earliestPosition, position)) earliestPosition = position
  }
  return earliestPosition
}
