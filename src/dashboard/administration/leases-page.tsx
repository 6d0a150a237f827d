// The page about leases: lists them, shows the keys of one, and revokes it.

import { useCallback, useEffect, useState } from 'preact/hooks'
import type { LeaseDescription } from '../../sdk/index.ts'
import { Commands } from '../commands.tsx'
import { Confirmation } from '../confirmation.tsx'
import { Field } from '../field.tsx'
import { counted, formatNumber } from '../format.ts'
import { Lifetime } from '../keys/lifetime.tsx'
import { useLoaded } from '../loaded.ts'
import { useSession } from '../session.ts'
import { Table } from '../table.tsx'

const maxRows = 100
const maxShownKeys = 10

export function LeasesPage() {
  const { client } = useSession()
  const { value: leases, failure, reload } = useLoaded(useCallback(() => client.leases(), [client]))
  const [filter, setFilter] = useState('')
  const [chosen, setChosen] = useState<LeaseDescription>()
  useEffect(() => {
    // A long list is loaded less often.
    const timer = setTimeout(() => void reload(), 2000 + (leases?.length ?? 0))
    return () => clearTimeout(timer)
  }, [leases, reload])
  if (failure !== undefined) return <p class="failure">{failure}</p>
  if (leases === undefined) return <p class="quiet">Loading…</p>
  const found = leases.filter(({ lease, owner }) => lease.startsWith(filter) || owner.includes(filter))
  return (
    <>
      <h1>Leases</h1>
      <p>
        {counted(leases.length, 'lease')}. The keys of a lease vanish together when its owner stops renewing
        it.
      </p>
      {(leases.length > maxRows || filter !== '') && (
        <div class="editor">
          <Field label={`Filter by id or token (${maxRows} are shown)`} value={filter} set={setFilter} />
        </div>
      )}
      <Table
        rows={found.slice(0, maxRows)}
        idOf={({ lease }) => lease}
        columns={[
          { title: 'Lease', cell: ({ lease }) => <code>{lease}</code> },
          { title: 'Token', cell: ({ owner }) => owner },
          { title: 'Keys', isNumber: true, cell: ({ keyCount }) => formatNumber(keyCount) },
          { title: 'Lifetime', cell: ({ ttl }) => ttl },
          { title: 'Expires', cell: ({ expires }) => <Lifetime expires={new Date(expires)} /> },
        ]}
        actions={(lease) => (
          <button type="button" onClick={() => setChosen(lease)}>
            Inspect
          </button>
        )}
      />
      <Commands
        lines={[
          'trivet lease list',
          'trivet lease create --ttl 30s',
          'trivet set KEY VALUE --lease ID',
          'trivet lease revoke ID',
        ]}
      />
      {chosen !== undefined && (
        <Confirmation
          title={`A lease of ${chosen.owner}`}
          phrase={chosen.owner}
          verb="Revoke lease"
          close={() => setChosen(undefined)}
          onSubmit={async () => {
            await client.revokeLease(chosen.lease)
            await reload()
          }}
        >
          <LeasedKeys id={chosen.lease} />
        </Confirmation>
      )}
    </>
  )
}

function LeasedKeys({ id }: { readonly id: string }) {
  const { client } = useSession()
  const { value, failure } = useLoaded(useCallback(() => client.inspectLease(id), [client, id]))
  if (value === undefined) return <p class="quiet">{failure ?? 'Loading…'}</p>
  const shown = value.keys.slice(0, maxShownKeys)
  return (
    <>
      <ul>
        {shown.map(({ store, key }) => (
          <li key={`${store} ${key}`}>
            <code>{key}</code> in {store}
          </li>
        ))}
        {value.keyCount > shown.length && <li>and {formatNumber(value.keyCount - shown.length)} more</li>}
      </ul>
      <p>
        Revoking it deletes {counted(value.keyCount, 'key')} at once. Its owner notices at the next renewal.
      </p>
    </>
  )
}
