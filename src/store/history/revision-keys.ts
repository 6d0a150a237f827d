// Reads which keys some revisions have changed. A revert uses it to find the keys of one transaction.

import { asBuffer } from '../../runtime/bytes.ts'
import {
  type HistoryPosition,
  historyPageBytes,
  type RevisionKey,
  type RevisionKeysPage,
  type RevisionKeysQuery,
} from '../model/history.ts'
import { timelineEnd, timelineKey } from '../rows/history-keys.ts'
import type { HistoryView } from './history-view.ts'
import { decodeTimeline } from './timeline.ts'

/** A page ends with the read that reaches this many keys, so that it fits into a message between threads. */
const keysPerPage = 2000
const maxChunksPerRead = 16

/** `namespace` is the key prefix of an app's user. It is stripped from the keys, and other keys are left out. */
export async function readRevisionKeys(
  view: HistoryView,
  namespace: Uint8Array,
  { revisions, after }: RevisionKeysQuery,
): Promise<RevisionKeysPage> {
  const { store } = view.header
  const wantedRevisions = new Set(revisions)
  const keys: RevisionKey[] = []
  let bytes = 0
  let position: HistoryPosition = after ?? { revision: 0, n: 0 }
  let chunksPerRead = 1
  for (const revision of revisions) {
    view.requireChangesKeptAfter(revision - 1, 'to')
    if (position.revision < revision) position = { revision, n: 0 }
    while (position.revision === revision) {
      if (keys.length >= keysPerPage || bytes > historyPageBytes || view.isOverBudget)
        return { keys, next: position }
      const range = { gt: timelineKey(store, position), lt: timelineEnd(store) }
      const { rows } = await view.readRows(range, chunksPerRead)
      if (rows.length === 0) return { keys, next: undefined }
      let usefulChunkCount = 0
      for (const row of rows) {
        const earlierKeyCount = keys.length
        for (const { type, revision, n, last, key } of decodeTimeline(...row)) {
          if ((revision - position.revision || n - position.n) <= 0) continue
          position = last ? { revision: revision + 1, n: 0 } : { revision, n }
          if (!wantedRevisions.has(revision)) continue
          if (!asBuffer(key).subarray(0, namespace.length).equals(namespace)) continue
          keys.push({ type, revision, n, last, key: Buffer.from(key.subarray(namespace.length)) })
          bytes += key.length
        }
        if (keys.length > earlierKeyCount) usefulChunkCount += 1
      }
      // Neighbouring revisions are cheapest in one scan, and scattered revisions with one seek each.
      chunksPerRead = usefulChunkCount === rows.length ? Math.min(maxChunksPerRead, 2 * chunksPerRead) : 1
    }
  }
  return { keys, next: undefined }
}
