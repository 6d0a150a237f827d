// Splits messages into frames for a byte stream, and reassembles them. Frames are small, so that no stream
// delays the other streams of its connection for long.
//
// A frame is a header of 8 bytes and a payload. All numbers are little-endian.
//
//   0  u16  bytes of payload, 0 to 65,528; this version sends at most 65,499
//   2  u8   flags; bit 0: more frames of this message follow
//   3  u8   0, so that garbage is noticed early
//   4  u32  group, 0
//
// A frame without payload is a keep-alive and carries no message. The frames of one message are sent without
// other frames in between.

import assert from 'node:assert/strict'

export const frameHeaderBytes = 8

/** The largest payload that a received frame may have, in bytes. */
const maxReceivedPayloadBytes = 65_528

/**
 * The largest frame that this node sends, in bytes, including the frame's header. libp2p's multiplexer
 * (yamux) adds 12 bytes. The sum is the most that libp2p's encryption (Noise) handles in one piece.
 */
export const maxFrameBytes = 65_519 - 12

export const maxPayloadBytes = maxFrameBytes - frameHeaderBytes

const moreFramesFlag = 1

/** The id of the Raft group that the frames belong to. A process has only one group. */
const raftGroupId = 0

/**
 * Thrown if a peer's bytes are not valid frames, or if a message is too long. The stream is unusable
 * afterwards.
 */
export class FramingError extends Error {
  override readonly name = 'FramingError'
}

/**
 * Writes the frame of `message` that starts at `position` into `target`, and returns the position after it.
 * `target` must have space for the frame at `offset`, and `nextFrameBytes` returns its size.
 */
export function writeFrame(target: Buffer, offset: number, message: Uint8Array, position: number): number {
  const end = Math.min(position + maxPayloadBytes, message.length)
  assert(end > position, 'a message has at least one byte')
  writeHeader(target, offset, end - position, end < message.length)
  target.set(message.subarray(position, end), offset + frameHeaderBytes)
  return end
}

/**
 * The frame that `writeFrame` would write, as a header and a view of the payload, without copying the
 * message.
 */
export function frameAt(
  message: Uint8Array,
  position: number,
): readonly [header: Buffer, payload: Uint8Array] {
  const payload = message.subarray(position, position + maxPayloadBytes)
  const header = Buffer.allocUnsafe(frameHeaderBytes)
  writeHeader(header, 0, payload.length, position + payload.length < message.length)
  return [header, payload]
}

/** The size on the wire of the frame that `writeFrame` would write. */
export function nextFrameBytes(message: Uint8Array, position: number): number {
  return Math.min(maxPayloadBytes, message.length - position) + frameHeaderBytes
}

/** An empty frame, which serves as a keep-alive. */
export function keepAliveFrame(): Buffer {
  const frame = Buffer.allocUnsafe(frameHeaderBytes)
  writeHeader(frame, 0, 0, false)
  return frame
}

/**
 * Splits a message into frames, and returns their headers and payloads as chunks to send in order. The parts
 * of the message are not copied. This is for streams that carry only a few messages.
 */
export function frameMessage(...parts: readonly Uint8Array[]): readonly Uint8Array[] {
  let messageBytesLeft = parts.reduce((sum, { length }) => sum + length, 0)
  const chunks: Uint8Array[] = []
  /** The payload bytes that the current frame still needs. */
  let frameBytesLeft = 0
  for (const part of parts) {
    for (let position = 0; position < part.length;) {
      if (frameBytesLeft === 0) {
        frameBytesLeft = Math.min(maxPayloadBytes, messageBytesLeft)
        const header = Buffer.allocUnsafe(frameHeaderBytes)
        writeHeader(header, 0, frameBytesLeft, frameBytesLeft < messageBytesLeft)
        chunks.push(header)
      }
      const chunk = part.subarray(position, position + frameBytesLeft)
      chunks.push(chunk)
      position += chunk.length
      frameBytesLeft -= chunk.length
      messageBytesLeft -= chunk.length
    }
  }
  return chunks
}

