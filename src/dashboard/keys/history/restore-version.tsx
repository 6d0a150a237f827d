// The dialog that restores an earlier version of one key, after a confirmation.

import type { HistoryChange, Store, Version } from '../../../sdk/index.ts'
import { clusterTime } from '../../clock.ts'
import { Confirmation } from '../../confirmation.tsx'
import { formatNumber } from '../../format.ts'
import { keyLabel } from '../../key-label.ts'
import { useSession } from '../../session.ts'
import { useConditionalSave } from '../conditional-save.ts'

type ChangeId = Pick<HistoryChange, 'key' | 'revision'>

/** Reads one change from the history, including its values. */
export async function readChange(
  store: Store,
  { key, revision }: ChangeId,
  signal?: AbortSignal,
): Promise<HistoryChange> {
  for await (const change of store.history({ key, to: revision, limit: 1, values: true, signal }))
    if (change.revision === revision) return change
  throw new Error('This version is no longer in the history.')
}

/**
 * Whether a version of a key can be restored. A purged version cannot, because its value is gone. A version
 * that was attached to a lease cannot either, because it would come back without the lease and never expire.
 */
export function isRestorable(version: Version | undefined): version is Version {
  return version !== undefined && version.purged !== true && version.leased !== true
}

/**
 * The version to restore: the value before or after a change. `currentRevision` is the key's revision that
 * the user saw, or undefined if the key was absent. The restore fails if the key has changed since.
 */
export type VersionToRestore = {
  readonly change: ChangeId
  readonly sideOfChange: 'before' | 'after'
  /** The revision that wrote the value. */
  readonly revision: number
  readonly currentRevision: number | undefined
}

export function RestoreVersionDialog({
  store,
  versionToRestore,
  close,
}: {
  readonly store: string
  readonly versionToRestore: VersionToRestore
  readonly close: () => void
}) {
  const { client } = useSession()
  const save = useConditionalSave()
  const { change, sideOfChange, revision, currentRevision } = versionToRestore
  const restore = async (): Promise<void> => {
    const version = (await readChange(client.store(store), change))[sideOfChange]
    if (version?.value === undefined) throw new Error('This version was purged.')
    const { value, contentType, expires } = version
    // A version whose expiry has passed gets the store's default TTL.
    const expiry =
      expires === undefined ? { ttl: 'none' } : expires.getTime() > clusterTime() ? { expires } : {}
    const conflict = await save({
      store,
      key: change.key,
      value,
      contentType,
      ...expiry,
      seenRevision: currentRevision,
    })
    if (conflict !== undefined)
      throw new Error(`The key has changed meanwhile. ${conflict.outcomeText} Check its current value first.`)
  }
  return (
    <Confirmation title="Restore this version?" submitLabel="Restore" close={close} onSubmit={restore}>
      <p>
        <b>{keyLabel(change.key)}</b> gets its value of revision {formatNumber(revision)} again, with the
        expiry that it had then. If that has passed, the store's default TTL applies.
      </p>
      {currentRevision !== undefined && (
        <p>The current value, of revision {formatNumber(currentRevision)}, stays in the history.</p>
      )}
    </Confirmation>
  )
}
