// Finds the changes of one key, although the index `historyChanges` lists only some of them.
//
// Every change names the revision of the record that it replaced, and so links to the key's previous change.
// An indexed change and the unindexed changes before it form a chain, also called a run. A key's last chain
// may instead end at its current record, or at a tombstone. So a reader seeks the end of a chain, and walks
// back along the links.

import type { KeyValuePair, RowRange } from '../engine/level.ts'
import { maxRevision } from '../model/revisions.ts'
import { changeIndexKey, revisionOfChange } from '../rows/history-keys.ts'
import type { CurrentKeyState, FoundChange, FoundRecord, HistoryView } from './history-view.ts'

/**
 * A key with its current record. `indexRows` are the key's rows in the index `historyChanges` that are newer
 * than the revision being read, oldest first. The field is undefined if not all of these rows were loaded.
 */
export type HistoryKey = CurrentKeyState & { readonly indexRows?: readonly KeyValuePair[] | undefined }

type NextChanges = { readonly changes: readonly FoundChange[]; readonly isEnd: boolean }

/**
 * The histories of this many keys are searched concurrently. That is faster than one after the other, because
 * each search waits for many small reads in the thread pool.
 */
export const maxConcurrentKeyLookups = 32

/**
 * Follows the links back from the change `last` to the key's earlier changes, and returns them all, oldest
 * first. It stops at `afterRevision`. `findChange` loads the key's change at a revision.
 */
export async function followChangeChain<Change extends FoundChange>(
  last: Change,
  afterRevision: number,
  findChange: (revision: number) => Promise<Change>,
): Promise<Change[]> {
  const linkedChanges = [last]
  for (let { before } = last; before !== undefined && before.metadata.revision > afterRevision;) {
    const change = await findChange(before.metadata.revision)
    linkedChanges.push(change)
    before = change.before
  }
  return linkedChanges.reverse()
}

/**
 * Like `Promise.all`, but waits for all reads even after an error, because every iterator must be closed
 * before the read lock is released.
 */
export async function awaitAllReads<T>(reads: readonly Promise<T>[]): Promise<T[]> {
  await Promise.allSettled(reads)
  return Promise.all(reads)
}

/**
 * Returns the next changes of a key after a revision, oldest first. It reads at most `maxChains` chains of
 * linked changes. Unless `isEnd` is true, the result has at least one change.
 */
export async function changesAfter(
  view: HistoryView,
  key: HistoryKey,
  afterRevision: number,
  maxChains: number,
): Promise<NextChanges> {
  const { changes: lastChangeOfEachChain, isEnd } = await chainEndsAfter(view, key, afterRevision, maxChains)
  const pendingChains = lastChangeOfEachChain.map((last, at) => {
    const lowestRevision = lastChangeOfEachChain[at - 1]?.revision ?? afterRevision
    return followChangeChain(last, lowestRevision, (revision) =>
      view.readUnindexedChange(key.rowKey, revision, lowestRevision),
    )
  })
  return { changes: (await awaitAllReads(pendingChains)).flat(), isEnd }
}

/**
 * Like `changesAfter`, but returns only the last change of each chain. These include every change that shares
 * its revision with another change.
 */
export async function chainEndsAfter(
  view: HistoryView,
  key: HistoryKey,
  afterRevision: number,
  maxChains: number,
): Promise<NextChanges> {
  const { rowKey, record, deletion } = key
  // Check first that the history still reaches back this far. Each change refers to the key's previous
  // change, and a reference to a trimmed change would be mistaken for corruption.
  view.requireChangesKeptAfter(afterRevision, 'from')
  if ((lastRevision(key) ?? maxRevision) <= afterRevision) return { changes: [], isEnd: true }
  const loadedRows = key.indexRows?.filter(([name]) => revisionOfChange(name) > afterRevision)
  const { rows, isEnd } =
    loadedRows === undefined
      ? await view.readRows(indexRangeAfter(rowKey, afterRevision), maxChains)
      : { rows: loadedRows.slice(0, maxChains), isEnd: loadedRows.length < maxChains }
  const lastChangeOfEachChain: FoundChange[] = await view.loadIndexedChanges(rows)
  if (isEnd && deletion !== undefined) lastChangeOfEachChain.push(deletion)
  if (
    isEnd &&
    record !== undefined &&
    record.metadata.revision > (lastChangeOfEachChain.at(-1)?.revision ?? afterRevision)
  )
    lastChangeOfEachChain.push(await view.readUnindexedChange(rowKey, record.metadata.revision))
  return { changes: lastChangeOfEachChain, isEnd }
}

export async function firstChangeAfter(
  view: HistoryView,
  key: HistoryKey,
  afterRevision: number,
): Promise<FoundChange | undefined> {
  return (await changesAfter(view, key, afterRevision, 1)).changes[0]
}

export async function lastChangeAfter(
  view: HistoryView,
  { rowKey, record, deletion, indexRows }: HistoryKey,
  afterRevision: number,
): Promise<FoundChange | undefined> {
  if (deletion !== undefined) return deletion.revision > afterRevision ? deletion : undefined
  const row =
    indexRows === undefined
      ? await view.readFirstRow({ ...indexRangeAfter(rowKey, afterRevision), reverse: true })
      : indexRows.at(-1)
  if (
    record !== undefined &&
    record.metadata.revision > (row === undefined ? afterRevision : revisionOfChange(row[0]))
  )
    return view.readUnindexedChange(rowKey, record.metadata.revision)
  return row && (await view.loadIndexedChanges([row]))[0]
}

/**
 * Whether a key may have changed after this revision. The answer is exact, except for a key that has no
 * current record and whose index rows were not loaded. For such a key it is true.
 */
export function mayHaveChanged(key: HistoryKey, afterRevision: number): boolean {
  const revision = lastRevision(key)
  return revision === undefined ? key.indexRows?.length !== 0 : revision > afterRevision
}

/**
 * Returns the revision of a key's last change, from its current record or from the range delete that removed
 * it. Undefined if the key has neither.
 */
function lastRevision({ record, deletion }: HistoryKey): number | undefined {
  return record?.metadata.revision ?? deletion?.revision
}

/**
 * Loads into the view's cache the change at which the search through each key's history begins. A few bulk
 * reads do that for all keys, which would otherwise need separate reads.
 */
export async function prefetchFirstChanges(
  view: HistoryView,
  keys: readonly HistoryKey[],
  afterRevision: number,
): Promise<void> {
  await view.loadIndexedChanges(keys.flatMap(({ indexRows = [] }) => indexRows.slice(0, 1)))
  const keysWithoutIndexRows = keys.filter(
    (key) => key.indexRows?.length === 0 && mayHaveChanged(key, afterRevision),
  )
  await view.prefetchUnindexedChanges(
    keysWithoutIndexRows.flatMap(({ record }) => record?.metadata.revision ?? []),
  )
}

export async function historyKeyOf(view: HistoryView, rowKey: Buffer): Promise<HistoryKey> {
  return view.keyStateOf(rowKey, (await view.readCurrentRecords([rowKey]))[0])
}

/** Returns the record that a key had at a revision, even if the record had expired. */
export async function recordAt(
  view: HistoryView,
  key: HistoryKey,
  revision: number,
): Promise<FoundRecord | undefined> {
  const change = await firstChangeAfter(view, key, revision)
  return change === undefined ? key.record : change.before
}

export function indexRangeAfter(rowKey: Buffer, revision: number): RowRange {
  return { gt: changeIndexKey(rowKey, revision), lte: changeIndexKey(rowKey, maxRevision) }
}
