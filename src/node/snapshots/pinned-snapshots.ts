// Keeps snapshots open (pinned) while other members read them.

import type { MemberId } from '../../raft/types.ts'
import type { Clock } from '../../runtime/clock.ts'
import type { StateMachine } from '../../store/state-machine.ts'

/**
 * A snapshot that no member has read for this many milliseconds is closed, because it keeps old LevelDB files
 * on the disk.
 */
export const maxTransferPauseMs = 600_000

/**
 * The shorter limit on a nearly full disk, and for a snapshot that no member has begun to read. A member
 * without room asks only to learn the size.
 */
const shortIdleTimeoutMs = 60_000

/** A snapshot is reused for another receiver while it is at most this many milliseconds old. */
const maxReuseAgeMs = 30_000

export type PinnableSnapshot = { readonly index: number; close(): Promise<void> }

type PinnedSnapshot<Snapshot> = {
  readonly machine: StateMachine
  readonly snapshot: Snapshot
  readonly pinnedAt: number
  /** Each member reads one snapshot. Two snapshots can have the same index, but different files. */
  readonly readers: Set<MemberId>
  usedAt: number
  wasRead: boolean
}

export class PinnedSnapshots<Snapshot extends PinnableSnapshot> {
  readonly #machine: () => StateMachine | undefined
  readonly #clock: Clock
  readonly #createSnapshot: (machine: StateMachine) => Promise<Snapshot>
  #pinnedSnapshots: PinnedSnapshot<Snapshot>[] = []
  #pendingPin: Promise<PinnedSnapshot<Snapshot>> | undefined

  /** `machine` returns the state machine, if its state is known to be intact. */
  constructor(options: {
    readonly machine: () => StateMachine | undefined
    readonly clock: Clock
    readonly createSnapshot: (machine: StateMachine) => Promise<Snapshot>
  }) {
    this.#machine = options.machine
    this.#clock = options.clock
    this.#createSnapshot = options.createSnapshot
  }

  /** The log indexes of all pinned snapshots. */
  get indexes(): readonly number[] {
    return this.#pinnedSnapshots.map(({ snapshot }) => snapshot.index)
  }

  /**
   * Pins a new snapshot, or returns a pinned snapshot that is at most half a minute old. It replaces the
   * reader's earlier snapshot, so that a member which begins again and again cannot fill the disk.
   */
  async pin(reader: MemberId): Promise<Snapshot> {
    const pinned = await this.#recentOrNew()
    for (const { readers } of this.#pinnedSnapshots) readers.delete(reader)
    pinned.readers.add(reader)
    pinned.usedAt = this.#clock.monotonic()
    return pinned.snapshot
  }

  async #recentOrNew(): Promise<PinnedSnapshot<Snapshot>> {
    const machine = this.#machine()
    const reusableSnapshot = this.#pinnedSnapshots.find(
      (pinned) => pinned.machine === machine && this.#clock.monotonic() - pinned.pinnedAt < maxReuseAgeMs,
    )
    if (reusableSnapshot !== undefined) return reusableSnapshot
    this.#pendingPin ??= this.#pinNew(machine).finally(() => {
      this.#pendingPin = undefined
    })
    return this.#pendingPin
  }

  /**
   * Returns the reader's snapshot at this log index, and restarts its idle timeout. Throws if it is no longer
   * pinned.
   */
  getAndKeepAlive(reader: MemberId, index: number): Snapshot {
    const pinned = this.#pinnedSnapshots.find(
      ({ snapshot, readers }) => snapshot.index === index && readers.has(reader),
    )
    if (pinned === undefined) throw new Error(`A snapshot at ${index} is no longer available here.`)
    pinned.wasRead = true
    pinned.usedAt = this.#clock.monotonic()
    return pinned.snapshot
  }

  /** Closes idle snapshots, and the snapshots of a state that was replaced. Call this periodically. */
  tick(isLowOnSpace: boolean): void {
    const now = this.#clock.monotonic()
    const machine = this.#machine()
    const isNeeded = (pinned: PinnedSnapshot<Snapshot>) =>
      pinned.machine === machine &&
      pinned.readers.size > 0 &&
      now - pinned.usedAt < (pinned.wasRead && !isLowOnSpace ? maxTransferPauseMs : shortIdleTimeoutMs)
    for (const pinned of this.#pinnedSnapshots) if (!isNeeded(pinned)) void closeSnapshot(pinned)
    this.#pinnedSnapshots = this.#pinnedSnapshots.filter(isNeeded)
  }

  /** Closes all snapshots. Call it before the state is closed. */
  async close(): Promise<void> {
    const pinned = this.#pinnedSnapshots
    this.#pinnedSnapshots = []
    await Promise.all(pinned.map(closeSnapshot))
  }

  async #pinNew(machine: StateMachine | undefined): Promise<PinnedSnapshot<Snapshot>> {
    if (machine === undefined) throw new Error('This node has no intact state to send.')
    const snapshot = await this.#createSnapshot(machine)
    const now = this.#clock.monotonic()
    const readers = new Set<MemberId>()
    const pinned = { machine, snapshot, readers, pinnedAt: now, usedAt: now, wasRead: false }
    this.#pinnedSnapshots.push(pinned)
    return pinned
  }
}

async function closeSnapshot({ snapshot }: { readonly snapshot: PinnableSnapshot }): Promise<void> {
  // Ignore the error of a snapshot that was already closed together with its state.
  await snapshot.close().catch(() => 'closed')
}
