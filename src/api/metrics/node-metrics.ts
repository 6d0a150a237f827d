// Which of the node's figures Prometheus sees, and under which names. `docs/operating.md` says what to watch.

import type { NodeMetrics, QueueLevel } from '../../node/node-api.ts'
import type { NodeFigures } from '../../service/status.ts'
import { quotaFigures } from './quota-metrics.ts'

/** What the figures of one scrape are read from. */
type FigureSources = NodeFigures & { readonly server: ServerFigures }

/** What the server reports of itself. */
export type ServerFigures = {
  /** Clients that are connected. */
  readonly connections: number
  /** When its certificate expires, in seconds since 1970; undefined without TLS. */
  readonly certificateExpiry: number | undefined
  readonly queues: readonly QueueLevel[]
}

type FigureValue = readonly [value: number, labels?: Readonly<Record<string, string>>]

export type Figure = {
  /** A counter only grows while the process lives. */
  readonly type: 'gauge' | 'counter'
  readonly name: string
  readonly help: string
  readonly labels?: readonly string[]
  readonly read: (seen: FigureSources) => readonly FigureValue[]
}

/** No readings while the node has no Raft core yet. */
function raft(read: (raft: NonNullable<NodeMetrics['raft']>) => readonly FigureValue[]): Figure['read'] {
  return ({ metrics }) => (metrics.raft === undefined ? [] : read(metrics.raft))
}

function log(read: (log: NonNullable<NodeMetrics['log']>) => number): Figure['read'] {
  return ({ metrics }) => (metrics.log === undefined ? [] : [[read(metrics.log)]])
}

function network(read: (network: NodeMetrics['network']) => number): Figure['read'] {
  return ({ metrics }) => [[read(metrics.network)]]
}

function allQueues({ metrics, server }: FigureSources): readonly QueueLevel[] {
  return [...metrics.queues, ...server.queues]
}

/** No reading while the value is unknown. */
function inSeconds(milliseconds: number | undefined): readonly FigureValue[] {
  return milliseconds === undefined ? [] : [[milliseconds / 1_000]]
}

function queueLabels({ queue, unit, peer = '' }: QueueLevel): Readonly<Record<string, string>> {
  return { queue, unit, peer }
}

