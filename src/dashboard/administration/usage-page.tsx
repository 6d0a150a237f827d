// The page about usage: which prefixes take the space, and which tokens cause the load.

import { unlistedSizeOf } from '../../protocol/levels.ts'
import { usageRows } from '../../protocol/usage.ts'
import { Commands } from '../commands.tsx'
import { Failure } from '../failure.tsx'
import { formatBytes, formatCount, formatNumber } from '../format.ts'
import { keyLabel, plainTokenName } from '../key-label.ts'
import { PageHeader } from '../page-header.tsx'
import { useQuery } from '../query.ts'
import { type KeyTreeRoot, noAccessText, rootOf, useDefaultRoot, useRoots } from '../roots.ts'
import { hrefOf } from '../route.ts'
import { useSession } from '../session.ts'
import { StoreSelect } from '../store-select.tsx'
import { Table } from '../table.tsx'

const maxRows = 20

export function UsagePage({ urlParts }: { readonly urlParts: readonly string[] }) {
  const { type } = useSession().me.principal
  return (
    <>
      <PageHeader
        title="Usage"
        description="Which prefixes take the space, and which tokens cause the load."
      />
      {type !== 'monitor' && <SizesSection urlParts={urlParts} />}
      {(type === 'admin' || type === 'monitor') && <TokenLoadSection />}
      <Commands
        lines={['trivet usage', 'trivet usage --store STORE --prefix PREFIX', 'trivet usage --only load']}
      />
    </>
  )
}

function SizesSection({ urlParts: [store, requestedPrefix] }: { readonly urlParts: readonly string[] }) {
  const { value: roots, failure } = useRoots()
  const largestRoot = useDefaultRoot(roots ?? [])
  if (roots === undefined) return <Failure reason={failure} />
  const root = store === undefined ? largestRoot : rootOf(roots, store, requestedPrefix)
  if (root === undefined) return <p class="card empty">{noAccessText}</p>
  const prefix = requestedPrefix ?? root.prefix
  const parentPrefix = root.prefix + prefix.slice(root.prefix.length, -1).replace(/[^/:]*$/, '')
  return (
    <section class="card">
      <h2>Size by prefix</h2>
      <div class="bar">
        <StoreSelect page="usage" showsSizes roots={roots} chosenRoot={root} />
        {prefix !== root.prefix && (
          <>
            <code>{keyLabel(prefix)}</code>
            <a href={hrefOf('usage', root.store, parentPrefix)}>One level up</a>
          </>
        )}
      </div>
      <PrefixSizes key={`${root.store}/${prefix}`} store={root.store} prefix={prefix} />
    </section>
  )
}

/**
 * Shows the number and size of the keys for each sub-prefix. The table is not refreshed periodically, because
 * a count scans every key. Leaving the page aborts the count.
 */
function PrefixSizes({ store, prefix }: Pick<KeyTreeRoot, 'store' | 'prefix'>) {
  const { client } = useSession()
  const { value: keyCount, failure } = useQuery(
    (signal) => client.store(store).count({ prefix, delimiter: ['/', ':'], limit: maxRows, signal }),
    [store, prefix],
  )
  if (keyCount === undefined)
    return failure === undefined ? <p class="quiet">Counting…</p> : <Failure reason={failure} />
  const unlistedSize = unlistedSizeOf(keyCount)
  return (
    <>
      <p class="quiet">
        {formatCount(keyCount.count, 'key')} with {formatBytes(keyCount.bytes)} of keys and values, at
        revision {formatNumber(keyCount.revision)}. Counting reads every key, which shows as your token's load
        for a minute.
      </p>
      <Table
        narrowLayout="scrolling"
        rows={[
          ...(keyCount.prefixes ?? []),
          ...(unlistedSize.count > 0 ? [{ ...unlistedSize, prefix: '' }] : []),
        ]}
        idOf={(row) => row.prefix}
        columns={[
          {
            title: 'Prefix',
            renderCell: (row) =>
              row.prefix === '' ? (
                'Other keys'
              ) : (
                <a href={hrefOf('usage', store, row.prefix)}>{keyLabel(row.prefix)}</a>
              ),
          },
          { title: 'Keys', isNumber: true, renderCell: ({ count }) => formatNumber(count) },
          { title: 'Size', isNumber: true, renderCell: ({ bytes }) => formatBytes(bytes) },
          {
            title: 'Share',
            isHiddenWhenNarrow: true,
            renderCell: ({ bytes }) => <ShareBar share={bytes / Math.max(1, keyCount.bytes)} />,
          },
        ]}
      />
    </>
  )
}

function ShareBar({ share }: { readonly share: number }) {
  return (
    <>
      <progress value={share} aria-hidden="true" /> {Math.round(100 * share)} %
    </>
  )
}

function TokenLoadSection() {
  const { client, me } = useSession()
  const { value: clusterUsage, failure } = useQuery(
    (signal) => client.usage({ limit: maxRows, signal }),
    [client],
    {
      trigger: 'pause',
      pauseMs: 2000,
    },
  )
  const formatRate = (value: number) => (value > 0 && value < 10 ? value.toFixed(1) : formatNumber(value))
  if (clusterUsage === undefined) return <Failure reason={failure} />
  return (
    <section class="card">
      <h2>Load by token</h2>
      <p class="quiet">
        Keys and value bytes on {clusterUsage.nodes.join(', ')}. Rates cover the last minute, totals the time
        since each node started.
      </p>
      <Failure reason={failure} />
      {clusterUsage.missing.length > 0 && (
        <p class="failure">Without {clusterUsage.missing.join(', ')}: down or not upgraded.</p>
      )}
      <Table
        narrowLayout="scrolling"
        rows={usageRows(clusterUsage)}
        idOf={({ token }) => token}
        columns={[
          {
            title: 'Token',
            renderCell: ({ token }) => (
              <>
                <span title={token}>{keyLabel(plainTokenName(token))}</span>{' '}
                {token === me.principal.name && <small>yours</small>}
              </>
            ),
          },
          { title: 'Reads/s', isNumber: true, renderCell: ({ perSecond }) => formatRate(perSecond.reads) },
          { title: 'Writes/s', isNumber: true, renderCell: ({ perSecond }) => formatRate(perSecond.writes) },
          {
            title: 'Bytes read/s',
            isNumber: true,
            isHiddenWhenNarrow: true,
            renderCell: ({ perSecond }) => formatBytes(perSecond.readBytes),
          },
          {
            title: 'Bytes written/s',
            isNumber: true,
            isHiddenWhenNarrow: true,
            renderCell: ({ perSecond }) => formatBytes(perSecond.writtenBytes),
          },
          {
            title: 'Total reads',
            isNumber: true,
            isHiddenWhenNarrow: true,
            renderCell: ({ total }) => formatNumber(total.reads),
          },
          {
            title: 'Total writes',
            isNumber: true,
            isHiddenWhenNarrow: true,
            renderCell: ({ total }) => formatNumber(total.writes),
          },
        ]}
      />
    </section>
  )
}
