// The page about stores: creates, updates and drops them, and downloads a backup of the whole cluster.

import { useCallback, useState } from 'preact/hooks'
import { Commands, curl } from '../commands.tsx'
import { Confirmation } from '../confirmation.tsx'
import { Field } from '../field.tsx'
import { counted, formatBytes, formatNumber } from '../format.ts'
import { useLoaded } from '../loaded.ts'
import { addressOf } from '../route.ts'
import { useSession } from '../session.ts'
import { Table } from '../table.tsx'
import { downloadBackup } from './backup.ts'
import { Form } from './form.tsx'
import { draftOf, SettingsDialog, SettingsFields, settingsOf } from './store-settings.tsx'

export function StoresPage() {
  const { client, token } = useSession()
  const read = useCallback(() => client.stores(), [client])
  const { value: stores, failure, reload } = useLoaded(read)
  const [droppedName, setDroppedName] = useState<string>()
  const dropping = stores?.find((store) => store.name === droppedName)
  const [name, setName] = useState('')
  const [draft, setDraft] = useState(draftOf({}))
  const [editedName, setEditedName] = useState<string>()
  const editing = stores?.find((store) => store.name === editedName)
  const [progress, setProgress] = useState<string>()
  if (failure !== undefined) return <p class="failure">{failure}</p>
  if (stores === undefined) return <p class="quiet">Loading…</p>
  return (
    <>
      <h1>Stores</h1>
      <Table
        rows={stores}
        idOf={({ name }) => name}
        columns={[
          { title: 'Store', cell: ({ name }) => <a href={addressOf('keys', name)}>{name}</a> },
          {
            title: 'Keys',
            isNumber: true,
            cell: ({ keys = 0, maxKeys }) => ofQuota(formatNumber, keys, maxKeys),
          },
          {
            title: 'Size',
            isNumber: true,
            cell: ({ bytes = 0, maxBytes }) => ofQuota(formatBytes, bytes, maxBytes),
          },
          {
            title: 'Max value size',
            isNumber: true,
            cell: ({ maxValueBytes }) => formatBytes(maxValueBytes),
          },
          { title: 'Default key lifetime', cell: ({ ttl }) => ttl ?? 'no limit' },
          {
            title: 'History',
            cell: ({ history = 'none', historyFrom }) =>
              historyFrom === undefined
                ? history
                : `${history}, back to ${new Date(historyFrom.time).toLocaleString()}`,
          },
        ]}
        actions={(store) => (
          <>
            <button type="button" onClick={() => setEditedName(store.name)}>
              Settings
            </button>
            {store.name !== 'default' && (
              <button type="button" onClick={() => void reload().then(() => setDroppedName(store.name))}>
                Drop
              </button>
            )}
          </>
        )}
      />
      <div class="columns">
        <section>
          <h2>Create a store</h2>
          <Form
            verb="Create"
            onSubmit={async () => {
              await client.createStore({ name, ...settingsOf(draft) })
              setName('')
              setDraft(draftOf({}))
              await reload()
            }}
          >
            <Field label="Name" value={name} set={setName} required placeholder="sessions" />
            <SettingsFields draft={draft} setDraft={setDraft} />
          </Form>
        </section>
        <section>
          <h2>Back up</h2>
          <p>
            One file with all stores, keys and tokens as of one revision. Anyone with the file can read all
            values. <code>trivet restore</code> loads it into an empty cluster.
          </p>
          <Form
            verb="Download a backup"
            onSubmit={async () => {
              try {
                await downloadBackup(token, (bytes) => setProgress(formatBytes(bytes)))
              } finally {
                setProgress(undefined)
              }
            }}
          >
            {progress !== undefined && <p role="status">{progress} so far</p>}
          </Form>
        </section>
      </div>
      <Commands
        lines={[
          'trivet store list',
          'trivet store create sessions --ttl 1h',
          'trivet store update sessions --history 7d --max-bytes 1GiB',
          'trivet store drop sessions',
          'trivet backup today.backup',
          'trivet restore today.backup',
          curl('/v1/backup', '-o today.backup'),
        ]}
      />
      {editing !== undefined && (
        <SettingsDialog store={editing} close={() => setEditedName(undefined)} onSaved={reload} />
      )}
      {dropping !== undefined && (
        <Confirmation
          title="Drop a store"
          phrase={dropping.name}
          verb="Drop store"
          close={() => setDroppedName(undefined)}
          onSubmit={async () => {
            await client.dropStore(dropping.name)
            setDroppedName(undefined)
            await reload()
          }}
        >
          <p>
            <b>{dropping.name}</b> is deleted with its {counted(dropping.keys ?? 0, 'key')}, at once and on
            all members. Programs that use it are refused from then on. Only a backup can restore the keys.
          </p>
        </Confirmation>
      )}
    </>
  )
}

function ofQuota(format: (count: number) => string, used: number, quota: number | undefined): string {
  return quota === undefined ? format(used) : `${format(used)} of ${format(quota)}`
}
