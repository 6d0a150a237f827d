// The Cluster page: an overview of the cluster's health, size, recent changes and latency.

import type { ClusterDescription, MemberDescription } from '../../sdk/index.ts'
import { Commands, curl } from '../commands.tsx'
import { formatBytes, formatCount, formatMilliseconds, formatNumber } from '../format.ts'
import { useQuery } from '../query.ts'
import { type KeyTreeRoot, useRoots } from '../roots.ts'
import { useSession } from '../session.ts'
import { Table } from '../table.tsx'
import { useRerenderOnSample } from './cluster-poller.ts'
import { ErrorTable } from './error-table.tsx'
import { EventList } from './event-list.tsx'
import { isUnreachable } from './events.ts'
import { mayBeIsolated } from './health.ts'
import { HealthSummary } from './health-summary.tsx'
import { LoadCharts } from './load-charts.tsx'
import { RecentChanges } from './recent-changes.tsx'
import { roleName, roleOf, TimeLine } from './time-line.tsx'

export function ClusterPage() {
  const { cluster, health, events, samples, lastMinute } = useRerenderOnSample(useSession().clusterPoller)
  const { value: roots } = useRoots()
  if (cluster === undefined || health === undefined) return <p class="quiet">Loading…</p>
  const memberIds = cluster.members.map(({ id }) => id)
  return (
    <div class="overview">
      <HealthSummary cluster={cluster} health={health} lastMinute={lastMinute} />
      <Totals cluster={cluster} roots={roots} />
      <div class="columns">
        <MemberTable cluster={cluster} />
        {roots !== undefined && roots.length > 0 && <RecentChanges roots={roots} />}
      </div>
      {typeof lastMinute === 'object' && <ErrorTable {...lastMinute} />}
      {events.length > 0 && (
        <div class="columns">
          <TimeLine samples={samples} members={memberIds} />
          <EventList events={events} />
        </div>
      )}
      <LoadCharts samples={samples} members={memberIds} />
      <Commands lines={['trivet status', curl('/v1/cluster')]} />
    </div>
  )
}

function sum(values: readonly (number | undefined)[]): number {
  return values.reduce((total: number, value) => total + (value ?? 0), 0)
}

/** The highest p99 latency among these load reports, in milliseconds. */
function highestP99Of(loads: readonly ({ readonly p99?: number } | undefined)[]): number | undefined {
  const values = loads.map((load) => load?.p99).filter((value) => value !== undefined)
  return values.length === 0 ? undefined : Math.max(...values)
}

/**
 * Shows the totals of keys, bytes, reads and writes. `roots` has the stores with their sizes. It stays
 * undefined while the cluster has no quorum, because the list of stores cannot be read then.
 */
function Totals({
  cluster: { members },
  roots,
}: {
  readonly cluster: ClusterDescription
  readonly roots: readonly KeyTreeRoot[] | undefined
}) {
  const rootsWithSizes = roots?.filter(({ storeKeyCount: keys }) => keys !== undefined)
  const { client, me } = useSession()
  // Only an admin may list the Mattermost apps, whose keys are in no store.
  const { value: apps = [] } = useQuery(
    async (signal) => (me.principal.type === 'admin' ? client.apps({ signal }) : []),
    [client, me],
    { trigger: 'writes', pauseMs: 5000 },
  )
  const sizes = rootsWithSizes && [
    ...rootsWithSizes.map(({ storeKeyCount: keys, storeBytes: bytes }) => ({ keys, bytes })),
    ...apps,
  ]
  const appsNote = apps.length === 0 ? '' : ` and ${formatCount(apps.length, 'app')}`
  const sizeTiles = [
    {
      title: 'Keys',
      value: sizes && formatNumber(sum(sizes.map(({ keys }) => keys))),
      note: rootsWithSizes && `in ${formatCount(rootsWithSizes.length, 'store')}${appsNote}`,
    },
    {
      title: 'Size',
      value: sizes && formatBytes(sum(sizes.map(({ bytes }) => bytes))),
      note: 'of keys and values',
    },
  ]
  const rateTileOf = (operationKind: 'reads' | 'writes', title: string) => {
    const loads = members.map(({ load }) => load?.[operationKind])
    const perSecond = sum(loads.map((load) => load?.perSecond))
    const p99 = perSecond === 0 ? undefined : highestP99Of(loads)
    const note = p99 === undefined ? 'per second' : `per second, p99 ${formatMilliseconds(p99)}`
    return { title, value: formatNumber(perSecond), note }
  }
  // Omits the size totals if the token has no grant for a whole store, because the node then reports no
  // sizes.
  const tiles = [
    ...(sizes?.length === 0 ? [] : sizeTiles),
    rateTileOf('reads', 'Reads'),
    rateTileOf('writes', 'Writes'),
  ]
  return (
    <dl class="totals">
      {tiles.map(({ title, value = '–', note }) => (
        <div key={title} class="card">
          <dt>{title}</dt>
          <dd>
            <b>{value}</b> <small>{note}</small>
          </dd>
        </div>
      ))}
    </dl>
  )
}

function MemberState({
  member,
  cluster,
}: {
  readonly member: MemberDescription
  readonly cluster: ClusterDescription
}) {
  if (isUnreachable(member))
    return <span class="tag down">{mayBeIsolated(cluster) ? 'unreachable' : 'down'}</span>
  if (member.alarms.length > 0)
    return <span class="tag degraded">{formatCount(member.alarms.length, 'alarm')}</span>
  return <span class="tag healthy">up</span>
}

function MemberTable({ cluster }: { readonly cluster: ClusterDescription }) {
  return (
    <section class="card" aria-label="Members">
      <h2>Members</h2>
      <Table
        narrowLayout="scrolling"
        rows={cluster.members}
        idOf={({ id }) => id}
        columns={[
          {
            title: 'Member',
            renderCell: ({ id, self, http }, memberIndex) => (
              <>
                <i class={`dot member-${memberIndex % 7}`} /> {id}{' '}
                <small class="address">{self ? 'this node' : new URL(http).host}</small>
              </>
            ),
          },
          { title: 'State', renderCell: (member) => <MemberState member={member} cluster={cluster} /> },
          {
            title: 'Role',
            renderCell: (member) =>
              isUnreachable(member) ? '–' : <span class={`role ${roleOf(member)}`}>{roleName(member)}</span>,
          },
          {
            title: 'Lag',
            tooltip: 'Log entries not yet applied',
            isNumber: true,
            renderCell: ({ lag }) => (lag === undefined ? '–' : formatNumber(lag)),
          },
          {
            title: 'Latency',
            tooltip: '99th percentile of reads and writes',
            isNumber: true,
            isHiddenWhenNarrow: true,
            renderCell: ({ load }) => formatMilliseconds(highestP99Of([load?.reads, load?.writes])),
          },
          {
            title: 'Disk free',
            isNumber: true,
            renderCell: ({ freeBytes }) => (freeBytes === undefined ? '–' : formatBytes(freeBytes)),
          },
          { title: 'Version', isHiddenWhenNarrow: true, renderCell: ({ version }) => version ?? '–' },
        ]}
      />
    </section>
  )
}