function writeHeader(target: Buffer, offset: number, payloadBytes: number, hasMoreFrames: boolean): void {
  target.writeUInt16LE(payloadBytes, offset)
  target[offset + 2] = hasMoreFrames ? moreFramesFlag : 0
  target[offset + 3] = 0
  target.writeUInt32LE(raftGroupId, offset + 4)
}

export type FrameSink = {
  /** Called with each complete message. The receiver may keep the buffer, because it is not reused. */
  readonly message: (bytes: Buffer) => void
  /** Called for each frame that does not complete its message. */
  readonly onPartialMessage?: () => void
}

/**
 * Reassembles messages from the chunks of a stream. It buffers at most one incomplete message, of at most
 * `maxMessageBytes`.
 */
export class FrameReader {
  readonly #maxMessageBytes: number
  readonly #header = Buffer.alloc(frameHeaderBytes)
  #headerBytesRead = 0
  /** The number of payload bytes of the current frame that have not arrived yet. */
  #missingBytes = 0
  #hasMoreFrames = false
  /**
   * The parts of the current message so far. They are views of the chunks, and are copied once when the
   * message is complete.
   */
  #parts: Uint8Array[] = []
  #messageBytes = 0
  #hasFailed = false

  constructor(options: { readonly maxMessageBytes: number }) {
    this.#maxMessageBytes = options.maxMessageBytes
  }

  /** Parses the next chunk of the stream. After it throws a `FramingError`, the reader is unusable. */
  push(chunk: Uint8Array, sink: FrameSink): void {
    assert(!this.#hasFailed, 'a reader that failed takes no more bytes')
    let offset = 0
    while (offset < chunk.length) {
      if (this.#headerBytesRead < frameHeaderBytes) {
        const takenBytes = Math.min(frameHeaderBytes - this.#headerBytesRead, chunk.length - offset)
        this.#header.set(chunk.subarray(offset, offset + takenBytes), this.#headerBytesRead)
        this.#headerBytesRead += takenBytes
        offset += takenBytes
        if (this.#headerBytesRead === frameHeaderBytes) this.#parseFrameHeader()
        continue
      }
      const takenBytes = Math.min(this.#missingBytes, chunk.length - offset)
      this.#parts.push(chunk.subarray(offset, offset + takenBytes))
      this.#missingBytes -= takenBytes
      offset += takenBytes
      if (this.#missingBytes === 0) this.#finishFrame(sink)
    }
  }

  #parseFrameHeader(): void {
    const payloadBytes = this.#header.readUInt16LE(0)
    const flags = this.#header[2] ?? 0
    if (payloadBytes > maxReceivedPayloadBytes) throw this.#failWith(`a frame of ${payloadBytes} bytes`)
    if (flags > moreFramesFlag || this.#header[3] !== 0)
      throw this.#failWith('unknown flags in a frame header')
    const frameGroupId = this.#header.readUInt32LE(4)
    if (frameGroupId !== raftGroupId) throw this.#failWith(`a frame for group ${frameGroupId}`)
    this.#hasMoreFrames = flags === moreFramesFlag
    if (payloadBytes === 0) {
      if (this.#hasMoreFrames || this.#messageBytes > 0)
        throw this.#failWith('an empty frame within a message')
      this.#headerBytesRead = 0
      return
    }
    if (this.#messageBytes + payloadBytes > this.#maxMessageBytes) {
      throw this.#failWith(`a message of more than ${this.#maxMessageBytes} bytes`)
    }
    this.#missingBytes = payloadBytes
    this.#messageBytes += payloadBytes
  }

  #finishFrame(sink: FrameSink): void {
    this.#headerBytesRead = 0
    if (this.#hasMoreFrames) {
      sink.onPartialMessage?.()
      return
    }
    const message = Buffer.concat(this.#parts)
    assert(message.length === this.#messageBytes)
    this.#parts = []
    this.#messageBytes = 0
    sink.message(message)
  }

  #failWith(description: string): FramingError {
    this.#hasFailed = true
    this.#parts = []
    return new FramingError(`the peer sent ${description}`)
  }
}
