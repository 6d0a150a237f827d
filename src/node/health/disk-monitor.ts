// Compares the speed of this node's disk with the disks of the other voters. A slow disk raises an alarm, and
// a leader with a slow disk transfers leadership (rule 14).
//
// Leadership moves only to a voter whose disk is much faster. A fixed limit would move it in circles when all
// disks are slow.

import { majority } from '../../raft/quorum.ts'
import type { MemberId, PeerDisks } from '../../raft/types.ts'
import type { NodeContext } from '../context.ts'
import { logEvents } from '../model/log-events.ts'
import { spaceThresholds } from '../monitoring/free-space.ts'
import type { DiskWait, DiskWriteKind } from '../replica/disk-meter.ts'
import type { Replica } from '../replica/replica.ts'
import type { DiskReport, StatusMessage } from '../transport.ts'

type DiskMonitorOptions = NodeContext & { readonly replica: Replica }

/**
 * A sign that this node's disk is slow. If `isStalled` is true, a single write is overdue. Otherwise many
 * writes were slow.
 */
type SlowDiskSymptom = DiskWait & { readonly writeKind: DiskWriteKind; readonly isStalled: boolean }

/** One disk counts as much faster than another disk if its writes are at least this many times as fast. */
const minSpeedRatioOfFasterDisk = 4

/**
 * A disk counts as slow only if its writes take at least this many milliseconds. The limit for LevelDB
 * (`state`) is higher than the limit for the Raft log, because clients seldom wait for LevelDB's writes.
 */
const slowWriteMs = { log: 50, state: 250 } as const

/**
 * A write to LevelDB counts as stalled after this many milliseconds. The Raft core has its own limit for
 * writes to the log.
 */
const stateStallMs = 3000

/** A write that takes this many milliseconds counts as hung, whatever its size. */
const hungWriteMs = 10_000

/**
 * The pause between two attempts to transfer leadership, in milliseconds. The leader accepts no proposals
 * during an attempt.
 */
const transferRetryMs = 5000

/**
 * Keeps leadership from moving back and forth, because a disk may be slow only under a leader's load. A
 * member whose disk was slow while it led is remembered for `rememberMs`. During that time, leadership
 * returns to that member only after the current leader's disk has been slow for `delayMs`.
 */
const leadershipReturnTimes = { rememberMs: 600_000, delayMs: 60_000 } as const

/** A voter counts as keeping up with the log if it lags behind this node by at most this many ticks. */
const maxLagTicks = 4

/**
 * The alarm for a stalled write of the log. Earlier versions send no `DiskReport`, so their slow disks are
 * recognized by this text.
 */
const logStallAlarm = 'the disk has not answered for a second'

/** Whether the member with this status reports that its disk is slow. */
export function hasSlowDisk({ disk, alarms }: StatusMessage): boolean {
  return disk?.isSick ?? alarms.includes(logStallAlarm)
}

export class DiskMonitor implements PeerDisks {
  readonly #options: DiskMonitorOptions
  #slowDiskAlarm: { readonly alarm: string; readonly since: number } | undefined
  #wasDiskSlow = false
  #nextTransferAt = 0
  /** This node's applied index at each of the last ticks, oldest first. */
  #recentAppliedIndexes: readonly number[] = []
  /** When each voter was last seen as the leader with a slow disk. */
  readonly #ledWithSlowDiskAt = new Map<MemberId, number>()

  constructor(options: DiskMonitorOptions) {
    this.#options = options
  }

  /**
   * The disk problems that fail this node's liveness check. Unlike the alarms, they do not depend on the
   * speed of the other members' disks.
   */
  get livenessFailures(): readonly string[] {
    const { raft, diskMeter: disk } = this.#options.replica
    if (raft.isDiskStalled) return [logStallAlarm]
    if (disk.runningWait('state').ms < hungWriteMs) return []
    return [`the disk has not answered a write of the state for ${hungWriteMs / 1000} s`]
  }

