// Limits how much bulk traffic (log entries and large responses) is in flight on one connection, so that
// heartbeats are not queued behind it. The limit is called the send window.
//
// The size of the window is measured with probes on a separate stream. A probe is one byte, and its
// acknowledgement is the peer's clock in eight bytes. All streams share one TCP connection, so an
// acknowledgement covers everything that was written before its probe.

import { Uint8ArrayList } from 'uint8arraylist'
import { maxFrameBytes } from '../wire/framing.ts'
import type { ByteStream, ByteStreamEvents } from '../wire/lanes.ts'
import { SendWindow, windowBytes } from './send-window.ts'

const probeByte = Uint8Array.of(0)
const ackBytes = 8

/**
 * The two kinds of bulk traffic: the stream that carries log entries (`lane`), and large responses. The kinds
 * take turns. Large responses are sent one after the other, so that the first finishes early.
 */
export type BulkTrafficKind = 'lane' | 'response'

/** Attaches event listeners to a stream, and returns the stream. */
export type AttachStreamListeners = (events: ByteStreamEvents) => ByteStream

type ThrottledWriter = {
  readonly stream: ByteStream
  readonly unsentBytes: Uint8ArrayList
  /** Called when all bytes in `unsentBytes` have been sent. */
  readonly onFlushed: () => void
}

type ProbeChannel = { readonly stream: ByteStream; readonly window: SendWindow }

export type BulkThrottleDependencies = {
  readonly openProbeStream: (events: ByteStreamEvents) => Promise<ByteStream>
  /**
   * Closes the connection. Called if the stream that measures the connection's delay fails, because bulk
   * traffic cannot be throttled without that measurement.
   */
  readonly abort: (reason: Error) => void
}

export class BulkThrottle {
  readonly #deps: BulkThrottleDependencies
  readonly #waitingWriters: Readonly<Record<BulkTrafficKind, ThrottledWriter[]>> = { lane: [], response: [] }
  #lastSentKind: BulkTrafficKind = 'response'
  #probeChannel: ProbeChannel | 'opening' | undefined
  #isSending = false
  #isSendScheduled = false

  constructor(deps: BulkThrottleDependencies) {
    this.#deps = deps
  }

