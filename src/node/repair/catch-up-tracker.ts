// Tracks the members that catch up from a snapshot, so that the log is kept for them (`safety.md`, rule 26).
// Every node does this, because the sender need not be the leader, and the leader may change.

import type { MemberId } from '../../raft/types.ts'
import type { Clock } from '../../runtime/clock.ts'
import { spaceThresholds } from '../monitoring/free-space.ts'
import { maxTransferPauseMs } from '../snapshots/pinned-snapshots.ts'
import type { StatusMessage } from '../transport.ts'

/** The most batches of the log that are kept for a catch-up. Each takes 28 bytes of memory. */
const maxKeptBatches = 4_000_000

type CatchUp = {
  /** The member needs the log after this index. */
  readonly index: number
  readonly progressAt: number
  /** False once the member's own log has passed the snapshot. */
  readonly needsSnapshot: boolean
  readonly receivedBytes?: number
}

export type LogAndDisk = {
  /** The log begins after this index. */
  readonly baseIndex: number
  readonly bytesAfter: (index: number) => number
  readonly batchesAfter: (index: number) => number
  /** How much of the log is kept for any member that lags. */
  readonly maxLogBytes: number
  readonly freeBytes: number
}

export class CatchUpTracker {
  readonly #clock: Pick<Clock, 'monotonic'>
  readonly #catchUps = new Map<MemberId, CatchUp>()

  constructor(clock: Pick<Clock, 'monotonic'>) {
    this.#clock = clock
  }

  onStatus(peer: MemberId, { snapshot, commitIndex }: Pick<StatusMessage, 'snapshot' | 'commitIndex'>): void {
    const known = this.#catchUps.get(peer)
    if (snapshot === undefined && known === undefined) return
    const progressAt = this.#clock.monotonic()
    // A member that only repairs its state keeps receiving entries, so its log may be ahead of the snapshot.
    if (snapshot !== undefined && snapshot.index > commitIndex) {
      const { index, receivedBytes, isVerifying } = snapshot
      // A verification has no time limit, because its duration grows with the data.
      if (isVerifying || index !== known?.index || receivedBytes !== known.receivedBytes)
        this.#catchUps.set(peer, { index, progressAt, needsSnapshot: true, receivedBytes })
    } else if (known !== undefined && commitIndex > known.index) {
      this.#catchUps.set(peer, { index: commitIndex, progressAt, needsSnapshot: false })
    }
  }

  /**
   * Returns the indexes after which the log must be kept for these members, and forgets the catch-ups that
   * have ended.
   */
  keptIndexes(members: readonly MemberId[], log: LogAndDisk): readonly number[] {
    const indexes: number[] = []
    for (const [peer, { index, progressAt, needsSnapshot }] of this.#catchUps) {
      const bytes = log.bytesAfter(index)
      const hasCaughtUp = !needsSnapshot && bytes < log.maxLogBytes / 2
      if (hasCaughtUp || index < log.baseIndex || !members.includes(peer)) {
        this.#catchUps.delete(peer)
        continue
      }
      const isAdvancing = this.#clock.monotonic() - progressAt < maxTransferPauseMs
      // A long log takes at most half of the space. It leaves `ample`, because below that histories are limited.
      const { ample, clear } = spaceThresholds
      const hasRoom = log.freeBytes >= (bytes > log.maxLogBytes ? Math.max(bytes, ample) : clear)
      if (isAdvancing && hasRoom && log.batchesAfter(index) <= maxKeptBatches) indexes.push(index)
    }
    return indexes
  }
}