  /** The alarms for an operator, in addition to `livenessFailures`. */
  get alarms(): readonly string[] {
    return this.#slowDiskAlarm === undefined || this.livenessFailures.length > 0
      ? []
      : [this.#slowDiskAlarm.alarm]
  }

  get report(): DiskReport {
    const { diskMeter: disk } = this.#options.replica
    const log = disk.reportedMs('log')
    const state = disk.reportedMs('state')
    return {
      isSick: this.#slowDiskAlarm !== undefined || this.livenessFailures.length > 0,
      writeMs: { ...(log === undefined ? {} : { log }), ...(state === undefined ? {} : { state }) },
    }
  }

  isSlow(peer: MemberId): boolean {
    const status = this.#options.status(peer)
    return status !== undefined && hasSlowDisk(status)
  }

  isFaster(peer: MemberId): boolean {
    const symptom = this.#pendingWriteSymptom('log')
    return this.#hasFasterDisk(peer, symptom) && this.#canVotersSaveVotesInTime(symptom)
  }

  /** Records when a member reports that it is the leader and has a slow disk. */
  onStatus(peer: MemberId, status: StatusMessage): void {
    if (status.role === 'leader' && hasSlowDisk(status))
      this.#ledWithSlowDiskAt.set(peer, this.#options.clock.monotonic())
  }

  /** Call this twice a second, before the status is sent. */
  tick(): void {
    const { replica, clock } = this.#options
    replica.diskMeter.sample()
    this.#recentAppliedIndexes = [...this.#recentAppliedIndexes, replica.raft.log.appliedIndex].slice(
      -maxLagTicks,
    )
    for (const [peer, at] of this.#ledWithSlowDiskAt) {
      if (clock.monotonic() - at > leadershipReturnTimes.rememberMs) this.#ledWithSlowDiskAt.delete(peer)
    }
    const symptom = this.#slowDiskSymptoms().find(
      (candidate) => this.#votersWithFasterDisk(candidate).length > 0,
    )
    this.#slowDiskAlarm = symptom && {
      alarm: slowDiskAlarm(symptom),
      since: this.#slowDiskAlarm?.since ?? clock.monotonic(),
    }
    this.#logAlarmChange()
    if (symptom !== undefined && replica.raft.role === 'leader') this.#transferToFasterVoter(symptom)
  }

  /**
   * Returns the current signs of a slow disk, the worst first. A stalled write to the Raft log is left out,
   * because the Raft core handles that itself.
   */
  #slowDiskSymptoms(): readonly SlowDiskSymptom[] {
    const { diskMeter: disk } = this.#options.replica
    const pendingStateWrite = this.#pendingWriteSymptom('state')
    const slowWriteSymptoms = (['log', 'state'] as const)
      .map((writeKind) => ({ ...disk.sustainedWait(writeKind), writeKind, isStalled: false }))
      .filter(({ writeKind, ms }) => ms >= slowWriteMs[writeKind])
    return pendingStateWrite.ms >= stateStallMs
      ? [pendingStateWrite, ...slowWriteSymptoms]
      : slowWriteSymptoms
  }

  #pendingWriteSymptom(writeKind: DiskWriteKind): SlowDiskSymptom {
    const { ms, unitMs: msPerStandardWrite } = this.#options.replica.diskMeter.runningWait(writeKind)
    return {
      writeKind,
      isStalled: true,
      ms,
      unitMs: ms >= hungWriteMs ? ms : msPerStandardWrite,
    }
  }

  /**
   * Returns the voters with a much faster disk. Only voters that keep up with the log count, because an idle
   * disk looks fast.
   */
  #votersWithFasterDisk(symptom: SlowDiskSymptom): readonly MemberId[] {
    const { self, replica } = this.#options
    return replica.raft.log.voters.filter((peer) => {
      const status = peer === self ? undefined : this.#options.status(peer)
      if (status === undefined || status.repairing || status.rebuilding !== undefined) return false
      return status.lastApplied >= (this.#recentAppliedIndexes[0] ?? 0) && this.#hasFasterDisk(peer, symptom)
    })
  }

  /**
   * Whether a peer's disk is much faster than this node's disk. There are two kinds of writes: to the Raft
   * log and to LevelDB. The peer must be much faster at the kind of write that is slow on this node, and not
   * much slower at the other kind.
   */
  #hasFasterDisk(
    peer: MemberId,
    { writeKind, ms, unitMs: msPerStandardWrite, isStalled }: SlowDiskSymptom,
  ): boolean {
    const { replica, status } = this.#options
    const writeMs = status(peer)?.disk?.writeMs ?? {}
    const peerWriteMs = writeMs[writeKind]
    // If the peer's disk speed is unknown, prefer the peer only when this node's disk fails the liveness
    // check.
    if (peerWriteMs === undefined) return isStalled && this.livenessFailures.length > 0 && !this.isSlow(peer)
    const otherWriteKind = writeKind === 'log' ? 'state' : 'log'
    const maxOtherWriteKindMs = Math.max(
      slowWriteMs[otherWriteKind],
      ms / minSpeedRatioOfFasterDisk,
      minSpeedRatioOfFasterDisk * (replica.diskMeter.reportedMs(otherWriteKind) ?? 0),
    )
    return (
      peerWriteMs * minSpeedRatioOfFasterDisk <= msPerStandardWrite &&
      (writeMs[otherWriteKind] ?? 0) <= maxOtherWriteKindMs
    )
  }

  /**
   * Whether a majority of the voters can write their votes to disk within the election timeout. Otherwise a
   * leadership transfer would leave the cluster without a leader, which is worse than a slow leader.
   */
  #canVotersSaveVotesInTime({ ms, isStalled }: SlowDiskSymptom): boolean {
    const { self, replica, status, electionMs } = this.#options
    const { voters } = replica.raft.log
    // If this leader's disk hangs, allow the voters any time to save their votes, because a slow election is
    // better than a hung leader.
    const timeoutMs = ms >= hungWriteMs ? Number.POSITIVE_INFINITY : electionMs
    // While this node's disk is stalled, count only peers whose disks are much faster. All disks may have
    // stalled at the same moment. A peer would then still seem slightly faster, because its last status
    // message is up to half a second old.
    const maxMs = isStalled ? Math.min(timeoutMs, ms / minSpeedRatioOfFasterDisk) : timeoutMs
    const fastVoters = voters.filter((peer) => {
      if (peer === self) return (replica.diskMeter.reportedMs('log') ?? 0) < maxMs
      const peerStatus = status(peer)
      // This node has no recent status from this voter. While this node's disk is stalled, assume that the
      // voter can vote, because it may still reach the next leader.
      return peerStatus === undefined ? isStalled : (peerStatus.disk?.writeMs.log ?? 0) < maxMs
    })
    return fastVoters.length >= majority(voters.length)
  }

  #transferToFasterVoter(symptom: SlowDiskSymptom): void {
    const { replica, status, name, clock, logger } = this.#options
    if (
      replica.status.isTransferringLeadership ||
      clock.monotonic() < this.#nextTransferAt ||
      !this.#canVotersSaveVotesInTime(symptom)
    )
      return
    const writeMs = (peer: MemberId) => status(peer)?.disk?.writeMs[symptom.writeKind] ?? hungWriteMs
    const [successor] = this.#votersWithFasterDisk(symptom)
      .filter((peer) => this.#canBeSuccessor(peer, symptom))
      .sort((a, b) => Number(this.isSlow(a)) - Number(this.isSlow(b)) || writeMs(a) - writeMs(b))
    if (successor === undefined || !replica.transferLeadership(successor)) return
    this.#nextTransferAt = clock.monotonic() + transferRetryMs
    logger.warn(
      { event: logEvents.slowDiskHandover, to: name(successor) },
      'handing leadership over to a voter with a faster disk',
    )
  }

  #canBeSuccessor(peer: MemberId, { isStalled }: SlowDiskSymptom): boolean {
    const { replica, status, clock } = this.#options
    const progress = replica.raft.progress?.get(peer)
    if (progress?.state !== 'replicate' || progress.isDisconnected) return false
    // If this node's disk has stalled, skip the remaining checks, because any working disk is better.
    if (isStalled) return true
    if (this.isSlow(peer) || (status(peer)?.freeBytes ?? 0) <= spaceThresholds.clear) return false
    return (
      !this.#ledWithSlowDiskAt.has(peer) ||
      clock.monotonic() - (this.#slowDiskAlarm?.since ?? clock.monotonic()) >= leadershipReturnTimes.delayMs
    )
  }

  #logAlarmChange(): void {
    const { logger } = this.#options
    const [alarm] = [...this.livenessFailures, ...this.alarms]
    if (alarm !== undefined && !this.#wasDiskSlow) logger.warn(alarm)
    if (alarm === undefined && this.#wasDiskSlow)
      logger.info('the alarm about the speed of the disk has ended')
    this.#wasDiskSlow = alarm !== undefined
  }
}

function slowDiskAlarm({ writeKind, ms }: SlowDiskSymptom): string {
  return `its disk is slow: a write of the ${writeKind} takes ${Math.round(ms)} ms, at least ${minSpeedRatioOfFasterDisk} times as long as on another voter`
}
