// Requests between nodes, outside the Raft log. Each request has its own stream: the requester writes one
// message, the peer responds with one message, and both close the stream.

import { raceWithAbort } from '../../runtime/abort.ts'
import type { PeerRequest, PeerResponse } from '../transport.ts'
import { FrameReader, frameMessage } from '../wire/framing.ts'
import type { ByteStream, ByteStreamEvents } from '../wire/lanes.ts'
import { decodeRequest, decodeResponse, encodeRequest, encodeResponse } from '../wire/wire.ts'
import type { PeerConnection } from './peer-link.ts'

/**
 * The largest request or response, in bytes. It fits a bootstrap record with as many stores and tokens as
 * `cluster.yml` may have.
 */
const maxMessageBytes = 16 * 1_024 * 1_024

/** A peer that opens a request stream must send its request within this many milliseconds. */
const requestTimeoutMs = 5_000

/**
 * Sends a request, and resolves with the response. Rejects if the stream closes or carries anything else, or
 * if the signal is aborted.
 */
export async function sendRequest(
  connection: PeerConnection,
  request: PeerRequest,
  options: { readonly signal: AbortSignal; readonly onBytesReceived: () => void },
): Promise<PeerResponse> {
  const { promise, resolve, reject } = Promise.withResolvers<PeerResponse>()
  promise.catch(() => undefined)
  const events = readSingleMessage(
    {
      message: (bytes) => resolve(decodeResponse(bytes)),
      onFailure: reject,
    },
    options.onBytesReceived,
  )
  const stream = await connection.openStream('ask', events, options.signal)
  try {
    stream.write(frameMessage(encodeRequest(request)))
    const response = await raceWithAbort(promise, options.signal)
    stream.end()
    return response
  } catch (error) {
    stream.reset(asError(error))
    throw error
  }
}

/** Serves a stream that a peer has opened to send a request. */
export function serveRequest(
  attach: (events: ByteStreamEvents) => ByteStream,
  deps: {
    readonly onBytesReceived: () => void
    readonly request: (request: PeerRequest) => Promise<PeerResponse>
    readonly onBroken: (error: Error) => void
  },
): void {
  let hasRequest = false
  const abortStream = (error: Error) => {
    clearTimeout(requestTimer)
    if (hasRequest) return
    hasRequest = true
    stream.reset(error)
    deps.onBroken(error)
  }
  const requestTimer = setTimeout(() => abortStream(new Error('no request arrived')), requestTimeoutMs)
  const onRequest = (bytes: Buffer) => {
    const request = decodeRequest(bytes)
    clearTimeout(requestTimer)
    hasRequest = true
    deps.request(request).then(
      (response) => {
        stream.write(frameMessage(...encodeResponse(response)))
        stream.end()
      },
      // The requester sees its stream close without a response, and may retry.
      (error: unknown) => stream.reset(asError(error)),
    )
  }
  const stream = attach(
    readSingleMessage({ message: onRequest, onFailure: abortStream }, deps.onBytesReceived),
  )
}

/**
 * Reads a stream that carries exactly one message. It fails if the message is invalid, or if a second message
 * follows.
 */
function readSingleMessage(
  callbacks: { readonly message: (bytes: Buffer) => void; readonly onFailure: (error: Error) => void },
  onBytesReceived: () => void,
): ByteStreamEvents {
  const reader = new FrameReader({ maxMessageBytes })
  let isClosed = false
  let hasMessage = false
  return {
    bytes: (chunk) => {
      onBytesReceived()
      if (isClosed) return
      try {
        reader.push(chunk, {
          message: (bytes) => {
            if (hasMessage) throw new Error('the peer sent a second message')
            hasMessage = true
            callbacks.message(bytes)
          },
        })
      } catch (error) {
        isClosed = true
        callbacks.onFailure(asError(error))
      }
    },
    drained: () => undefined,
    closed: () => {
      isClosed = true
      callbacks.onFailure(new Error('the peer ended the stream without a response'))
    },
  }
}

function asError(error: unknown): Error {
  return error instanceof Error ? error : new Error(String(error))
}
