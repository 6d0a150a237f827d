// Reads the latest changes under a prefix, grouped by revision. One range delete of 100,000 keys is then one
// row, and does not push the earlier changes off the list.

import type { HistoryChange, Store } from '../../../sdk/index.ts'

export type ChangeGroup = {
  readonly changes: [HistoryChange, ...HistoryChange[]]
  /** Whether the revision changed more keys than `changes` lists. */
  readonly hasMore: boolean
}

type GroupQuery = {
  readonly prefix: string
  readonly by: string | undefined
  readonly maxGroups: number
  readonly signal: AbortSignal
}

const maxChangesPerGroup = 100

/** Reads at most `maxGroups` groups of changes, the newest first. */
export async function readChangeGroups(
  store: Store,
  { maxGroups, ...query }: GroupQuery,
  oldestRevision: number,
): Promise<readonly ChangeGroup[]> {
  const groups: ChangeGroup[] = []
  let toRevision: number | undefined
  do {
    const changes = await Array.fromAsync(
      store.history({ ...query, to: toRevision, limit: maxChangesPerGroup + 1 }),
    )
    const firstChangeOfNextPage = changes[maxChangesPerGroup]
    toRevision = firstChangeOfNextPage?.revision
    // A page may end in the middle of a revision's changes, so the next page starts at that revision again.
    // If one revision fills the whole page, that would repeat forever, so its remaining changes are skipped.
    const isPageFilledByOneRevision =
      firstChangeOfNextPage !== undefined && changes[0]?.revision === toRevision
    for (const change of changes.slice(0, maxChangesPerGroup)) {
      if (change.revision === toRevision && !isPageFilledByOneRevision) break
      const group = groups.at(-1)
      if (group?.changes[0].revision === change.revision) group.changes.push(change)
      else groups.push({ changes: [change], hasMore: isPageFilledByOneRevision })
    }
    if (isPageFilledByOneRevision) toRevision = firstChangeOfNextPage.revision - 1
  } while (toRevision !== undefined && toRevision > oldestRevision && groups.length < maxGroups)
  return groups.slice(0, maxGroups)
}
