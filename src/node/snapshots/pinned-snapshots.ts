// Keeps snapshots open (pinned) while other members read them.

import type { Clock } from '../../runtime/clock.ts'
import type { StateMachine } from '../../store/state-machine.ts'

/**
 * A snapshot that no member has read for this many milliseconds is closed, because it keeps old LevelDB files
 * on the disk.
 */
const idleTimeoutMs = 600_000

/** A snapshot is reused for another receiver while it is at most this many milliseconds old. */
const maxReuseAgeMs = 30_000

export type PinnableSnapshot = { readonly index: number; close(): Promise<void> }

type PinnedSnapshot<Snapshot> = {
  readonly machine: StateMachine
  readonly snapshot: Snapshot
  readonly pinnedAt: number
  usedAt: number
}

export class PinnedSnapshots<Snapshot extends PinnableSnapshot> {
  readonly #machine: () => StateMachine | undefined
  readonly #clock: Clock
  readonly #createSnapshot: (machine: StateMachine) => Promise<Snapshot>
  #pinnedSnapshots: PinnedSnapshot<Snapshot>[] = []
  #pendingPin: Promise<Snapshot> | undefined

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

  /** Pins a new snapshot, or returns a pinned snapshot that is at most half a minute old. */
  async pin(): Promise<Snapshot> {
    const machine = this.#machine()
    const reusableSnapshot = this.#pinnedSnapshots.find(
      (pinned) => pinned.machine === machine && this.#clock.monotonic() - pinned.pinnedAt < maxReuseAgeMs,
    )
    if (reusableSnapshot !== undefined) return reusableSnapshot.snapshot
    this.#pendingPin ??= this.#pinNew(machine).finally(() => {
      this.#pendingPin = undefined
    })
    return this.#pendingPin
  }

  /**
   * Returns the pinned snapshot at this log index, and restarts its idle timeout. Throws if it is no longer
   * pinned.
   */
  getAndKeepAlive(index: number): Snapshot {
    const pinned = this.#pinnedSnapshots.find(({ snapshot }) => snapshot.index === index)
    if (pinned === undefined) throw new Error(`A snapshot at ${index} is no longer available here.`)
    pinned.usedAt = this.#clock.monotonic()
    return pinned.snapshot
  }

  /** Closes idle snapshots, and the snapshots of a state that was replaced. Call this periodically. */
  tick(): void {
    const now = this.#clock.monotonic()
    const machine = this.#machine()
    const isNeeded = (pinned: PinnedSnapshot<Snapshot>) =>
      pinned.machine === machine && now - pinned.usedAt < idleTimeoutMs
    for (const pinned of this.#pinnedSnapshots) if (!isNeeded(pinned)) void closeSnapshot(pinned)
    this.#pinnedSnapshots = this.#pinnedSnapshots.filter(isNeeded)
  }

  /** Closes all snapshots. Call it before the state is closed. */
  async close(): Promise<void> {
    const pinned = this.#pinnedSnapshots
    this.#pinnedSnapshots = []
    await Promise.all(pinned.map(closeSnapshot))
  }

  async #pinNew(machine: StateMachine | undefined): Promise<Snapshot> {
    if (machine === undefined) throw new Error('This node has no intact state to send.')
    const snapshot = await this.#createSnapshot(machine)
    this.#pinnedSnapshots.push({
      machine,
      snapshot,
      pinnedAt: this.#clock.monotonic(),
      usedAt: this.#clock.monotonic(),
    })
    return snapshot
  }
}

async function closeSnapshot({ snapshot }: { readonly snapshot: PinnableSnapshot }): Promise<void> {
  // Ignore the error of a snapshot that was already closed together with its state.
  await snapshot.close().catch(() => 'closed')
}
