// The leader's record of one follower's replication progress, with the flow control for that follower.

import { assert } from './assert.ts'
import { entryBytes } from './log.ts'
import type { Entry } from './types.ts'

type InFlightAppend = { readonly lastIndex: number; readonly bytes: number }

/**
 * A follower is in one of three states:
 * - `probe`: the leader does not know where the logs agree, and sends one message at a time until a response
 *   shows it.
 * - `replicate`: the logs agree up to `matchIndex`. The leader pipelines messages, up to the size of the
 *   window.
 * - `snapshot`: the follower needs entries that the log no longer has. The leader sends no entries until the
 *   follower has installed a snapshot.
 */
export class Progress {
  state: 'probe' | 'replicate' | 'snapshot' = 'probe'
  /**
   * The follower's log is durable and equal to the leader's up to this index. It never decreases within a
   * term.
   */
  matchIndex = 0
  /**
   * The index of the next entry to send. Always above `matchIndex`, and further ahead while entries are in
   * flight.
   */
  nextIndex: number
  /**
   * In the state `probe`: a message is in flight. The leader sends no more until the follower responds to
   * that message or to the next heartbeat.
   */
  isProbeInFlight = false
  /**
   * The entries from this index on are being read from disk for the follower. They are discarded if
   * `nextIndex` changes meanwhile.
   */
  fetchingFromIndex: number | undefined
  /** The tick at which the leader last heard from the follower. */
  heardAt: number
  /** True if the follower's connection has closed, and no message has arrived from the follower since. */
  isDisconnected = false
  /** The latest heartbeat round that the follower has answered. */
  answeredRound = 0
  /** The highest index that the follower was allowed to commit, by a commit index or by a `saved` message. */
  sentCommitIndex = 0
  /**
   * The highest log index whose commit this follower is waiting to hear of. When an entry up to this index
   * commits, the leader tells the follower at once, instead of with the next append. The leader raises the
   * index at each tick, and when a client of this follower waits for an entry.
   */
  awaitedCommitIndex = 0
  /** The highest log index that a client of this follower waits for. */
  clientIndex = 0
  /**
   * The index of the configuration that removed the follower. The leader keeps sending until the follower is
   * told that this entry is committed, or has been silent for too long.
   */
  removedAtIndex: number | undefined
  #inFlightAppends: InFlightAppend[] = []
  #inFlightBytes = 0
  /**
   * `matchIndex` at the last heartbeat response. If it has not grown by the next response, an append may have
   * been lost.
   */
  #matchIndexAtHeartbeat = 0

  constructor(options: { readonly nextIndex: number; readonly now: number }) {
    this.nextIndex = options.nextIndex
    this.heardAt = options.now
  }

  get inFlightBytes(): number {
    return this.#inFlightBytes
  }

  /** Whether a message with entries may be sent. */
  maySend(windowBytes: number): boolean {
    if (this.fetchingFromIndex === this.nextIndex || this.state === 'snapshot') return false
    return this.state === 'probe' ? !this.isProbeInFlight : this.#inFlightBytes < windowBytes
  }

  recordSent(entries: readonly Entry[]): void {
    if (this.state === 'probe') {
      this.isProbeInFlight = true
      return
    }
    const lastEntry = entries.at(-1)
    if (lastEntry === undefined) return
    assert(lastEntry.index >= this.nextIndex, 'replication runs forward')
    let bytes = 0
    for (const entry of entries) bytes += entryBytes(entry)
    this.#inFlightAppends.push({ lastIndex: lastEntry.index, bytes })
    this.#inFlightBytes += bytes
    this.nextIndex = lastEntry.index + 1
  }

  /** Records that a message from the follower has arrived. */
  recordContact(now: number): void {
    this.heardAt = now
    this.isDisconnected = false
  }

  /**
   * Records that the follower has acknowledged the log up to `index`. Returns false for a late or duplicate
   * acknowledgement, which changes nothing.
   */
  recordAcknowledgement(index: number): boolean {
    const isProbing = this.state !== 'replicate'
    if (index < this.matchIndex || (index === this.matchIndex && !isProbing)) return false
    this.matchIndex = index
    this.nextIndex = Math.max(this.nextIndex, index + 1)
    let acknowledgedCount = 0
    for (const message of this.#inFlightAppends) {
      if (message.lastIndex > index) break
      this.#inFlightBytes -= message.bytes
      acknowledgedCount++
    }
    this.#inFlightAppends.splice(0, acknowledgedCount)
    if (isProbing) {
      this.state = 'replicate'
      this.isProbeInFlight = false
      this.nextIndex = index + 1
    }
    return true
  }

  /**
   * Records that the follower lacks the leader's entry at `prevIndex`. `lastCommonIndex` is the highest index
   * at which the two logs may match. A rejection is ignored if a later response has superseded it.
   */
  recordRejection(prevIndex: number, lastCommonIndex: number): void {
    if (this.state === 'snapshot') return
    const isStale = this.state === 'probe' ? prevIndex !== this.nextIndex - 1 : prevIndex <= this.matchIndex
    if (isStale) return
    this.startProbing()
    this.nextIndex = Math.max(Math.min(prevIndex, lastCommonIndex + 1), this.matchIndex + 1)
  }

  /** Starts probing again, because the messages in flight may be lost. */
  startProbing(): void {
    // A running probe keeps its position. Until a follower answers this leader, its `matchIndex` is 0, and a
    // probe from there would send it the whole log.
    if (this.state !== 'probe') this.nextIndex = this.matchIndex + 1
    this.state = 'probe'
    this.isProbeInFlight = false
    this.fetchingFromIndex = undefined
    this.#inFlightAppends = []
    this.#inFlightBytes = 0
  }

  /**
   * Records that the follower needs a snapshot, because the leader's log no longer has the follower's next
   * entry.
   */
  markSnapshotNeeded(): void {
    this.startProbing()
    this.state = 'snapshot'
  }

  /**
   * Call this for each heartbeat response. Returns true if entries are in flight and the follower has
   * acknowledged none since the previous heartbeat response.
   */
  checkStalledSinceLastHeartbeat(): boolean {
    const isStalled =
      this.state === 'replicate' &&
      this.#inFlightAppends.length > 0 &&
      this.#matchIndexAtHeartbeat === this.matchIndex
    this.#matchIndexAtHeartbeat = this.matchIndex
    return isStalled
  }
}
