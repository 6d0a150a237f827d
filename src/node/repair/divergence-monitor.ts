// Detects when the state of this node differs from the states of other members, and decides which side is
// wrong (`safety.md`, rule 9).

import type { MemberId } from '../../raft/types.ts'
import type { StateMachine } from '../../store/state-machine.ts'
import type { NodeContext } from '../context.ts'
import { logEvents } from '../model/log-events.ts'
import type { Replica } from '../replica/replica.ts'
import type { Storage } from '../storage/storage.ts'
import type { StatusMessage } from '../transport.ts'
import { chooseResultToActOn, DigestComparison } from './digest-comparison.ts'

/**
 * A node sends no snapshots while its digest conflicts with another member's digest. It resumes if that
 * member stays silent for this many milliseconds, because the operator has presumably stopped it.
 */
const digestConflictTimeoutMs = 60_000

type DivergenceMonitorOptions = Pick<NodeContext, 'self' | 'name' | 'clock' | 'logger'> & {
  readonly storage: Pick<Storage, 'unconfirmedCopyMarker'>
  readonly replica: Pick<Replica, 'raft'>
  /** Whether a snapshot is being received. */
  readonly isReceivingSnapshot: () => boolean
  /** Called when a majority of the voters agrees on a digest that differs from this node's digest. */
  readonly onDiverged: (why: string) => void
}

export class DivergenceMonitor {
  readonly #options: DivergenceMonitorOptions
  /**
   * The members' digests (hashes of the whole state), of two kinds that are compared separately. Digests are
   * comparable only at the same log index. `periodic` digests are taken at fixed indexes, by every
   * release, but may be minutes apart. `recent` digests are the timed digests, which busy members share, and
   * those of each member's last write to LevelDB, which idle members share.
   */
  readonly #digests: { readonly periodic: DigestComparison; readonly recent: DigestComparison }
  /**
   * Set while the states differ and no majority agrees: the alarm, the members that differ, and when one of
   * them last sent a status.
   */
  #digestDispute: { readonly alarm: string; readonly peers: Set<MemberId>; lastStatusAt: number } | undefined
  /**
   * The members that have received their data as a snapshot, and whose digest no other member has confirmed
   * yet. They do not count towards a majority, because a snapshot repeats any corruption of its sender.
   */
  readonly #membersWithUnconfirmedSnapshot = new Set<MemberId>()
  /**
   * The last applied index that each member has reported. If the index falls, the member has lost some or all
   * of its data.
   */
  readonly #appliedIndexes = new Map<MemberId, number>()
  /**
   * The index of this state at its first comparison. A snapshot contains its sender's last periodic digest,
   * which may be older than the sender's error. So no digest before this index confirms a copy.
   */
  #firstComparedIndex: number | undefined

  constructor(options: DivergenceMonitorOptions) {
    const { self } = options
    this.#options = options
    this.#digests = { periodic: new DigestComparison(self), recent: new DigestComparison(self) }
  }

  /** The alarm for an operator while the states differ and no majority agrees; otherwise undefined. */
  get alarm(): string | undefined {
    return this.#digestDispute?.alarm
  }

  /** Why this state must not be sent to another member; undefined if it may be sent. */
  get snapshotRefusal(): string | undefined {
    const dispute = this.#digestDispute
    const isDigestConflictActive =
      dispute !== undefined &&
      this.#options.clock.monotonic() < dispute.lastStatusAt + digestConflictTimeoutMs
    return isDigestConflictActive ? dispute.alarm : undefined
  }

  /** Forgets this node's earlier digests. Call this when a snapshot has replaced the state. */
  stateReplaced(): void {
    this.#forget(this.#options.self)
    this.#firstComparedIndex = undefined
    this.#digestDispute = undefined
  }

