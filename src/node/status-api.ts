// What a node reports about itself and its cluster through `NodeApi.report`: status, health and metrics.

import type { ReceivedAlarm } from '../protocol/alarms.ts'
import type { NearLimit } from '../protocol/cluster.ts'
import type { Finding, MemberReport, Progress } from '../protocol/diagnosis.ts'
import type { UpgradeDescription } from '../protocol/upgrade.ts'
import type { Role } from '../raft/types.ts'
import type { DurationCounts } from '../runtime/duration-histogram.ts'
import type { LocalState } from '../store/model/reads.ts'
import type { AppStatus, StoreStatus } from '../store/model/stores.ts'
import type { LogTime } from '../store/model/times.ts'
import type { Token } from '../store/model/tokens.ts'
import type { Digest } from '../store/rows/rows.ts'
import type { Loads } from './monitoring/load-meter.ts'

type HealthReport = {
  readonly notReadyReasons: readonly string[]
  readonly livenessFailures: readonly string[]
  readonly notReadyReport: NotReadyReport | undefined
}

/**
 * The result types of `NodeApi.report`, by the name of the report. `LocalNode` and `LocalState` describe each
 * report.
 */
export type NodeReports = {
  readonly cluster: ClusterStatus
  readonly health: HealthReport
  readonly metrics: NodeMetrics
  readonly nearLimits: readonly NearLimit[]
  readonly tokens: readonly Token[]
  readonly stores: readonly StoreStatus[]
  readonly apps: readonly AppStatus[]
  readonly listBytes: LocalState['listBytes']
}

/** Why a node is not ready, and how much data it has. `trivet recover` compares that data between members. */
export type NotReadyReport = {
  readonly finding: Finding
  readonly member: MemberReport
  readonly progress?: Progress
}

export type MemberStatus = {
  readonly id: string
  readonly peer: string
  readonly http: string
  readonly p2p: string
  /**
   * The host and port where the member serves Redis clients. Undefined if it serves none, or has sent no
   * status recently.
   */
  readonly redis?: string | undefined
  /** `unknown` if the member has sent no status recently. */
  readonly role: Role | 'learner' | 'unknown'
  readonly voter: boolean
  /**
   * True for a read replica. Its `role` is reported as `learner`, because released clients reject a role that
   * they do not know.
   */
  readonly readOnly?: boolean
  readonly version: string | undefined
  readonly term: number | undefined
  readonly commitIndex: number | undefined
  readonly lastApplied: number | undefined
  /**
   * How many committed entries the member had not yet applied when its last status arrived. The number is the
   * highest commit index that this node knew then, minus the member's applied index.
   */
  readonly lag: number | undefined
  /**
   * False while the member runs with a new or restored Raft log that the cluster has not accepted yet. The
   * member cannot vote until then.
   */
  readonly admitted?: boolean | undefined
  readonly healthy: boolean
  /** The texts of `alarmDetails`. */
  readonly alarms: readonly string[]
  /** The member's alarms with their codes. Absent if it has none. */
  readonly alarmDetails?: readonly ReceivedAlarm[]
  /** The latest digest of the member's state. All members have the same digest at the same log index. */
  readonly digest: Digest | undefined
  /**
   * The free bytes of the disk that holds the member's data directory. This and the next two fields are
   * undefined if the member has sent no status recently.
   */
  readonly freeBytes?: number | undefined
  /** The id of the leader, as far as this member knows. */
  readonly leader?: string | undefined
  /** The member's client reads and writes in the last two seconds. */
  readonly load?: Loads | undefined
  /** The snapshot that the member is receiving. A snapshot as rows has no `totalBytes`. */
  readonly snapshot?: {
    readonly index: number
    readonly receivedBytes: number
    readonly totalBytes?: number
    readonly isVerifying: boolean
  }
  readonly self: boolean
}

export type ClusterStatus = {
  readonly cluster: string
  readonly id: string
  /** The id of the leader, if it is known. */
  readonly leader: string | undefined
  readonly term: number
  readonly revision: number
  readonly members: readonly MemberStatus[]
  /**
   * The problems that the diagnosis has found, each with the steps that solve it. The most severe problem
   * comes first.
   */
  readonly findings: readonly Finding[]
  readonly upgrade?: UpgradeDescription
}

/** The current size of a queue, and its limit (`safety.md`, rule 25). */
export type QueueLevel = {
  readonly queue: string
  /** The member that the queue belongs to, if there is one such queue for each member. */
  readonly peer?: string
  readonly unit: 'bytes' | 'requests'
  readonly size: number
  readonly bound: number
}

/** The counters and gauges of a node. Counters start at 0 with the process. Durations are in milliseconds. */
export type NodeMetrics = {
  /** `raft` and `log` are undefined until the node has bootstrapped or joined a cluster. */
  readonly raft:
    | {
        readonly role: Role
        readonly hasLeader: boolean
        readonly term: number
        readonly lastIndex: number
        readonly commitIndex: number
        readonly lastApplied: number
        /** How many elections this node has started. */
        readonly elections: number
        /** How often this node has learned of another leader. */
        readonly leaderChanges: number
        readonly voters: number
        readonly learners: number
        readonly readReplicas: number
        readonly isReadReplica: boolean
      }
    | undefined
  /** The metrics of the write-ahead log. An append is one write with its sync. */
  readonly log:
    | {
        readonly appends: DurationCounts
        readonly writtenBytes: number
        /** The current size of the log on the disk. */
        readonly retainedBytes: number
        readonly segments: number
      }
    | undefined
  readonly network: {
    readonly sentBytes: number
    readonly receivedBytes: number
    readonly droppedMessages: number
    readonly refusedConnections: number
    readonly refusedStreams: number
    readonly connectedPeers: number
  }
  readonly snapshots: {
    readonly sentBytes: number
    readonly receivedBytes: number
    readonly installed: number
  }
  readonly openCheckpoints: number
  /** The number of listings, counts and snapshots of watches that pin an earlier state. */
  readonly longReads?: number
  /**
   * The tokens that expire next, with their remaining time in milliseconds. Tokens that another token has
   * created (minted) are left out.
   */
  readonly expiringTokens?: readonly { readonly name: string; readonly leftMs: number }[] | undefined
  /** The number of leases and of their keys; undefined while the node has no state. */
  readonly leases?: { readonly leases: number; readonly keys: number } | undefined
  /** The open sessions, and the used part of their fullest limit; undefined while the node has no state. */
  readonly sessions?: { readonly sessions: number; readonly ratio: number } | undefined
  readonly repairs: { readonly log: number; readonly state: number }
  readonly queues: readonly QueueLevel[]
  /** The free bytes of the disk that holds the data directory. */
  readonly freeBytes: number
  /** Whether the disk hangs, or is much slower than that of another voter. */
  readonly isDiskSlow: boolean
  readonly areLinksSlow: boolean
  readonly clocks: ClockOffsets
}

/**
 * How far this node's clock and the cluster time are ahead of the median of the voters' clocks, in
 * milliseconds. An offset is undefined while too few clocks are known.
 */
export type ClockOffsets = {
  /** The offset of this node's wall clock. */
  readonly clock: number | undefined
  /** The offset of the cluster's wall time. It stays within a second, except under a hold. */
  readonly time: LogTime | undefined
}
