// The data channel between a client thread and the node's thread. Its messages are encoded with MessagePack.

import type { MessagePort } from 'node:worker_threads'
import { Packr } from 'msgpackr'

/**
 * Creates a MessagePack codec. With the option `sequential`, the field names of each object shape are sent
 * only once, and later messages refer to them. Otherwise the receiver would compile a new decoder for each
 * shape in each message.
 */
const newPackr = () => new Packr({ useRecords: true, moreTypes: true, sequential: true })

/**
 * A message with at least this many bytes of values is encoded into a new buffer, which is then transferred
 * to the other thread. A smaller message is encoded into the encoder's reusable buffer, and copied from
 * there.
 */
const largeMessageBytes = 256 * 1024
/**
 * The encoder (msgpackr) reuses its buffer, which grows to the size of the largest message so far. After a
 * message of more than this many bytes, the buffer is replaced to free that memory.
 */
const maxKeptBufferBytes = 16 * 1024 * 1024

/**
 * One end of the channel between two threads. Messages are encoded with MessagePack, and not passed to
 * `postMessage` as objects. Keys and values are often views into large buffers, and `postMessage` would copy
 * each of those buffers whole.
 */
export class MsgpackPort {
  readonly #port: MessagePort
  #encoder = newPackr()
  readonly #decoder = newPackr()

  constructor(port: MessagePort) {
    this.#port = port
  }

  /**
   * Sends a message, and transfers its buffer to the other thread. `valueBytes` is the size of the message's
   * values, if that is known.
   */
  post(message: unknown, valueBytes = 0): void {
    const encoder = this.#encoder
    const isLarge = valueBytes >= largeMessageBytes
    try {
      if (isLarge) encoder.useBuffer(Buffer.allocUnsafeSlow(valueBytes + largeMessageBytes / 2))
      const packedMessage = encoder.pack(message)
      if (isLarge || packedMessage.length > maxKeptBufferBytes)
        encoder.useBuffer(Buffer.allocUnsafeSlow(8192))
      const bytes = isLarge ? packedMessage : new Uint8Array(packedMessage)
      this.#port.postMessage(bytes, [bytes.buffer as ArrayBuffer])
    } catch (error) {
      // The message was not sent, so replace the encoder. The old encoder believes that the receiver now
      // knows the object shapes in this message. It would refer to them later without sending them.
      this.#encoder = newPackr()
      throw error
    }
  }

  /**
   * Decodes a message. This must be called for every message from the other thread, in order. Bytes in the
   * result are views into `message`.
   */
  read(message: unknown): unknown {
    if (!(message instanceof Uint8Array)) throw new TypeError('A message between threads must be bytes')
    return this.#decoder.unpack(message)
  }

  close(): void {
    this.#port.close()
  }
}
