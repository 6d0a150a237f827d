// Computes a mirror's `age`, an upper bound on how old its state is.
//
// The watch stream cannot show that the mirror is current, because its node may lag or be cut off, and its
// events may be delayed on the way. So the mirror also makes linearizable reads. If a read that began at time
// T returns revision R, then R includes every write that was acknowledged before T. A mirror that has reached
// R was therefore current at T. This file calls such a read a confirmation.

/**
 * A point in time, by the monotonic clock and by the wall clock. Both are needed, because the monotonic clock
 * stops while a machine is suspended, and the wall clock can be set back.
 */
export type Instant = { readonly monotonic: number; readonly wall: number }

/** A linearizable read that began at `readStartedAt` has returned `revision`. */
type FreshnessConfirmation = { readonly readStartedAt: Instant; readonly revision: number }

const maxPendingConfirmations = 8

export function currentInstant(): Instant {
  return { monotonic: performance.now(), wall: Date.now() }
}

function millisecondsSince({ monotonic, wall }: Instant): number {
  return Math.max(performance.now() - monotonic, Date.now() - wall)
}

export class MirrorAge {
  #lastKnownUpToDateAt = currentInstant()
  /** The linearizable reads whose revision the mirror has not reached yet, oldest first. */
  #pendingConfirmations: FreshnessConfirmation[] = []

  get milliseconds(): number {
    return millisecondsSince(this.#lastKnownUpToDateAt)
  }

  /**
   * For how many milliseconds the mirror has been known to be behind the cluster. 0 if it is not known to be
   * behind.
   */
  get behindMs(): number {
    const [oldestConfirmation] = this.#pendingConfirmations
    return oldestConfirmation === undefined ? 0 : millisecondsSince(oldestConfirmation.readStartedAt)
  }

  /**
   * Records a linearizable read of the cluster's revision. The mirror's age drops only later, when
   * `recordRevision` reports that the mirror has reached that revision.
   */
  addConfirmation(confirmation: FreshnessConfirmation): void {
    // Appends the read. If the list is full, the read replaces the newest item instead. The oldest items are
    // kept, because a lagging mirror will reach their revisions first.
    this.#pendingConfirmations.splice(maxPendingConfirmations - 1, 1, confirmation)
  }

  recordRevision(revision: number): void {
    if (this.#pendingConfirmations.length === 0) return
    for (const confirmation of this.#pendingConfirmations) {
      const isNewer = confirmation.readStartedAt.monotonic > this.#lastKnownUpToDateAt.monotonic
      if (isNewer && confirmation.revision <= revision) this.#lastKnownUpToDateAt = confirmation.readStartedAt
    }
    this.#pendingConfirmations = this.#pendingConfirmations.filter(
      (confirmation) => confirmation.revision > revision,
    )
  }

  /**
   * Forgets the reads whose revision the mirror has not reached. Call it before a reload, because the cluster
   * may have been replaced, and its revisions would then mean other states.
   */
  clearPending(): void {
    this.#pendingConfirmations = []
  }
}
