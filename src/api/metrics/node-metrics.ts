// Defines which of the node's stats Prometheus sees, and under which names. `docs/operating.md` says
// which metrics to monitor.

import type { NodeMetrics, QueueLevel } from '../../node/status-api.ts'
import type { NodeStats } from '../../service/status.ts'
import { histogram, type Metric } from './durations.ts'

/** The stats that the HTTP server reports about itself. */
export type ServerStats = {
  /** The number of connected clients. */
  readonly connectionCount: number
  /** When the server's certificate expires, in seconds since 1970; undefined without TLS. */
  readonly certificateExpiryEpochSeconds: number | undefined
  readonly queues: readonly QueueLevel[]
}

type LabelledValue = { readonly value: number; readonly labels: Readonly<Record<string, string>> }

/**
 * Creates a gauge. If the value is undefined, the gauge has no series. It does not report 0, because an alert
 * would take that for a real measurement.
 */
export function gauge(
  name: string,
  help: string,
  valueOrSeries: number | boolean | readonly LabelledValue[] = [],
): Metric {
  const values =
    typeof valueOrSeries === 'object' ? valueOrSeries : [{ value: Number(valueOrSeries), labels: {} }]
  return { name, help, type: 'gauge', values, aggregator: 'sum' }
}

/** Creates a counter, whose value only grows while the process runs. */
export function counter(
  name: string,
  help: string,
  valueOrSeries: number | readonly LabelledValue[] = 0,
): Metric {
  return { ...gauge(name, help, valueOrSeries), type: 'counter' }
}

/** Returns one series for each value of a label. */
export function seriesBy(
  label: string,
  values: Iterable<readonly [string, number]>,
): readonly LabelledValue[] {
  return Array.from(values, ([name, value]) => ({ value, labels: { [label]: name } }))
}

function inSeconds(milliseconds: number | undefined): number | undefined {
  return milliseconds === undefined ? undefined : milliseconds / 1000
}

/**
 * Returns the node's metrics for one scrape, in the JSON form that prom-client's registries can aggregate.
 */
export function nodeMetrics(node: NodeStats, server: ServerStats): object[] {
  const { id, version, isReady, revision, metrics } = node
  return [
    gauge('trivet_info', 'Which node this is, and its version', [
      { value: 1, labels: { node: id, version } },
    ]),
    gauge('trivet_ready', 'Whether the node is ready, as /readyz reports', isReady),
    gauge('trivet_revision', 'The revision of the last write that this node has applied', revision),
    ...stateMetrics(node),
    ...raftMetrics(metrics),
    ...peerMetrics(metrics),
    ...healthMetrics(metrics),
    ...serverMetrics(metrics, server),
  ]
}

function stateMetrics({
  stores,
  apps,
  metrics: { leases, sessions, expiringTokens = [] },
}: NodeStats): object[] {
  const storeSizeSeries = (field: 'keys' | 'bytes') =>
    seriesBy(
      'store',
      stores.map((store) => [store.name, store[field]]),
    )
  const quotaSeries = [...stores, ...apps.map((app) => ({ ...app, name: `app:${app.id}` }))].flatMap(
    ({ name: store, keys, bytes, maxKeys, maxBytes }) => [
      ...(maxKeys === undefined ? [] : [{ value: keys / maxKeys, labels: { store, quota: 'maxKeys' } }]),
      ...(maxBytes === undefined ? [] : [{ value: bytes / maxBytes, labels: { store, quota: 'maxBytes' } }]),
    ],
  )
  return [
    gauge('trivet_store_keys', 'Keys of each store', storeSizeSeries('keys')),
    gauge('trivet_store_bytes', 'Keys and values of each store, in bytes', storeSizeSeries('bytes')),
    gauge(
      'trivet_store_history_bytes',
      'The history of each store that keeps one, in bytes',
      stores.flatMap(({ name: store, reach }) =>
        reach === undefined ? [] : [{ value: reach.bytes, labels: { store } }],
      ),
    ),
    gauge(
      'trivet_quota_usage_ratio',
      'The used part of each quota of a store, or of an app as app:<id>',
      quotaSeries,
    ),
    gauge('trivet_leases', 'Leases of the cluster', leases?.leases),
    gauge('trivet_leased_keys', 'Keys that are attached to a lease', leases?.keys),
    gauge(
      'trivet_sessions',
      'Open sessions of the cluster, in which clients number their writes',
      sessions?.sessions,
    ),
    gauge(
      'trivet_session_usage_ratio',
      'The used part of the fullest limit on the sessions of a token, a team or the cluster',
      sessions?.ratio,
    ),
    gauge(
      'trivet_token_expires_in_seconds',
      'The time left for the 100 tokens that expire next, without those that a service has minted',
      expiringTokens.map(({ name, leftMs }) => ({ value: leftMs / 1000, labels: { token: name } })),
    ),
  ]
}

