// Reads request bodies into memory. Each body has a size limit, and all bodies together stay within the
// node's memory budget. After refusing a body, the server keeps the connection open for a moment, so that the
// client can read the error.

import type { IncomingMessage, ServerResponse } from 'node:http'
import { memoryWaitOptionsForWrite } from '../../budget/costs.ts'
import type { Pool } from '../../budget/pool.ts'
import type { Reservation } from '../../budget/reservation.ts'
import { TrivetError } from '../../protocol/errors.ts'
import { valueTooLarge } from '../../service/refusals.ts'
import { type AnyRequest, FastRequest } from './fast-request.ts'
import { type HttpExchange, type ReservationOwner, reservationFor } from './request-reservation.ts'

/**
 * If the server responds without reading a body of up to this many bytes, the connection stays open. Node
 * then reads and drops the body by itself.
 */
const maxDiscardableBodyBytes = 64 * 1024

/**
 * After refusing a body, the server reads and drops up to `maxBodyDrainBytes` of it, and waits up to
 * `maxBodyDrainMs` before it closes the connection. That gives the client time to read the refusal.
 */
const maxBodyDrainBytes = 16 * 1024 * 1024
const maxBodyDrainMs = 2000

const emptyBody = new Uint8Array(0)

/** The largest size of a body in bytes, and the error code for a larger body. */
export type BodyLimit = {
  readonly errorCode: 'value-too-large' | 'request-too-large'
  readonly maxBytes: number
  /** The memory that the decoded body takes, as a multiple of its size. Default: 1. */
  readonly memoryPerBodyByte?: number
}

export class BodyReader {
  readonly #memoryPool: Pool

  constructor(pool: Pool) {
    this.#memoryPool = pool
  }

