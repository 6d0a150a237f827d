// Writes one earlier version of a key again.

import { type HistoryChange, type Store, TrivetError, type Version } from '../../../sdk/index.ts'
import { clusterTime } from '../../clock.ts'

type ChangeId = Pick<HistoryChange, 'key' | 'revision'>

/** The change with its values. */
export async function readChange(
  store: Store,
  { key, revision }: ChangeId,
  signal?: AbortSignal,
): Promise<HistoryChange> {
  for await (const change of store.history({ key, to: revision, limit: 1, values: true, signal }))
    if (change.revision === revision) return change
  throw new Error('This version is no longer in the history.')
}

/** A leased value would come back without its lease, and so stay forever. */
export function isRestorable(version: Version | undefined): version is Version {
  return version !== undefined && version.purged !== true && version.leased !== true
}

/** Restores the value before or after a change, if the key is still at the revision `current`, or without that still absent. */
export async function restoreVersion(
  store: Store,
  change: ChangeId,
  side: 'before' | 'after',
  current: number | undefined,
): Promise<void> {
  const { value, contentType, expires } = (await readChange(store, change))[side] ?? {}
  if (value === undefined) throw new Error('This version was purged.')
  // An expired version gets the store's default lifetime.
  const lifetime =
    expires === undefined ? { ttl: 'none' } : expires.getTime() > clusterTime() ? { expires } : {}
  const condition = current === undefined ? { ifAbsent: true } : { ifRevision: current }
  try {
    await store.set(change.key, value, { contentType, ...lifetime, ...condition })
  } catch (cause) {
    if (!(cause instanceof TrivetError) || cause.code !== 'condition-failed') throw cause
    throw new Error(
      'Nothing was restored, because the key has changed meanwhile. Check its current value first.',
      { cause },
    )
  }
}