function raftMetrics({ raft, log }: NodeMetrics): object[] {
  const memberCounts = raft && {
    voter: raft.voters,
    learner: raft.learners,
    'read-replica': raft.readReplicas,
  }
  return [
    gauge(
      'trivet_raft_role',
      '1 for the role that this node has',
      raft && seriesBy('role', [[raft.role, 1]]),
    ),
    gauge('trivet_raft_has_leader', 'Whether this node knows a leader', raft?.hasLeader ?? false),
    gauge('trivet_raft_term', 'The current term', raft?.term),
    gauge('trivet_raft_last_index', 'The index of the last entry in the log of this node', raft?.lastIndex),
    gauge(
      'trivet_raft_commit_index',
      'The index of the last entry that this node knows to be committed',
      raft?.commitIndex,
    ),
    gauge(
      'trivet_raft_applied_index',
      'The index of the last entry that this node has applied',
      raft?.lastApplied,
    ),
    gauge(
      'trivet_raft_members',
      'Members of the cluster, by kind',
      seriesBy('kind', Object.entries(memberCounts ?? {})),
    ),
    gauge('trivet_raft_is_read_replica', '1 if this node is a read replica', raft?.isReadReplica),
    counter('trivet_raft_elections_total', 'Elections that this node has begun', raft?.elections),
    counter(
      'trivet_raft_leader_changes_total',
      'Leader changes that this node has seen',
      raft?.leaderChanges,
    ),
    counter('trivet_wal_written_bytes_total', 'Bytes appended to the log', log?.writtenBytes),
    gauge('trivet_wal_retained_bytes', 'Size of the log, in bytes', log?.retainedBytes),
    gauge('trivet_wal_segments', 'Files of the log', log?.segments),
  ]
}

function peerMetrics({ network, snapshots }: NodeMetrics): object[] {
  return [
    counter('trivet_peer_sent_bytes_total', 'Bytes sent to peers over libp2p', network.sentBytes),
    counter(
      'trivet_peer_received_bytes_total',
      'Bytes received from peers over libp2p',
      network.receivedBytes,
    ),
    counter(
      'trivet_peer_dropped_messages_total',
      'Messages dropped because the outbox was full or the peer was not connected',
      network.droppedMessages,
    ),
    counter(
      'trivet_peer_refused_connections_total',
      'Connections refused because the peer is not a member',
      network.refusedConnections,
    ),
    counter(
      'trivet_peer_refused_streams_total',
      'Peer streams closed because of invalid messages',
      network.refusedStreams,
    ),
    gauge('trivet_peers_connected', 'Other members that are connected', network.connectedPeers),
    counter('trivet_snapshot_sent_bytes_total', 'Snapshot bytes sent to members', snapshots.sentBytes),
    counter(
      'trivet_snapshot_received_bytes_total',
      'Snapshot bytes received from members',
      snapshots.receivedBytes,
    ),
    counter('trivet_snapshots_installed_total', 'Snapshots installed', snapshots.installed),
  ]
}

function healthMetrics({
  openCheckpoints,
  longReads = 0,
  repairs,
  freeBytes,
  isDiskSlow,
  areLinksSlow,
  clocks,
}: NodeMetrics): object[] {
  const repairSeries = seriesBy('what', Object.entries({ log: repairs.log, state: repairs.state }))
  return [
    gauge(
      'trivet_frozen_states',
      'Earlier states that checkpoints and long reads keep open',
      openCheckpoints + longReads,
    ),
    counter('trivet_repairs_total', 'Repairs begun, by the corrupt part', repairSeries),
    gauge('trivet_disk_free_bytes', 'Free space on the disk of the data directory, in bytes', freeBytes),
    gauge(
      'trivet_disk_sick',
      '1 while the disk hangs, or is much slower than that of another voter',
      isDiskSlow,
    ),
    gauge(
      'trivet_links_slow',
      '1 while the links are much slower than those between other voters',
      areLinksSlow,
    ),
    gauge(
      'trivet_clock_offset_seconds',
      "How far this machine's clock is ahead of the median of the voters' clocks",
      inSeconds(clocks.clock),
    ),
    gauge(
      'trivet_time_offset_seconds',
      "How far the time that keys expire by is ahead of the median of the voters' clocks",
      inSeconds(clocks.time),
    ),
  ]
}

function serverMetrics(
  node: NodeMetrics,
  { queues, certificateExpiryEpochSeconds, connectionCount }: ServerStats,
): object[] {
  const seriesPerQueue = (field: 'size' | 'bound') =>
    [...node.queues, ...queues].map(({ queue, unit, peer = '', ...level }) => ({
      value: level[field],
      labels: { queue, unit, peer },
    }))
  return [
    gauge('trivet_queue_size', 'The size of each queue', seriesPerQueue('size')),
    gauge('trivet_queue_bound', 'The limit of each queue', seriesPerQueue('bound')),
    gauge(
      'trivet_tls_certificate_expiry_timestamp_seconds',
      'When the certificate that clients see, or an issuer in its file, expires, in seconds since 1970',
      certificateExpiryEpochSeconds,
    ),
    gauge('trivet_http_connections', 'Clients that are connected', connectionCount),
  ]
}

/** Returns the histogram of the durations of log appends, or nothing while the node has no log. */
export function logAppendMetrics({ log }: NodeMetrics): object[] {
  if (log === undefined) return []
  const { bounds, counts, count, sum } = log.appends
  const series = { labels: {}, bounds: bounds.map((ms) => ms / 1000), counts, count, sum: sum / 1000 }
  return [
    histogram('trivet_wal_append_duration_seconds', 'Time to write and sync an append to the log', [series]),
  ]
}