  /**
   * Reserves memory for a body, and then reads the body. The memory stays reserved until the response is
   * sent. Rejects with the limit's error code as soon as the body is known to be too long, and with
   * `overloaded` if no memory becomes free in time. Rejects with `invalid-request` if the client disconnects
   * before the end of the body.
   */
  async read(
    exchange: HttpExchange & { onBodyRead?(bytes: number): void },
    owner: ReservationOwner,
    limit: BodyLimit,
  ): Promise<Uint8Array> {
    const { message } = exchange
    const declaredBytes = checkDeclaredLength(message, limit)
    if (declaredBytes === 0) return emptyBody
    const { memoryPerBodyByte = 1 } = limit
    const needsNoReservation =
      (declaredBytes ?? limit.maxBytes) * memoryPerBodyByte <= this.#memoryPool.limits.free
    const reservation = needsNoReservation ? undefined : reservationFor(this.#memoryPool, exchange, owner)
    let body: Uint8Array = emptyBody
    try {
      if (reservation !== undefined)
        await reservation.resize((declaredBytes ?? 0) * memoryPerBodyByte, memoryWaitOptionsForWrite(owner))
      if (message instanceof FastRequest) body = message.body
      else {
        sendContinueIfExpected(message)
        body = await collectBody(message, { limit, reservation, owner })
      }
      return body
    } catch (error) {
      reservation?.close()
      throw error
    } finally {
      exchange.onBodyRead?.(body.length)
    }
  }
}

/**
 * Returns the body's declared length, or undefined for a chunked body. Throws the limit's error code if the
 * body is too long.
 */
export function checkDeclaredLength(message: AnyRequest, limit: BodyLimit): number | undefined {
  const declaredBytes = declaredLength(message)
  if (declaredBytes !== undefined && declaredBytes > limit.maxBytes) throw tooLargeError(limit, declaredBytes)
  return declaredBytes
}

/**
 * Reads a body into one buffer. Each chunk is copied as it arrives, because keeping many tiny chunks would
 * take far more memory than their bytes.
 */
function collectBody(
  message: IncomingMessage,
  {
    limit,
    reservation,
    owner,
  }: {
    readonly limit: BodyLimit
    readonly reservation: Reservation | undefined
    readonly owner: ReservationOwner
  },
): Promise<Uint8Array> {
  const { promise, resolve, reject } = Promise.withResolvers<Uint8Array>()
  const declaredBytes = declaredLength(message)
  let body: Uint8Array = emptyBody
  let receivedBytes = 0
  const onData = (chunk: Buffer): void => {
    const endOffset = receivedBytes + chunk.length
    if (endOffset > limit.maxBytes) stopReading(tooLargeError(limit, undefined))
    else if (chunk.length === declaredBytes) {
      body = chunk
      receivedBytes = endOffset
    } else if (
      endOffset <= body.length ||
      tryGrowBuffer(declaredBytes ?? Math.min(2 * endOffset, limit.maxBytes), chunk)
    ) {
      body.set(chunk, receivedBytes)
      receivedBytes = endOffset
    }
  }
  /**
   * Enlarges the buffer, and returns true. If the memory budget has no free space, it returns false and
   * pauses the request. The request delivers the same chunk again once the memory is reserved.
   */
  const tryGrowBuffer = (newSizeBytes: number, chunk: Buffer): boolean => {
    const reservedBytes = newSizeBytes * (limit.memoryPerBodyByte ?? 1)
    if (reservation?.tryResize(reservedBytes) === false) {
      message.pause().unshift(chunk)
      reservation
        .resize(reservedBytes, memoryWaitOptionsForWrite(owner))
        .then(() => message.resume(), stopReading)
      return false
    }
    const largerBuffer = Buffer.allocUnsafe(newSizeBytes)
    largerBuffer.set(body.subarray(0, receivedBytes))
    body = largerBuffer
    return true
  }
  const onEnd = (): void => stopReading(undefined)
  const onTruncated = (): void =>
    stopReading(new TrivetError('invalid-request', 'The request ended before its body did'))
  const stopReading = (error: unknown): void => {
    message.off('data', onData).off('end', onEnd).off('close', onTruncated).off('error', onTruncated)
    if (error === undefined) resolve(body.subarray(0, receivedBytes))
    else {
      // Keep reading and drop the rest of the body, so that the client can finish its upload and read the
      // error.
      message.resume()
      reject(error)
    }
  }
  message.on('data', onData).on('end', onEnd).on('close', onTruncated).on('error', onTruncated)
  if (message.destroyed) onTruncated()
  return promise
}

function tooLargeError(limit: BodyLimit, actualBytes: number | undefined): TrivetError {
  if (limit.errorCode === 'value-too-large')
    return valueTooLarge({ limit: limit.maxBytes, actual: actualBytes })
  return new TrivetError(limit.errorCode, `The request body must have at most ${limit.maxBytes} bytes`, {
    limit: limit.maxBytes,
    actual: actualBytes,
  })
}

/** Whether the headers say that the request has no body, or an empty body. */
export function isWithoutBody(message: IncomingMessage): boolean {
  return declaredLength(message) === 0
}

/** Returns the body length that the headers declare, or undefined for a chunked body. */
export function declaredLength(message: AnyRequest): number | undefined {
  if (message.headers['transfer-encoding'] !== undefined) return undefined
  return Number(message.headers['content-length'] ?? 0)
}

/** Requests whose client waits for `100 Continue` before it sends the body. */
const requestsAwaiting100Continue = new WeakMap<IncomingMessage, ServerResponse>()

/**
 * Records that this client waits for `100 Continue`. `sendContinueIfExpected` sends that status, unless the
 * request is refused first.
 */
export function recordExpectContinue(message: IncomingMessage, response: ServerResponse): void {
  requestsAwaiting100Continue.set(message, response)
}

/** Sends `100 Continue` if the client waits for it. */
export function sendContinueIfExpected(message: IncomingMessage): void {
  requestsAwaiting100Continue.get(message)?.writeContinue()
  requestsAwaiting100Continue.delete(message)
}

/** The timer of each request that limits how long its body may take to arrive. */
const bodyTimers = new WeakMap<IncomingMessage, NodeJS.Timeout>()

/**
 * Limits the time for a request's body to `ms` milliseconds, and calls `onTimeout` if the body is not
 * complete by then.
 */
export function startBodyTimer(message: IncomingMessage, timeoutMs: number, onTimeout: () => void): void {
  if (declaredLength(message) === 0) return
  const timer = setTimeout(() => {
    if (!message.complete) onTimeout()
  }, timeoutMs).unref()
  bodyTimers.set(message, timer)
  message.once('close', () => clearTimeout(timer))
}

/**
 * Lifts the time limit for a request's body. That suits a long upload that is processed while it arrives,
 * such as a restore. The socket's inactivity timeout still closes the connection of a client that stops
 * sending.
 */
export function stopBodyTimer(message: IncomingMessage): void {
  clearTimeout(bodyTimers.get(message))
}

/**
 * Whether the connection must close after the response, because the request's body was not read. Node can
 * drop a small body and keep the connection. It cannot do so if the body may be large, or if the client has
 * not begun to send because it waits for `100 Continue`.
 */
export function hasUnreadBody(message: AnyRequest): message is IncomingMessage {
  if (message.complete) return false
  const declaredBytes = declaredLength(message)
  return (
    declaredBytes === undefined ||
    declaredBytes > maxDiscardableBodyBytes ||
    (declaredBytes > 0 && requestsAwaiting100Continue.has(message))
  )
}

/**
 * Responds to a request whose body is still arriving, and closes the connection. Closing a socket with unread
 * data causes a TCP reset, which can destroy the response before the client reads it. So this function sends
 * the whole response, drops the arriving body, and closes only when the body ends or a time limit passes.
 */
export function respondAndDrainBody(
  message: IncomingMessage,
  response: ServerResponse,
  refusal: {
    readonly status: number
    /** Alternating header names and values, without `Connection`. */
    readonly headers: readonly string[]
    readonly body: Uint8Array | string
  },
): void {
  const framingHeaders = ['Content-Length', String(refusal.body.length), 'Connection', 'close']
  response.writeHead(refusal.status, [...refusal.headers, ...framingHeaders])
  response.write(refusal.body)
  let drainedBytes = 0
  const endResponse = (): void => {
    clearTimeout(timer)
    message.off('data', onData).off('end', endResponse).off('close', endResponse).off('error', endResponse)
    response.end()
  }
  const onData = (chunk: Buffer): void => {
    drainedBytes += chunk.length
    // Stop reading a very long body. The client's upload then blocks, which makes the client look for a
    // response.
    if (drainedBytes > maxBodyDrainBytes) message.pause()
  }
  const timer = setTimeout(endResponse, maxBodyDrainMs)
  message.on('data', onData).on('end', endResponse).on('close', endResponse).on('error', endResponse)
  // An earlier reader may have paused the stream in the middle of the body.
  message.resume()
}
