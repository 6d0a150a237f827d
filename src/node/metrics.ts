// Collects the metrics of a node from its parts, and counts elections and leader changes.

import type { Member, MemberId, RaftStatus } from '../raft/types.ts'
import { wallTimeOf } from '../store/model/times.ts'
import { refusedFrom } from '../store/model/token-expiry.ts'
import type { ActiveNode } from './active-node.ts'
import type { NodeApi } from './node-api.ts'
import type { NodeParts } from './parts.ts'
import type { Replica } from './replica/replica.ts'
import type { NodeMetrics, QueueLevel } from './status-api.ts'
import type { Storage } from './storage/storage.ts'
import type { TransportCounters } from './transport.ts'
import { laneBounds } from './wire/lanes.ts'

/**
 * The metrics report the expiry of at most this many tokens, because each token becomes a time series in
 * Prometheus.
 */
const maxExpiringTokens = 100

/** Counts elections and leader changes by observing the status of the Raft replica. */
export class ElectionCounter {
  #elections = 0
  #leaderChanges = 0
  #role: RaftStatus['role'] = 'follower'
  /** The last leader that was known. */
  #leader: MemberId | undefined

  observe({ role, leader }: RaftStatus): void {
    const isCandidate = role === 'preCandidate' || role === 'candidate'
    const wasCandidate = this.#role === 'preCandidate' || this.#role === 'candidate'
    // A sole voter goes from follower to leader without being seen as a candidate.
    const wonWithoutCandidacy = role === 'leader' && this.#role === 'follower'
    if ((isCandidate && !wasCandidate) || wonWithoutCandidacy) this.#elections += 1
    this.#role = role
    if (leader === undefined || leader === this.#leader) return
    this.#leaderChanges += 1
    this.#leader = leader
  }

  get counts(): { readonly elections: number; readonly leaderChanges: number } {
    return { elections: this.#elections, leaderChanges: this.#leaderChanges }
  }
}

/**
 * Returns the current metrics of a node. The metrics of parts that do not exist
 * yet are undefined or zero.
 */
export function gatherMetrics(
  parts: NodeParts,
  activeNode: ActiveNode | undefined,
  electionCounter: ElectionCounter,
  { time, state: { offsets } }: Pick<NodeApi, 'time' | 'state'>,
): NodeMetrics {
  const { transport, storage, clusterTime, spaceMonitor, watchHub, name } = parts
  const members = parts.members.currentMembers
  const { replica, supervisor, speedMonitor } = activeNode ?? {}
  const { outboxes, ...counters } = transport.counters()
  const repairs = storage.recentRepairs
  return {
    raft:
      replica === undefined
        ? undefined
        : { ...raftStats(replica, members, transport.self), ...electionCounter.counts },
    log: logStats(storage),
    network: {
      ...counters,
      connectedPeers: members.filter(({ peer }) => transport.isConnected(peer)).length,
    },
    snapshots: supervisor?.snapshots ?? { sentBytes: 0, receivedBytes: 0, installed: 0 },
    openCheckpoints: storage.logAndState?.machine.copies.openCheckpoints ?? 0,
    longReads: storage.logAndState?.machine.reads.longReadCount() ?? 0,
    leases: storage.logAndState?.machine.catalog.leaseUsage,
    sessions: storage.logAndState?.machine.catalog.sessionUsage,
    expiringTokens: storage.logAndState?.machine.catalog.expiringTokens(maxExpiringTokens).map((token) => ({
      name: token.name,
      leftMs: refusedFrom(token, offsets) - wallTimeOf(time, offsets),
    })),
    repairs: {
      log: repairs.filter(({ what }) => what === 'log').length,
      state: repairs.filter(({ what }) => what !== 'log').length,
    },
    queues: [
      ...(replica?.queues ?? []),
      ...watchHub.queues,
      ...outboxes.map((outbox) => outboxLevel(outbox, name)),
    ],
    freeBytes: spaceMonitor.freeBytes,
    isDiskSlow: speedMonitor?.diskReport.isSick ?? false,
    areLinksSlow: speedMonitor?.linkReport.isSlow ?? false,
    clocks: { clock: clusterTime.clockAheadMs, time: clusterTime.wallTimeAheadMs(offsets) },
  }
}

type RaftStats = Omit<NonNullable<NodeMetrics['raft']>, 'elections' | 'leaderChanges'>

function raftStats(replica: Replica, members: readonly Member[], self: string): RaftStats {
  const { role, leader, term, lastIndex, commitIndex, appliedIndex } = replica.status
  const voters = members.filter(({ voter }) => voter).length
  const readReplicas = members.filter(({ readOnly }) => readOnly)
  return {
    role,
    hasLeader: leader !== undefined,
    term,
    lastIndex,
    commitIndex,
    lastApplied: appliedIndex,
    voters,
    learners: members.length - voters - readReplicas.length,
    readReplicas: readReplicas.length,
    isReadReplica: readReplicas.some(({ peer }) => peer === self),
  }
}

function logStats(storage: Storage): NodeMetrics['log'] {
  const wal = storage.log?.wal
  if (wal === undefined) return undefined
  const { durations, bytes, segments } = wal.counters()
  return {
    appends: durations,
    writtenBytes: bytes,
    retainedBytes: wal.bytesAfter(wal.base.index),
    segments,
  }
}

function outboxLevel(
  { peer, lane, bytes }: TransportCounters['outboxes'][number],
  name: (peer: MemberId) => string,
): QueueLevel {
  return {
    queue: `outbox ${lane}`,
    peer: name(peer),
    unit: 'bytes',
    size: bytes,
    bound: laneBounds[lane].outboxBytes,
  }
}
