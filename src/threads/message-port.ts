// The channel between a thread for clients and the node's thread.

import type { MessagePort } from 'node:worker_threads'
import { Packr } from 'msgpackr'

/** `sequential`: the shape of an object is sent once. Otherwise the receiver compiles a reader for each shape of each message. */
const newPackr = () => new Packr({ useRecords: true, moreTypes: true, sequential: true })

/** From this size on a message is packed into memory of its own, which saves a copy. */
const largeBytes = 256 * 1024
/** msgpackr keeps a buffer as large as its largest message. Beyond this size it is dropped. */
const maxKeptBytes = 16 * 1024 * 1024

/**
 * One end of a channel. Messages are packed, because cloning a view would copy the whole memory behind it: for a key of three bytes,
 * everything that its socket had read.
 */
export class PackedPort {
  readonly #port: MessagePort
  #encoder = newPackr()
  readonly #decoder = newPackr()

  constructor(port: MessagePort) {
    this.#port = port
  }

  /** Sends a message to the other thread, which then owns its memory. `valueBytes`: the size of its values, if that is known. */
  post(message: unknown, valueBytes = 0): void {
    const encoder = this.#encoder
    const isLarge = valueBytes >= largeBytes
    try {
      if (isLarge) encoder.useBuffer(Buffer.allocUnsafeSlow(valueBytes + largeBytes / 2))
      const packed = encoder.pack(message)
      if (isLarge || packed.length > maxKeptBytes) encoder.useBuffer(Buffer.allocUnsafeSlow(8192))
      const bytes = isLarge ? packed : new Uint8Array(packed)
      this.#port.postMessage(bytes, [bytes.buffer as ArrayBuffer])
    } catch (error) {
      // The other thread has not got the shapes of this message. A new encoder sends all shapes again.
      this.#encoder = newPackr()
      throw error
    }
  }

  /** Must be called for every message from the other thread, in order. Bytes in the result are views of `message`. */
  read(message: unknown): unknown {
    if (!(message instanceof Uint8Array)) throw new TypeError('A message between threads must be bytes')
    return this.#decoder.unpack(message)
  }

  close(): void {
    this.#port.close()
  }
}
