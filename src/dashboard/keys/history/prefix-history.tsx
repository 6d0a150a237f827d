// The history of a store or prefix: its latest changes with their authors, and its deleted keys.

import type { ComponentChildren } from 'preact'
import { useState } from 'preact/hooks'
import { ChoiceButtons } from '../../choice.tsx'
import { Failure } from '../../failure.tsx'
import { Field } from '../../field.tsx'
import { keyLabel } from '../../key-label.ts'
import { useQuery } from '../../query.ts'
import type { KeyTreeRoot } from '../../roots.ts'
import { hrefOf } from '../../route.ts'
import { useSession } from '../../session.ts'
import { ChangedKeys, ChangeFacts, Timestamp, verbOf } from './change-facts.tsx'
import { readChangeGroups } from './change-groups.ts'
import { isRestorable, RestoreVersionDialog, type VersionToRestore } from './restore-version.tsx'
import { RevertDialog, type RevertFields } from './revert-dialog.tsx'

type PrefixHistoryProps = { readonly root: KeyTreeRoot; readonly prefix: string }
type ListProps = PrefixHistoryProps & { readonly by: string | undefined }

const viewLabels = { changes: 'Changes', deleted: 'Deleted keys' }
const pageSize = 20

export function PrefixHistory({ root, prefix: initialPrefix }: PrefixHistoryProps) {
  const [view, setView] = useState<keyof typeof viewLabels>('changes')
  // The user can type a prefix here instead of selecting a folder. That is the only way to reach a prefix
  // whose keys are all deleted, because the key tree has no folder for it.
  const [prefix, setPrefix] = useState(initialPrefix)
  const [by, setBy] = useState('')
  const [revertDialogFields, setRevertDialogFields] = useState<RevertFields>()
  const listProps = { root, prefix, by: by.trim() || undefined }
  return (
    <section aria-label="History">
      <div class="bar filters">
        <ChoiceButtons label="Show" optionLabels={viewLabels} selected={view} onSelect={setView} />
        <Field label="Prefix" value={prefix} setValue={setPrefix} placeholder="all keys" />
        <Field label="Token" value={by} setValue={setBy} placeholder="any, or rule:subject" />
        {root.mayWrite && (
          <button type="button" onClick={() => setRevertDialogFields({ prefix, by, to: '' })}>
            Revert…
          </button>
        )}
      </div>
      {view === 'changes' ? (
        <ChangeList {...listProps} onRevert={setRevertDialogFields} />
      ) : (
        <DeletedKeys {...listProps} />
      )}
      {root.historyFrom !== undefined && (
        <p>
          <small>
            The history reaches back to <Timestamp time={new Date(root.historyFrom.time)} />.
          </small>
        </p>
      )}
      {revertDialogFields !== undefined && (
        <RevertDialog
          store={root.store}
          initialFields={revertDialogFields}
          close={() => setRevertDialogFields(undefined)}
        />
      )}
    </section>
  )
}

function ChangeList({
  root,
  prefix,
  by,
  onRevert,
}: ListProps & { readonly onRevert: (fields: RevertFields) => void }) {
  const { client } = useSession()
  return (
    <PagedList
      queryDependencies={[root.store, prefix, by]}
      readRows={(count, signal) =>
        readChangeGroups(
          client.store(root.store),
          { prefix, by, maxGroups: count, signal },
          root.historyFrom?.revision ?? 0,
        )
      }
      emptyText="The history has no such changes."
      renderRow={(group) => {
        const [firstChange] = group.changes
        return (
          <li key={firstChange.revision}>
            <header>
              <div>
                <ChangedKeys store={root.store} group={group} />
                <br />
                <ChangeFacts change={firstChange} verb={verbOf(group)} />
              </div>
              {root.mayWrite && firstChange.by !== undefined && (
                <button
                  type="button"
                  onClick={() =>
                    onRevert({ prefix, by: firstChange.by ?? '', to: String(firstChange.revision - 1) })
                  }
                >
                  Undo from here…
                </button>
              )}
            </header>
          </li>
        )
      }}
    />
  )
}

function DeletedKeys({ root, prefix, by }: ListProps) {
  const { client } = useSession()
  const [versionToRestore, setVersionToRestore] = useState<VersionToRestore>()
  return (
    <>
      {versionToRestore !== undefined && (
        <RestoreVersionDialog
          store={root.store}
          versionToRestore={versionToRestore}
          close={() => setVersionToRestore(undefined)}
        />
      )}
      <PagedList
        queryDependencies={[root.store, prefix, by]}
        readRows={(limit, signal) =>
          Array.fromAsync(client.store(root.store).changedKeys({ prefix, by, deleted: true, limit, signal }))
        }
        emptyText="The history has no such deleted keys."
        renderRow={({ key, last, before }) => (
          <li key={key}>
            <header>
              <div>
                <a href={hrefOf('keys', root.store, key)}>{keyLabel(key)}</a>
                <br />
                <ChangeFacts change={last} />
              </div>
              {root.mayWrite && isRestorable(before) && (
                <button
                  type="button"
                  aria-label={`Restore ${keyLabel(key)}`}
                  onClick={() =>
                    setVersionToRestore({
                      change: { key, revision: last.revision },
                      sideOfChange: 'before',
                      revision: before.revision,
                      currentRevision: undefined,
                    })
                  }
                >
                  Restore
                </button>
              )}
            </header>
          </li>
        )}
      />
    </>
  )
}

function PagedList<Row>({
  queryDependencies,
  readRows,
  renderRow,
  emptyText,
}: {
  readonly queryDependencies: readonly unknown[]
  readonly readRows: (limit: number, signal: AbortSignal) => Promise<readonly Row[]>
  readonly renderRow: (row: Row) => ComponentChildren
  readonly emptyText: string
}) {
  const [limit, setLimit] = useState(pageSize)
  // The list does not refresh when other clients write, because rows would move just as the user clicks Undo.
  const {
    value: rows,
    failure,
    isLoading,
  } = useQuery((signal) => readRows(limit + 1, signal), [...queryDependencies, limit])
  if (failure !== undefined) return <Failure reason={failure} />
  if (rows === undefined || rows.length === 0)
    return <p class="empty">{isLoading ? 'Loading…' : emptyText}</p>
  return (
    <>
      <ol class="history" aria-busy={isLoading}>
        {rows.slice(0, limit).map(renderRow)}
      </ol>
      {rows.length > limit && (
        <button type="button" onClick={() => setLimit(limit * 2)}>
          Show more
        </button>
      )}
    </>
  )
}
