// The latest changes under a prefix, one group for each revision, so that a delete of 100,000 keys does not hide what came before it.

import type { HistoryChange, Store } from '../../../sdk/index.ts'

export type ChangeGroup = {
  readonly changes: [HistoryChange, ...HistoryChange[]]
  /** The revision has changed further keys. */
  hasMore: boolean
}

type GroupQuery = {
  readonly prefix: string
  readonly by: string | undefined
  readonly count: number
  readonly signal: AbortSignal
}

const maxGroupSize = 100

/** At most `count` groups, the newest first. */
export async function readGroups(
  store: Store,
  { count, ...query }: GroupQuery,
  oldest: number,
): Promise<readonly ChangeGroup[]> {
  const groups: ChangeGroup[] = []
  let to: number | undefined
  do {
    const changes = store.history({ ...query, to })
    to = undefined
    for await (const change of changes) {
      const group = groups.at(-1)
      if (group?.changes[0].revision !== change.revision) {
        if (groups.length === count) return groups
        groups.push({ changes: [change], hasMore: false })
      } else if (group.changes.length < maxGroupSize) group.changes.push(change)
      else {
        group.hasMore = true
        to = change.revision - 1
        break
      }
    }
  } while (to !== undefined && to > oldest)
  return groups
}
