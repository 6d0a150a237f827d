// Each peer gets two streams (lanes), `control` and `bulk`, so that a heartbeat or a vote never waits behind
// a megabyte of entries.

import { maxMessageBytes } from '../../store/model/bounds.ts'
import type { PeerMessage } from '../transport.ts'
import { keepAliveFrame } from './framing.ts'
import { SendQueue } from './send-queue.ts'

export type Lane = 'control' | 'bulk'

export const lanes: readonly Lane[] = ['control', 'bulk']

const mebibyte = 1_024 * 1_024

/**
 * The limits of the two streams (lanes) to each peer, in bytes: the size of the send queue, and the longest
 * message.
 */
export const laneBounds = {
  control: { outboxBytes: mebibyte, messageBytes: mebibyte },
  bulk: { outboxBytes: 16 * mebibyte, messageBytes: maxMessageBytes },
} as const satisfies Record<Lane, { readonly outboxBytes: number; readonly messageBytes: number }>

/**
 * Chooses the stream (lane) on which a message travels. All `append` messages use the same lane, because they
 * must stay in order.
 */
export function laneOf(message: PeerMessage): Lane {
  switch (message.type) {
    case 'forward':
    // A `traced` message uses the same lane as `forward`, because it must arrive before the command that it
    // announces.
    case 'traced':
    // A probe and its answer measure how long entries and commands wait.
    case 'linkProbe':
    case 'linkAnswer':
      return 'bulk'
    case 'raft':
      return message.message.type === 'append' ? 'bulk' : 'control'
    case 'forwardRefused':
    case 'status':
    case 'members':
    case 'transferLeadership':
      return 'control'
    default:
      return message satisfies never
  }
}

/** The operations that the senders of peer messages need from a network stream. */
export type ByteStream = {
  /** True if the stream is open and has flushed all earlier writes, so that more can be written. */
  readonly ready: boolean
  /** Writes one chunk, or several chunks in order. Never throws, and does nothing if the stream has ended. */
  write(bytes: Uint8Array | readonly Uint8Array[]): void
  /** Closes the stream after flushing all written bytes. */
  end(): void
  /** Aborts the stream at once. */
  reset(reason: Error): void
}

export type ByteStreamEvents = {
  readonly bytes: (chunk: Uint8Array) => void
  /** Called when the stream may be `ready` again. */
  readonly drained: () => void
  /** Called once when no more bytes will arrive, including after this side's own `end` or `reset`. */
  readonly closed: () => void
}

/**
 * Sends messages to one peer on one of its two streams (lanes). All messages that are offered in one turn of
 * the event loop are written together.
 */
export class OutgoingLane {
  readonly #queue: SendQueue
  readonly #maxMessageBytes: number
  #stream: ByteStream | undefined
  #isPumpQueued = false
  #lastWriteAt = 0

  constructor(lane: Lane) {
    this.#queue = new SendQueue({ maxBytes: laneBounds[lane].outboxBytes })
    this.#maxMessageBytes = laneBounds[lane].messageBytes
  }

  get isAttached(): boolean {
    return this.#stream !== undefined
  }

  /** Whether every queued message has been written to the stream. */
  get isEmpty(): boolean {
    return this.#queue.isEmpty
  }

  /** The total size of the messages that are not completely written to the stream, in bytes. */
  get waitingBytes(): number {
    return this.#queue.bytes
  }

  hasCapacity(messageBytes: number): boolean {
    return this.#queue.hasCapacity(messageBytes)
  }

  /** Queues a message. Returns false if the queue is full or the message is too long. */
  offer(message: Buffer): boolean {
    // Drop a message that is too long. The peer would reset the stream, and this node would resend the
    // message for ever. The logs of earlier versions can contain an entry this large.
    if (message.length > this.#maxMessageBytes) return false
    if (!this.#queue.offer(message)) return false
    if (!this.#isPumpQueued) {
      this.#isPumpQueued = true
      queueMicrotask(() => {
        this.#isPumpQueued = false
        this.writeQueued()
      })
    }
    return true
  }

  attach(stream: ByteStream): void {
    this.detach()
    this.#stream = stream
    this.writeQueued()
  }

  /**
   * Closes the stream after the bytes that it has already accepted. Queued messages stay for the next stream.
   */
  detach(): void {
    this.#stream?.end()
    this.#stream = undefined
    this.#queue.rewind()
  }

  clear(): void {
    this.#queue.clear()
  }

  /** Writes queued messages while the stream is ready. The rest stays in the bounded queue. */
  writeQueued(): void {
    while (this.#stream?.ready === true) {
      const nextWrite = this.#queue.take()
      if (nextWrite === undefined) return
      this.#stream.write(nextWrite)
      this.#lastWriteAt = performance.now()
    }
  }

  /**
   * Sends an empty frame if nothing was written for `idleMilliseconds`, so that the peer knows that this node
   * is alive.
   */
  sendKeepAlive(idleMilliseconds: number): void {
    const now = performance.now()
    if (this.#stream?.ready !== true || now - this.#lastWriteAt < idleMilliseconds) return
    this.#stream.write(keepAliveFrame())
    this.#lastWriteAt = now
  }
}
