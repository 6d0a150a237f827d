// Lists the versions of one key, the newest first. Each has its author, its diff, and a button to restore it.

import { useState } from 'preact/hooks'
import type { HistoryChange } from '../../../sdk/index.ts'
import { Confirmation } from '../../confirmation.tsx'
import { Failure } from '../../failure.tsx'
import { formatBytes, formatNumber } from '../../format.ts'
import { keyLabel } from '../../key-label.ts'
import { useQuery } from '../../query.ts'
import type { KeyTreeRoot } from '../../roots.ts'
import { useSession } from '../../session.ts'
import { ChangeFacts } from './change-facts.tsx'
import { isRestorable, RestoreVersionDialog, type VersionToRestore } from './restore-version.tsx'
import { VersionDiff } from './version-diff.tsx'

type KeyVersionsProps = {
  readonly root: KeyTreeRoot
  readonly keyName: string
  /** The key's revision that the page shows. Undefined if the key does not exist. */
  readonly currentRevision: number | undefined
}

const pageSize = 10
/** Values above this size are loaded only when the user asks for their diff. */
const maxAutomaticDiffBytes = 64 * 1024

export function KeyVersions({ root, keyName, currentRevision }: KeyVersionsProps) {
  const { client, me } = useSession()
  const [limit, setLimit] = useState(pageSize)
  const [versionToRestore, setVersionToRestore] = useState<VersionToRestore>()
  const [isPurging, setIsPurging] = useState(false)
  const query = useQuery(
    (signal) => Array.fromAsync(client.store(root.store).history({ key: keyName, limit: limit + 1, signal })),
    [root.store, keyName, currentRevision, limit],
  )
  const { value: changes = [] } = query
  const restoreButton = (change: HistoryChange, side: 'before' | 'after') => {
    const version = change[side]
    if (version !== undefined && version.revision === currentRevision) return <small>current</small>
    if (!root.mayWrite || !isRestorable(version)) return null
    return (
      <button
        type="button"
        aria-label={`Restore revision ${version.revision}`}
        onClick={() =>
          setVersionToRestore({ change, sideOfChange: side, revision: version.revision, currentRevision })
        }
      >
        Restore
      </button>
    )
  }
  const oldestChange = changes.length > limit ? undefined : changes.at(-1)
  return (
    <section aria-label="Versions">
      <h2>Versions</h2>
      <Failure reason={query.failure} />
      {query.value?.length === 0 && <p class="quiet">The history has no change of this key.</p>}
      <ol class="history">
        {changes.slice(0, limit).map((change, index) => (
          <li key={change.revision}>
            <header>
              <ChangeFacts
                change={change}
                verb={change.type === 'set' && change.before === undefined ? 'created' : undefined}
              />
              {/* Restore from the following change, which knows the final expiry and any purge. */}
              {restoreButton(changes[index - 1] ?? change, index === 0 ? 'after' : 'before')}
            </header>
            <DiffOnDemand key={changes[index - 1]?.before?.purged} store={root.store} change={change} />
          </li>
        ))}
        {oldestChange?.before !== undefined && (
          <li>
            <header>
              <span>
                set before the history begins{' '}
                <small>revision {formatNumber(oldestChange.before.revision)}</small>
              </span>
              {restoreButton(oldestChange, 'before')}
            </header>
          </li>
        )}
      </ol>
      <p class="buttons">
        {changes.length > limit && (
          <button type="button" onClick={() => setLimit(limit + pageSize)}>
            Older versions
          </button>
        )}
        {me.principal.type === 'admin' &&
          changes.some(({ before }) => before !== undefined && !before.purged) && (
            <button type="button" class="dangerous" onClick={() => setIsPurging(true)}>
              Purge earlier values
            </button>
          )}
      </p>
      {versionToRestore !== undefined && (
        <RestoreVersionDialog
          store={root.store}
          versionToRestore={versionToRestore}
          close={() => setVersionToRestore(undefined)}
        />
      )}
      {isPurging && (
        <PurgeDialog
          root={root}
          keyName={keyName}
          currentRevision={currentRevision}
          close={() => setIsPurging(false)}
        />
      )}
    </section>
  )
}

function DiffOnDemand({ store, change }: { readonly store: string; readonly change: HistoryChange }) {
  const largerValueBytes = Math.max(change.before?.size ?? 0, change.after?.size ?? 0)
  const [isShown, setIsShown] = useState(largerValueBytes <= maxAutomaticDiffBytes)
  if (isShown) return <VersionDiff store={store} change={change} />
  return (
    <button type="button" onClick={() => setIsShown(true)}>
      Show the difference ({formatBytes(largerValueBytes)})
    </button>
  )
}

function PurgeDialog({
  root,
  keyName,
  currentRevision,
  close,
}: KeyVersionsProps & { readonly close: () => void }) {
  const { client } = useSession()
  return (
    <Confirmation
      title="Purge earlier values"
      textToConfirm="purge"
      submitLabel="Purge"
      close={close}
      onSubmit={() => client.store(root.store).purgeHistory(keyName)}
    >
      <p>
        This permanently removes all earlier values of <b>{keyLabel(keyName)}</b> from the history.{' '}
        {currentRevision !== undefined && 'The current value stays. '}
        Backups keep their copies, and so do log files until they are compacted.
      </p>
    </Confirmation>
  )
}