export const figures: readonly Figure[] = [
  {
    type: 'gauge',
    name: 'trivet_info',
    help: 'Which node this is, and its version',
    labels: ['node', 'version'],
    read: ({ id, version }) => [[1, { node: id, version }]],
  },
  {
    type: 'gauge',
    name: 'trivet_ready',
    help: 'Whether the node is ready, as /readyz reports',
    read: ({ isReady }) => [[Number(isReady)]],
  },
  {
    type: 'gauge',
    name: 'trivet_revision',
    help: 'The revision of the state as applied here',
    read: ({ revision }) => [[revision]],
  },
  {
    type: 'gauge',
    name: 'trivet_store_keys',
    help: 'Keys of each store',
    labels: ['store'],
    read: ({ stores }) => stores.map(({ name, keys }) => [keys, { store: name }]),
  },
  {
    type: 'gauge',
    name: 'trivet_store_bytes',
    help: 'Keys and values of each store, in bytes',
    labels: ['store'],
    read: ({ stores }) => stores.map(({ name, bytes }) => [bytes, { store: name }]),
  },
  ...quotaFigures,
  {
    type: 'gauge',
    name: 'trivet_raft_role',
    help: '1 for the role that this node has',
    labels: ['role'],
    read: raft(({ role }) => [[1, { role }]]),
  },
  {
    type: 'gauge',
    name: 'trivet_raft_has_leader',
    help: 'Whether this node knows a leader',
    read: ({ metrics }) => [[Number(metrics.raft?.hasLeader ?? false)]],
  },
  {
    type: 'gauge',
    name: 'trivet_raft_term',
    help: 'The current term',
    read: raft(({ term }) => [[term]]),
  },
  {
    type: 'gauge',
    name: 'trivet_raft_last_index',
    help: 'The last entry of the log here',
    read: raft(({ lastIndex }) => [[lastIndex]]),
  },
  {
    type: 'gauge',
    name: 'trivet_raft_commit_index',
    help: 'The last entry known here to be committed',
    read: raft(({ commitIndex }) => [[commitIndex]]),
  },
  {
    type: 'gauge',
    name: 'trivet_raft_applied_index',
    help: 'The last entry applied here',
    read: raft(({ lastApplied }) => [[lastApplied]]),
  },
  {
    type: 'gauge',
    name: 'trivet_raft_members',
    help: 'Members of the cluster, by kind',
    labels: ['kind'],
    read: raft(({ voters, learners, readReplicas }) => [
      [voters, { kind: 'voter' }],
      [learners, { kind: 'learner' }],
      [readReplicas, { kind: 'read-replica' }],
    ]),
  },
  {
    type: 'gauge',
    name: 'trivet_raft_is_read_replica',
    help: '1 if this node is a read replica',
    read: raft(({ isReadReplica }) => [[Number(isReadReplica)]]),
  },
  {
    type: 'counter',
    name: 'trivet_raft_elections_total',
    help: 'Elections that this node has begun',
    read: raft(({ elections }) => [[elections]]),
  },
  {
    type: 'counter',
    name: 'trivet_raft_leader_changes_total',
    help: 'Leader changes that this node has seen',
    read: raft(({ leaderChanges }) => [[leaderChanges]]),
  },
  {
    type: 'counter',
    name: 'trivet_wal_written_bytes_total',
    help: 'Appended to the log, in bytes',
    read: log(({ writtenBytes }) => writtenBytes),
  },
  {
    type: 'gauge',
    name: 'trivet_wal_retained_bytes',
    help: 'Size of the log, in bytes',
    read: log(({ retainedBytes }) => retainedBytes),
  },
  {
    type: 'gauge',
    name: 'trivet_wal_segments',
    help: 'Files of the log',
    read: log(({ segments }) => segments),
  },
  {
    type: 'counter',
    name: 'trivet_peer_sent_bytes_total',
    help: 'Sent to peers over libp2p, in bytes',
    read: network(({ sentBytes }) => sentBytes),
  },
  {
    type: 'counter',
    name: 'trivet_peer_received_bytes_total',
    help: 'Received from peers over libp2p, in bytes',
    read: network(({ receivedBytes }) => receivedBytes),
  },
  {
    type: 'counter',
    name: 'trivet_peer_dropped_messages_total',
    help: 'Messages not sent: the outbox was full, or nobody was connected',
    read: network(({ droppedMessages }) => droppedMessages),
  },
  {
    type: 'counter',
    name: 'trivet_peer_refused_connections_total',
    help: 'Connections refused because the peer is not a member',
    read: network(({ refusedConnections }) => refusedConnections),
  },
  {
    type: 'counter',
    name: 'trivet_peer_refused_streams_total',
    help: 'Peer streams closed because of invalid messages',
    read: network(({ refusedStreams }) => refusedStreams),
  },
  {
    type: 'gauge',
    name: 'trivet_peers_connected',
    help: 'Other members that are connected',
    read: network(({ connectedPeers }) => connectedPeers),
  },
  {
    type: 'counter',
    name: 'trivet_snapshot_sent_bytes_total',
    help: 'Snapshot bytes sent to members',
    read: ({ metrics }) => [[metrics.snapshots.sentBytes]],
  },
  {
    type: 'counter',
    name: 'trivet_snapshot_received_bytes_total',
    help: 'Snapshot bytes received from members',
    read: ({ metrics }) => [[metrics.snapshots.receivedBytes]],
  },
  {
    type: 'counter',
    name: 'trivet_snapshots_installed_total',
    help: 'Snapshots installed',
    read: ({ metrics }) => [[metrics.snapshots.installed]],
  },
  {
    type: 'gauge',
    name: 'trivet_frozen_states',
    help: 'Frozen copies of the state that long reads hold open',
    read: ({ metrics }) => [[metrics.frozenStates]],
  },
  {
    type: 'counter',
    name: 'trivet_repairs_total',
    help: 'Repairs begun, by the corrupt part',
    labels: ['what'],
    read: ({ metrics }) => [
      [metrics.repairs.log, { what: 'log' }],
      [metrics.repairs.state, { what: 'state' }],
    ],
  },
  {
    type: 'gauge',
    name: 'trivet_disk_free_bytes',
    help: 'Free space on the disk of the data directory, in bytes',
    read: ({ metrics }) => [[metrics.freeBytes]],
  },
  {
    type: 'gauge',
    name: 'trivet_disk_sick',
    help: '1 while the disk hangs, or is much slower than that of another voter',
    read: ({ metrics }) => [[Number(metrics.isDiskSick)]],
  },
  {
    type: 'gauge',
    name: 'trivet_clock_offset_seconds',
    help: "How far this machine's clock is ahead of the median of the voters' clocks",
    read: ({ metrics }) => inSeconds(metrics.clocks.clock),
  },
  {
    type: 'gauge',
    name: 'trivet_time_offset_seconds',
    help: "How far the time that keys expire by is ahead of the median of the voters' clocks",
    read: ({ metrics }) => inSeconds(metrics.clocks.time),
  },
  {
    type: 'gauge',
    name: 'trivet_queue_size',
    help: 'The size of each queue',
    labels: ['queue', 'unit', 'peer'],
    read: (seen) => allQueues(seen).map((level) => [level.size, queueLabels(level)]),
  },
  {
    type: 'gauge',
    name: 'trivet_queue_bound',
    help: 'The limit of each queue',
    labels: ['queue', 'unit', 'peer'],
    read: (seen) => allQueues(seen).map((level) => [level.bound, queueLabels(level)]),
  },
  {
    type: 'gauge',
    name: 'trivet_tls_certificate_expiry_timestamp_seconds',
    help: 'When the certificate that clients see expires, in seconds since 1970',
    read: ({ server: { certificateExpiry } }) =>
      certificateExpiry === undefined ? [] : [[certificateExpiry]],
  },
  {
    type: 'gauge',
    name: 'trivet_http_connections',
    help: 'Clients that are connected',
    read: ({ server }) => [[server.connections]],
  },
]
