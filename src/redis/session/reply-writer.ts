// Writes replies to a socket, with backpressure. Small parts are joined into one write, and large values are
// not copied.

import type { Socket } from 'node:net'
import { realClock } from '../../runtime/clock.ts'
import { itemsPerStep, TimeSlice } from '../../runtime/yielding.ts'
import type { ClientMemory } from '../client-memory.ts'
import {
  encodeAggregateHeader,
  joinParts,
  type PushMessages,
  type RedisReply,
  type ReplyPart,
  writeReply,
} from '../resp/reply.ts'

/** Small parts of replies are joined into one write of up to this many bytes. */
const maxJoinedWriteBytes = 64 * 1024
/**
 * The connection keeps executing commands until the client has this many bytes of unread replies. Some
 * clients send a whole pipeline before they read any reply, and would deadlock without this allowance.
 */
const maxUnreadReplyBytes = 1024 * 1024
/** A connection ends when more than this many bytes of push messages are unread. */
const maxUnreadMessageBytes = 8 * 1024 * 1024
/** The memory overhead of one pending socket write, in bytes. */
const writeOverheadBytes = 200

type LongReply = readonly RedisReply[] | PushMessages

/** Whether a reply has too many items to be encoded without yielding to the event loop. */
export function isLongReply(reply: RedisReply): reply is LongReply {
  if (Array.isArray(reply)) return reply.length > itemsPerStep
  return (
    typeof reply === 'object' && reply !== null && 'messages' in reply && reply.messages.length > itemsPerStep
  )
}

export class ReplyWriter {
  readonly #socket: Socket
  readonly #memory: ClientMemory
  #parts: ReplyPart[] = []
  #bufferedBytes = 0
  #pendingWriteCount = 0
  #onDrained: (() => void) | undefined

  constructor(socket: Socket, memory: ClientMemory) {
    this.#socket = socket
    this.#memory = memory
    socket.once('close', () => this.#onDrained?.())
  }

  /** The number of bytes that were added since the last `flush`. */
  get bufferedBytes(): number {
    return this.#bufferedBytes
  }

  /** Buffers a reply until the next `flush`, and returns its encoded size in bytes. */
  add(reply: RedisReply, version: 2 | 3): number {
    const firstNewPartIndex = this.#parts.length
    const bytesBefore = this.#bufferedBytes
    writeReply(reply, version, this.#parts)
    for (let partIndex = firstNewPartIndex; partIndex < this.#parts.length; partIndex++)
      this.#bufferedBytes += this.#parts[partIndex]?.length ?? 0
    return this.#bufferedBytes - bytesBefore
  }

  /**
   * Like `add`, for a reply with very many items (see `isLongReply`). It yields to the event loop, and sends
   * the first items while it still encodes the later ones.
   */
  async addLongReply(reply: LongReply, version: 2 | 3): Promise<number> {
    const timeSlice = new TimeSlice(realClock)
    const { length } = 'messages' in reply ? reply.messages : reply
    let encodedBytes =
      'messages' in reply
        ? 0
        : this.add({ encoded: Buffer.from(encodeAggregateHeader('*', length, version)) }, version)
    for (let sliceStart = 0; sliceStart < length && this.#socket.writable; sliceStart += itemsPerStep) {
      const sliceEnd = sliceStart + itemsPerStep
      const slicedItems =
        'messages' in reply
          ? [{ messages: reply.messages.slice(sliceStart, sliceEnd) }]
          : reply.slice(sliceStart, sliceEnd)
      for (const item of slicedItems) encodedBytes += this.add(item, version)
      if (this.#bufferedBytes > maxJoinedWriteBytes) await this.flush()
      if (timeSlice.isOver) await timeSlice.yield()
    }
    return encodedBytes
  }

  /**
   * Writes the buffered replies to the socket, and waits if the client reads too slowly. When it resolves,
   * the socket no longer refers to the replies' values, so their memory can be released. It also resolves if
   * the client disconnects.
   */
  async flush(): Promise<void> {
    const parts = this.#parts
    this.#parts = []
    this.#bufferedBytes = 0
    for (let partIndex = 0; partIndex < parts.length && this.#socket.writable;) {
      const firstPart = parts[partIndex] ?? ''
      const isLargeValue = typeof firstPart !== 'string' && firstPart.length > maxJoinedWriteBytes
      const endIndex = endIndexOfChunk(parts, partIndex)
      this.#write(isLargeValue ? firstPart : joinParts(parts.slice(partIndex, endIndex)))
      partIndex = endIndex
      if (
        this.#socket.writableLength === 0 ||
        (!isLargeValue && this.#tryReserveForUnreadReplies(maxUnreadReplyBytes))
      )
        continue
      await new Promise<void>((resolve) => {
        this.#onDrained = resolve
      })
    }
  }

  /**
   * Sends push messages immediately. The writes that cause these messages cannot be slowed down for one
   * client. So a client that leaves too many messages unread is disconnected.
   */
  sendPushMessages(messages: readonly RedisReply[], version: 2 | 3): void {
    if (messages.length === 0 || !this.#socket.writable) return
    const parts: ReplyPart[] = []
    for (const message of messages) writeReply(message, version, parts)
    this.#write(joinParts(parts))
    if (!this.#tryReserveForUnreadReplies(maxUnreadMessageBytes)) this.#socket.destroy()
  }

  #write(chunk: Uint8Array): void {
    const socket = this.#socket
    // First try to write without a callback, because the operating system accepts most replies immediately,
    // and a callback would delay each reply by one tick. If bytes remain unsent, an empty write with a
    // callback reports when they are gone.
    const writesWithoutCallback = socket.writableLength === 0 && !('encrypted' in socket)
    if (writesWithoutCallback) socket.write(chunk)
    if (writesWithoutCallback && socket.writableLength === 0) return
    this.#pendingWriteCount += 1
    socket.write(writesWithoutCallback ? '' : chunk, this.#onWritten)
  }

  readonly #onWritten = (): void => {
    this.#pendingWriteCount -= 1
    if (this.#pendingWriteCount > 0) return
    this.#memory.tryRetain('unread replies', 0)
    this.#onDrained?.()
    this.#onDrained = undefined
  }

  #tryReserveForUnreadReplies(maxBytes: number): boolean {
    const unreadBytes = this.#socket.writableLength
    return (
      unreadBytes <= maxBytes &&
      this.#memory.tryRetain('unread replies', unreadBytes + this.#pendingWriteCount * writeOverheadBytes)
    )
  }
}

/**
 * Decides which reply parts go into the next socket write, starting at index `from`. Returns the index after
 * the last of them. A write has at least one part.
 */
function endIndexOfChunk(parts: readonly ReplyPart[], from: number): number {
  let chunkBytes = 0
  for (let partIndex = from; partIndex < parts.length; partIndex++) {
    chunkBytes += parts[partIndex]?.length ?? 0
    if (chunkBytes > maxJoinedWriteBytes) return Math.max(partIndex, from + 1)
  }
  return parts.length
}
