// Sends this node's state to members that request a snapshot: the LevelDB files as they are, or rows to a
// member that has no room for the files, or could not use them.

import { messageOf } from '../../protocol/errors.ts'
import type { MemberId } from '../../raft/types.ts'
import type { Clock } from '../../runtime/clock.ts'
import { Mutex } from '../../runtime/mutex.ts'
import type { Chunk, SnapshotCursor } from '../../store/snapshots/chunk.ts'
import { filesFormat, maxFiles, type StateFiles } from '../../store/snapshots/files.ts'
import type { ChunkAndCursor, StateSnapshot } from '../../store/snapshots/snapshot.ts'
import type { StateMachine } from '../../store/state-machine.ts'
import type { PeerRequest, PeerResponse } from '../transport.ts'
import { chunkBytes } from './file-transfer.ts'
import { PinnedSnapshots } from './pinned-snapshots.ts'

export type SnapshotRequest = Extract<PeerRequest, { type: 'holdSnapshot' | 'sendChunk' | 'sendFile' }>

export type SnapshotSenderOptions = {
  /** Returns the state machine, if its state is known to be intact. */
  readonly machine: () => StateMachine | undefined
  readonly clock: Clock
  /** Returns how long this node's event loop has been busy since the start, in milliseconds. */
  readonly eventLoopBusyMs: () => number
  /** Returns how many keys clients have read from this node since the start. */
  readonly keysRead: () => number
}

/**
 * The read rate if the rows must be read a second time to verify them. It is low enough to leave CPU and disk
 * to clients.
 */
const verifyBytesPerSecond = 16 * 1024 * 1024

/**
 * Throttles snapshots while clients are active. Between two chunks, the event loop must be idle for this
 * fraction of the time that it was busy. So a busier node sends more slowly.
 */
const minIdleToBusyRatio = 0.5

/**
 * No chunk waits longer than this, in milliseconds, because a node that is never idle would otherwise send
 * nothing.
 */
const maxThrottleMs = 100

/** A pinned snapshot that is being read as chunks of rows. */
type RowSnapshot = {
  readonly index: number
  readonly snapshot: StateSnapshot
  /**
   * Resolves when the snapshot's rows are verified against its digest. The verification starts when the last
   * chunk is requested, and that chunk is sent only afterwards.
   */
  verification: Promise<unknown> | undefined
  /**
   * The chunk that the receiver will probably request next. It is read while the previous chunk is in
   * transit.
   */
  prefetched: { readonly after: string; readonly chunk: Promise<ChunkAndCursor> } | undefined
  readonly close: () => Promise<void>
}

export class SnapshotSender {
  readonly #options: SnapshotSenderOptions
  readonly #rowSnapshots: PinnedSnapshots<RowSnapshot>
  readonly #fileSnapshots: PinnedSnapshots<StateFiles>
  /** When the last chunk was sent, and how long the event loop had been busy by then. */
  #lastChunkSent = { at: 0, eventLoopBusyMs: 0 }
  /**
   * The revision plus the number of keys read, as of the last chunk. A change of this sum shows that clients
   * have written or read since.
   */
  #clientActivityCount = 0
  /**
   * Makes concurrent chunk requests take their throttling pauses one after the other. Parallel pauses would
   * hardly slow the snapshot down.
   */
  readonly #mutex = new Mutex()
  /** The size of all chunks sent since the start. */
  sentBytes = 0

