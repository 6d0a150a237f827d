// The Leases page: lists the leases, shows the keys of a lease, and revokes a lease.

import { useState } from 'preact/hooks'
import type { LeaseDescription } from '../../sdk/index.ts'
import { Commands } from '../commands.tsx'
import { Confirmation } from '../confirmation.tsx'
import { Failure } from '../failure.tsx'
import { formatCount, formatNumber } from '../format.ts'
import { keyLabel } from '../key-label.ts'
import { RemainingTtl } from '../keys/remaining-ttl.tsx'
import { PageHeader } from '../page-header.tsx'
import { PagedTable } from '../paged-table.tsx'
import { useQuery } from '../query.ts'
import { useSession } from '../session.ts'

export function LeasesPage() {
  const { client } = useSession()
  const { value: leases, failure } = useQuery((signal) => client.leases({ signal }), [client], {
    trigger: 'changes',
    pauseMs: 2000,
  })
  const [inspectedLease, setInspectedLease] = useState<LeaseDescription>()
  if (leases === undefined)
    return failure === undefined ? <p class="quiet">Loading…</p> : <Failure reason={failure} />
  return (
    <>
      <PageHeader
        title="Leases"
        description="The keys of a lease vanish together when its owner stops renewing it."
      />
      <Failure reason={failure} />
      <PagedTable
        rows={leases}
        rowNoun="lease"
        searchableTextsOf={({ lease, owner }) => [lease, owner]}
        idOf={({ lease }) => lease}
        columns={[
          { title: 'Lease', renderCell: ({ lease }) => <code>{lease}</code> },
          { title: 'Token', renderCell: ({ owner }) => owner },
          { title: 'Keys', isNumber: true, renderCell: ({ keyCount }) => formatNumber(keyCount) },
          { title: 'TTL', renderCell: ({ ttl }) => ttl },
          { title: 'Expires', renderCell: ({ expires }) => <RemainingTtl expires={new Date(expires)} /> },
        ]}
        renderActions={(lease) => (
          <button type="button" onClick={() => setInspectedLease(lease)}>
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
      {inspectedLease !== undefined && (
        <Confirmation
          title={`A lease of ${inspectedLease.owner}`}
          textToConfirm={inspectedLease.owner}
          submitLabel="Revoke lease"
          close={() => setInspectedLease(undefined)}
          onSubmit={() => client.revokeLease(inspectedLease.lease)}
        >
          <p>
            Its id is <code>{inspectedLease.lease}</code>.
          </p>
          <LeasedKeys id={inspectedLease.lease} />
        </Confirmation>
      )}
    </>
  )
}

function LeasedKeys({ id }: { readonly id: string }) {
  const { client } = useSession()
  // The lease is loaded once, and again only if an outage made the request fail. Regular refreshes would make
  // the dialog show the error "no such lease" right after the user has revoked the lease.
  const { value: leaseDetails, failure } = useQuery((signal) => client.inspectLease(id, { signal }), [id], {
    trigger: 'outage',
  })
  if (leaseDetails === undefined) return <p class="quiet">{failure ?? 'Loading…'}</p>
  const shownKeys = leaseDetails.keys
  return (
    <>
      {/* A long list scrolls, so it must be focusable by keyboard. */}
      <ul class="leased-keys" aria-label="Keys" tabIndex={shownKeys.length > 5 ? 0 : undefined}>
        {shownKeys.map(({ store, key }) => (
          <li key={`${store} ${key}`}>
            <code>{keyLabel(key)}</code> in {store}
          </li>
        ))}
        {leaseDetails.keyCount > shownKeys.length && (
          <li>and {formatNumber(leaseDetails.keyCount - shownKeys.length)} more</li>
        )}
      </ul>
      <p>
        Revoking it deletes {formatCount(leaseDetails.keyCount, 'key')} at once, and any that are added before
        you confirm. Its owner notices at the next renewal.
      </p>
    </>
  )
}