  /**
   * Wraps a stream so that its writes wait for the send window. The wrapper is not `ready` while writes wait.
   */
  wrap(kind: BulkTrafficKind, attach: AttachStreamListeners, events: ByteStreamEvents): ByteStream {
    const queue = this.#waitingWriters[kind]
    const unsentBytes = new Uint8ArrayList()
    let state: 'new' | 'open' | 'ending' | 'closed' = 'new'
    const stream = attach({
      bytes: events.bytes,
      drained: () => (unsentBytes.byteLength > 0 ? this.#sendWaitingBytesSoon() : events.drained()),
      closed: () => {
        state = 'closed'
        if (unsentBytes.byteLength > 0) queue.splice(queue.indexOf(writer), 1)
        unsentBytes.consume(unsentBytes.byteLength)
        this.#sendWaitingBytesSoon()
        events.closed()
      },
    })
    const writer = {
      stream,
      unsentBytes,
      onFlushed: () => (state === 'ending' ? stream.end() : events.drained()),
    }
    // Open the stream that measures the connection's delay now, during the handshake, so that the first log
    // entries need not wait for it.
    if (kind === 'lane') this.#openProbeStream()
    return {
      get ready() {
        return unsentBytes.byteLength === 0 && stream.ready
      },
      write: (bytes) => {
        if (state === 'ending' || state === 'closed') return
        const chunks = bytes instanceof Uint8Array ? [bytes] : bytes
        const size = chunks.reduce((sum, { length }) => sum + length, 0)
        // A short first write on a stream skips the send window. Such a write is a greeting or a short
        // response. It has a timeout, so it must not wait behind a snapshot.
        const bypassesSendWindow = state === 'new' && size <= windowBytes.min
        state = 'open'
        if (bypassesSendWindow) return stream.write(bytes)
        if (unsentBytes.byteLength === 0) queue.push(writer)
        unsentBytes.appendAll([...chunks])
        this.#sendWaitingBytes()
      },
      end: () => {
        if (state !== 'closed') state = 'ending'
        if (unsentBytes.byteLength === 0) stream.end()
      },
      reset: (reason) => stream.reset(reason),
    }
  }

  /**
   * Resumes sending bulk data two microtasks later. When a full socket drains, libp2p flushes the waiting
   * bytes of each stream in a microtask. The delay lets those bytes, such as heartbeats, go before bulk data
   * fills the socket again.
   */
  #sendWaitingBytesSoon(): void {
    if (this.#isSendScheduled) return
    this.#isSendScheduled = true
    queueMicrotask(() =>
      queueMicrotask(() => {
        this.#isSendScheduled = false
        this.#sendWaitingBytes()
      }),
    )
  }

  #sendWaitingBytes(): void {
    if (this.#isSending) return
    this.#isSending = true
    try {
      while (
        this.#sendSlice(this.#lastSentKind === 'lane' ? 'response' : 'lane') ||
        this.#sendSlice(this.#lastSentKind)
      );
    } finally {
      this.#isSending = false
    }
  }

  /**
   * Sends the next slice of the waiting log entries or responses, as `kind` says. Returns false if nothing of
   * this kind can be sent now.
   */
  #sendSlice(kind: BulkTrafficKind): boolean {
    const [writer] = this.#waitingWriters[kind]
    if (writer === undefined || !writer.stream.ready) return false
    this.#openProbeStream()
    const probeChannel = this.#probeChannel
    // Wait while a probe has not been sent yet. Probes measure the connection's delay, and bulk data that
    // overtook a probe would distort that measurement.
    if (typeof probeChannel !== 'object' || !probeChannel.stream.ready) return false
    const now = performance.now()
    const availableBytes = probeChannel.window.availableBytes(now)
    if (availableBytes === 0) return false
    const { stream, unsentBytes } = writer
    const size = Math.min(
      unsentBytes.byteLength,
      maxFrameBytes,
      Math.max(availableBytes, windowBytes.min / 2),
    )
    const slice = [...unsentBytes.sublist(0, size)]
    unsentBytes.consume(size)
    const isLastSlice = unsentBytes.byteLength === 0
    if (isLastSlice) this.#waitingWriters[kind].shift()
    this.#lastSentKind = kind
    stream.write(slice)
    probeChannel.window.recordSent(size, now)
    if (isLastSlice) writer.onFlushed()
    return true
  }

  #openProbeStream(): void {
    if (this.#probeChannel !== undefined) return
    this.#probeChannel = 'opening'
    let stream: ByteStream | undefined
    let isClosed = false
    const window = new SendWindow(() => stream?.write(probeByte))
    const receivedAcks = new Uint8ArrayList()
    const events: ByteStreamEvents = {
      bytes: (chunk) => {
        receivedAcks.append(chunk)
        while (receivedAcks.byteLength >= ackBytes) {
          if (
            !window.onAcknowledgement({ peerTime: receivedAcks.getFloat64(0, true), now: performance.now() })
          )
            return this.#deps.abort(new Error('the peer sent an invalid acknowledgement'))
          receivedAcks.consume(ackBytes)
        }
        this.#sendWaitingBytesSoon()
      },
      drained: () => this.#sendWaitingBytesSoon(),
      // A peer closes the probe stream while it does not know this node as a member. The next write opens a
      // new stream.
      closed: () => {
        isClosed = true
        this.#probeChannel = undefined
        this.#sendWaitingBytesSoon()
      },
    }
    this.#deps.openProbeStream(events).then((openedStream) => {
      if (isClosed) return
      stream = openedStream
      this.#probeChannel = { stream, window }
      this.#sendWaitingBytes()
    }, this.#deps.abort)
  }
}

/** Acknowledges each probe on a probe stream that a peer has opened. */
export function acknowledgeProbes(attach: AttachStreamListeners): void {
  const stream = attach({
    bytes: ({ length }) => {
      const ack = Buffer.allocUnsafe(ackBytes)
      ack.writeDoubleLE(performance.now())
      stream.write(Buffer.alloc(length * ackBytes, ack))
    },
    drained: () => undefined,
    closed: () => undefined,
  })
}