  constructor(options: SnapshotSenderOptions) {
    const { machine, clock } = options
    this.#options = options
    this.#rowSnapshots = new PinnedSnapshots({
      machine,
      clock,
      createSnapshot: async (state) => toRowSnapshot(await state.copies.snapshot()),
    })
    this.#fileSnapshots = new PinnedSnapshots({
      machine,
      clock,
      createSnapshot: (state) => state.copies.snapshotInFiles(),
    })
  }

  /** The lowest index of any snapshot that is being sent. Its receiver will need the log after that index. */
  get lowestPinnedIndex(): number | undefined {
    const indexes = [...this.#rowSnapshots.indexes, ...this.#fileSnapshots.indexes]
    return indexes.length === 0 ? undefined : Math.min(...indexes)
  }

  /**
   * Handles a member's snapshot request. If anything fails, the member gets a refusal with the reason, and
   * retries or asks another member.
   */
  async respond(from: MemberId, request: SnapshotRequest): Promise<PeerResponse> {
    try {
      switch (request.type) {
        case 'holdSnapshot':
          return await this.#pin(from, request)
        case 'sendChunk':
          return await this.#sendRows(from, request)
        case 'sendFile':
          return await this.#send(
            await this.#fileSnapshots
              .getAndKeepAlive(from, request.index)
              .readChunk(request.name, request.offset, chunkBytes),
          )
        default:
          return request satisfies never
      }
    } catch (error) {
      return { type: 'refused', reason: messageOf(error) }
    }
  }

  /** Closes unused snapshots. Call this periodically. */
  tick({ isLowOnSpace = false } = {}): void {
    this.#rowSnapshots.tick(isLowOnSpace)
    this.#fileSnapshots.tick(isLowOnSpace)
  }

  /** Closes all snapshots. Call it before the state is closed. */
  async close(): Promise<void> {
    await Promise.all([this.#rowSnapshots.close(), this.#fileSnapshots.close()])
  }

  async #pin(
    from: MemberId,
    { files: format }: Extract<SnapshotRequest, { type: 'holdSnapshot' }>,
  ): Promise<PeerResponse> {
    if (format === filesFormat && this.#options.machine()?.copies.hasFiles === true) {
      const { index, term, configuration, digest, files } = await this.#fileSnapshots.pin(from)
      if (files.length <= maxFiles) return { type: 'snapshot', index, term, configuration, digest, files }
    }
    const { index, term, configuration, digest } = (await this.#rowSnapshots.pin(from)).snapshot
    return { type: 'snapshot', index, term, configuration, digest }
  }

  async #sendRows(
    from: MemberId,
    { index, after }: Extract<SnapshotRequest, { type: 'sendChunk' }>,
  ): Promise<PeerResponse> {
    const pinnedSnapshot = this.#rowSnapshots.getAndKeepAlive(from, index)
    const { bytes, crc, next } = await readChunk(pinnedSnapshot, after)
    if (next !== undefined) {
      readAhead(pinnedSnapshot, next)
    } else {
      pinnedSnapshot.verification ??= pinnedSnapshot.snapshot.verify({ bytesPerSecond: verifyBytesPerSecond })
      await pinnedSnapshot.verification
    }
    return this.#send({ bytes, crc })
  }

  async #send({ bytes, crc }: Chunk): Promise<PeerResponse> {
    // A receiver may request several chunks at once, and each chunk gets its own pause.
    await this.#mutex.run(() => this.#throttle())
    this.sentBytes += bytes.length
    return { type: 'chunk', bytes, crc }
  }

  /**
   * Slows the snapshot down if a client has read or written since the last chunk. It pauses until the event
   * loop has been idle for the fraction `minIdleToBusyRatio` of its busy time.
   */
  async #throttle(): Promise<void> {
    const { clock, eventLoopBusyMs, machine, keysRead } = this.#options
    const activityBefore = this.#clientActivityCount
    this.#clientActivityCount = (machine()?.revision ?? 0) + keysRead()
    const elapsedMs = clock.monotonic() - this.#lastChunkSent.at
    const busyMs = eventLoopBusyMs() - this.#lastChunkSent.eventLoopBusyMs
    const idleMs = elapsedMs - busyMs
    const missingIdleMs = Math.min(minIdleToBusyRatio * busyMs - idleMs, maxThrottleMs)
    if (this.#clientActivityCount !== activityBefore && missingIdleMs >= 1) await clock.sleep(missingIdleMs)
    this.#lastChunkSent = { at: clock.monotonic(), eventLoopBusyMs: eventLoopBusyMs() }
  }
}

function readChunk(
  { snapshot, prefetched }: RowSnapshot,
  after: string | undefined,
): Promise<ChunkAndCursor> {
  if (after === undefined) return snapshot.chunk(undefined, chunkBytes)
  return prefetched?.after === after
    ? prefetched.chunk
    : snapshot.chunk(Buffer.from(after, 'base64'), chunkBytes)
}

function readAhead(pinnedSnapshot: RowSnapshot, next: SnapshotCursor): void {
  const after = Buffer.from(next).toString('base64')
  if (pinnedSnapshot.prefetched?.after === after) return
  const chunk = pinnedSnapshot.snapshot.chunk(next, chunkBytes)
  pinnedSnapshot.prefetched = { after, chunk }
  chunk.catch(() => 'the caller gets the error')
}

function toRowSnapshot(snapshot: StateSnapshot): RowSnapshot {
  const close = () => snapshot.close()
  return { index: snapshot.index, snapshot, verification: undefined, prefetched: undefined, close }
}