  /** Records the digests in a member's status. */
  onStatus(peer: MemberId, { digest, writtenDigest, isCopy, lastApplied }: StatusMessage): void {
    if (isCopy) this.#membersWithUnconfirmedSnapshot.add(peer)
    else this.#membersWithUnconfirmedSnapshot.delete(peer)
    if (lastApplied < (this.#appliedIndexes.get(peer) ?? 0)) this.#forget(peer)
    this.#appliedIndexes.set(peer, lastApplied)
    if (this.#digestDispute?.peers.has(peer))
      this.#digestDispute.lastStatusAt = this.#options.clock.monotonic()
    if (digest !== undefined) this.#digests.periodic.record(peer, digest)
    if (writtenDigest !== undefined) this.#digests.recent.record(peer, writtenDigest)
  }

  /** Compares the digests of this state with those that the members have reported. */
  compare(machine: StateMachine): void {
    const { self, storage, name, logger } = this.#options
    const { voters } = this.#options.replica.raft.log
    const { periodic, recent } = this.#digests
    if (machine.periodicDigest !== undefined) periodic.recordOwn(machine.periodicDigest)
    if (machine.timedDigest !== undefined) recent.recordOwn(machine.timedDigest)
    recent.recordOwn(machine.digest)
    if (storage.unconfirmedCopyMarker.isSet) this.#membersWithUnconfirmedSnapshot.add(self)
    else this.#membersWithUnconfirmedSnapshot.delete(self)
    this.#firstComparedIndex ??= machine.digest.index
    const result = chooseResultToActOn(
      periodic.compare(voters, this.#membersWithUnconfirmedSnapshot, this.#firstComparedIndex),
      recent.compare(voters, this.#membersWithUnconfirmedSnapshot),
    )
    if (result.type === 'diverged') {
      if (!this.#matchesLeadersLog) return
      const message = `The state on this disk is corrupt: its digest at entry ${result.index} is not that of a majority.`
      logger.error({ event: logEvents.stateDiverged }, message)
      this.#options.onDiverged(message)
    } else if (result.type === 'disputed') {
      const message =
        `the members' states differ at entry ${result.index}, and no majority of them agrees, so neither this state nor that of ` +
        `${result.peers.map(name).join(', ')} is copied`
      if (this.#digestDispute === undefined) logger.error(message)
      const lastStatusAt = this.#digestDispute?.lastStatusAt ?? this.#options.clock.monotonic()
      this.#digestDispute = { alarm: message, peers: new Set(result.peers), lastStatusAt }
    } else {
      // End the conflict if the digests agree again, or if none of the differing members is a voter any more.
      // A missing digest alone does not end it, because the member may only be offline.
      if (result.type === 'agreed' || !voters.some((peer) => this.#digestDispute?.peers.has(peer)))
        this.#digestDispute = undefined
      if (result.type === 'agreed' && result.isConfirmed) this.#removeSnapshotCopyMarker()
    }
  }

  #forget(peer: MemberId): void {
    this.#digests.periodic.forget(peer)
    this.#digests.recent.forget(peer)
    this.#digestDispute?.peers.delete(peer)
  }

  /**
   * Whether this node's log is known to match the leader's log, because it has committed an entry of the
   * leader's term. Only then do different digests prove corruption. Otherwise the nodes may have applied
   * different entries (rule 9).
   */
  get #matchesLeadersLog(): boolean {
    const { leader, log, term } = this.#options.replica.raft
    return leader !== undefined && log.term(log.commitIndex) === term
  }

  /**
   * Removes the file `copied`, which marks this node's data as an unconfirmed snapshot. If the removal fails,
   * the next comparison tries again.
   */
  #removeSnapshotCopyMarker(): void {
    const { storage, logger } = this.#options
    if (!storage.unconfirmedCopyMarker.isSet || this.#options.isReceivingSnapshot()) return
    storage.unconfirmedCopyMarker
      .remove()
      .catch((err: unknown) =>
        logger.warn({ err }, 'could not record that other members have confirmed the state'),
      )
  }
}
