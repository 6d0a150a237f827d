// A queue of the encoded messages that wait for one stream, bounded in bytes. It packs many frames into each
// write.

import { frameAt, maxFrameBytes, nextFrameBytes, writeFrame } from './framing.ts'

/**
 * A frame of this many bytes or more is passed to the stream as it is, as a header and a payload. Shorter
 * frames are copied into one shared buffer. For a long frame, that copy would cost more than the extra chunk.
 */
const longFrameBytes = 16 * 1024

/**
 * Keeps messages in order, and outlives its stream. A message that was only partly written starts again with
 * its first frame on the next stream.
 */
export class SendQueue {
  readonly #maxBytes: number
  #messages: Buffer[] = []
  /**
   * The index in `#messages` of the first message that is not completely written. Written messages are
   * removed from the array in bulk.
   */
  #headIndex = 0
  /** How many bytes of the first waiting message have been written. */
  #headBytesWritten = 0
  #queuedBytes = 0

  constructor(options: { readonly maxBytes: number }) {
    this.#maxBytes = options.maxBytes
  }

  /** The total size of the messages that are not completely written, in bytes. */
  get bytes(): number {
    return this.#queuedBytes
  }

  get isEmpty(): boolean {
    return this.#headIndex === this.#messages.length
  }

  /**
   * Whether a message of this size would be accepted. A message above the limit is accepted if the queue is
   * empty.
   */
  hasCapacity(messageBytes: number): boolean {
    return this.#queuedBytes === 0 || this.#queuedBytes + messageBytes <= this.#maxBytes
  }

  /** Queues a message. Returns false, and drops the message, if the queue is full. */
  offer(message: Buffer): boolean {
    if (!this.hasCapacity(message.length)) return false
    this.#messages.push(message)
    this.#queuedBytes += message.length
    return true
  }

  /**
   * Returns the next write: one long frame as two chunks, or as many short frames as fit into 64 KiB.
   * Undefined if the queue is empty.
   */
  take(): Uint8Array | readonly Uint8Array[] | undefined {
    const firstMessage = this.#messages[this.#headIndex]
    if (firstMessage === undefined) return undefined
    if (nextFrameBytes(firstMessage, this.#headBytesWritten) >= longFrameBytes) {
      const chunks = frameAt(firstMessage, this.#headBytesWritten)
      this.#headBytesWritten += chunks[1].length
      if (this.#headBytesWritten === firstMessage.length) this.#removeWritten(firstMessage)
      return chunks
    }
    const writeBytes = this.#sizeOfNextWrite()
    const writeBuffer = Buffer.allocUnsafe(writeBytes)
    let offset = 0
    while (offset < writeBytes) {
      const message = this.#messages[this.#headIndex]
      if (message === undefined) break
      const frameBytes = nextFrameBytes(message, this.#headBytesWritten)
      this.#headBytesWritten = writeFrame(writeBuffer, offset, message, this.#headBytesWritten)
      offset += frameBytes
      if (this.#headBytesWritten === message.length) this.#removeWritten(message)
    }
    return writeBuffer
  }

  /**
   * Restarts the first message from its beginning. Call this when the stream has ended, because the part that
   * was written is lost.
   */
  rewind(): void {
    this.#headBytesWritten = 0
  }

  clear(): void {
    this.#messages = []
    this.#headIndex = 0
    this.#headBytesWritten = 0
    this.#queuedBytes = 0
  }

  #sizeOfNextWrite(): number {
    let writeBytes = 0
    let position = this.#headBytesWritten
    for (let at = this.#headIndex; at < this.#messages.length; at++) {
      const message = this.#messages[at]
      if (message === undefined) break
      const frameBytes = nextFrameBytes(message, position)
      if (writeBytes + frameBytes > maxFrameBytes) break
      writeBytes += frameBytes
      // Only the first message can be partly written, so the following messages are measured from their
      // start. A message with further frames needs no special case, because its current frame already fills
      // the write.
      position = 0
    }
    return writeBytes
  }

  #removeWritten(message: Buffer): void {
    this.#headIndex += 1
    this.#headBytesWritten = 0
    this.#queuedBytes -= message.length
    if (this.#headIndex === this.#messages.length) {
      this.#messages = []
      this.#headIndex = 0
    } else if (this.#headIndex >= 1_024) {
      this.#messages = this.#messages.slice(this.#headIndex)
      this.#headIndex = 0
    }
  }
}
