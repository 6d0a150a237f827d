// The history of a store or prefix: its latest changes with their authors, and its deleted keys.

import type { ComponentChildren } from 'preact'
import { useState } from 'preact/hooks'
import type { ChangedKey } from '../../../sdk/index.ts'
import { Choice } from '../../choice.tsx'
import { Failure } from '../../failure.tsx'
import { Field } from '../../field.tsx'
import { counted, errorMessage } from '../../format.ts'
import { keyLabel } from '../../key-label.ts'
import { addressOf } from '../../route.ts'
import { type Root, useSession } from '../../session.ts'
import { useQuery } from '../query.ts'
import { ChangeFacts, When } from './change-facts.tsx'
import { readGroups } from './change-groups.ts'
import { isRestorable, restoreVersion } from './restore-version.ts'
import { RevertDialog, type RevertFields } from './revert-dialog.tsx'

type Props = { readonly root: Root; readonly prefix: string; readonly changed: () => void }
type ListProps = Props & { readonly by: string | undefined }

const views = { changes: 'Changes', deleted: 'Deleted keys' }
const pageSize = 20

export function PrefixHistory({ root, prefix: initial, changed }: Props) {
  const [view, setView] = useState<keyof typeof views>('changes')
  // A field, because the tree has no folder for a prefix whose keys are all deleted.
  const [prefix, setPrefix] = useState(initial)
  const [by, setBy] = useState('')
  const [reverting, setReverting] = useState<RevertFields>()
  const shared = { root, prefix, by: by.trim() || undefined, changed }
  return (
    <section aria-label="History">
      <h2>
        History{' '}
        {root.historyFrom !== undefined && (
          <small>
            since <When time={new Date(root.historyFrom.time)} />
          </small>
        )}
      </h2>
      <div class="bar filters">
        <Choice label="Show" names={views} selected={view} onSelect={setView} />
        <Field label="Prefix" value={prefix} set={setPrefix} placeholder="all keys" />
        <Field label="Token" value={by} set={setBy} placeholder="any" />
        {root.mayWrite && (
          <button type="button" onClick={() => setReverting({ prefix, by, to: '' })}>
            Revert…
          </button>
        )}
      </div>
      {view === 'changes' ? <Changes {...shared} revert={setReverting} /> : <DeletedKeys {...shared} />}
      {reverting !== undefined && (
        <RevertDialog
          store={root.store}
          initial={reverting}
          changed={changed}
          close={() => setReverting(undefined)}
        />
      )}
    </section>
  )
}

function Changes({
  root,
  prefix,
  by,
  revert,
}: ListProps & { readonly revert: (fields: RevertFields) => void }) {
  const { client } = useSession()
  return (
    <PagedList
      inputs={[client, root, prefix, by]}
      read={(count, signal) =>
        readGroups(client.store(root.store), { prefix, by, count, signal }, root.historyFrom?.revision ?? 0)
      }
      empty="The history has no such changes."
      render={({ changes: [first, ...others], hasMore }) => (
        <li key={first.revision}>
          <header>
            <div>
              <a href={addressOf('keys', root.store, first.key)}>{keyLabel(first.key)}</a>
              {others.length > 0 &&
                ` and ${hasMore ? 'at least ' : ''}${counted(others.length + Number(hasMore), 'other key')}`}
              <br />
              <ChangeFacts
                change={first}
                verb={others.some(({ type }) => type !== first.type) ? 'changed' : undefined}
              />
            </div>
            {root.mayWrite && first.by !== undefined && (
              <button
                type="button"
                onClick={() => revert({ prefix, by: first.by ?? '', to: String(first.revision - 1) })}
              >
                Undo from here…
              </button>
            )}
          </header>
        </li>
      )}
    />
  )
}

function DeletedKeys({ root, prefix, by, changed }: ListProps) {
  const { client } = useSession()
  const [failure, setFailure] = useState<string>()
  const restore = async ({ key, last }: ChangedKey) => {
    const done = restoreVersion(
      client.store(root.store),
      { key, revision: last.revision },
      'before',
      undefined,
    )
    setFailure(await done.then(() => undefined, errorMessage))
    changed()
  }
  return (
    <>
      <Failure reason={failure} />
      <PagedList
        inputs={[client, root, prefix, by]}
        read={(limit, signal) =>
          Array.fromAsync(client.store(root.store).changedKeys({ prefix, by, deleted: true, limit, signal }))
        }
        empty="The history has no such deleted keys."
        render={(row) => (
          <li key={row.key}>
            <header>
              <div>
                <a href={addressOf('keys', root.store, row.key)}>{keyLabel(row.key)}</a>
                <br />
                <ChangeFacts change={row.last} />
              </div>
              {root.mayWrite && isRestorable(row.before) && (
                <button
                  type="button"
                  aria-label={`Restore ${keyLabel(row.key)}`}
                  onClick={() => void restore(row)}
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
  inputs,
  read,
  render,
  empty,
}: {
  readonly inputs: readonly unknown[]
  readonly read: (limit: number, signal: AbortSignal) => Promise<readonly Row[]>
  readonly render: (row: Row) => ComponentChildren
  readonly empty: string
}) {
  const [limit, setLimit] = useState(pageSize)
  const {
    value: rows,
    failure,
    isLoading,
  } = useQuery((signal) => read(limit + 1, signal), [...inputs, limit])
  if (failure !== undefined) return <Failure reason={failure} />
  if (rows === undefined || rows.length === 0) return <p class="quiet">{isLoading ? 'Loading…' : empty}</p>
  return (
    <>
      <ol class="history" aria-busy={isLoading}>
        {rows.slice(0, limit).map(render)}
      </ol>
      {rows.length > limit && (
        <button type="button" onClick={() => setLimit(limit * 2)}>
          Show more
        </button>
      )}
    </>
  )
}
