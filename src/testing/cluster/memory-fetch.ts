// Implements `fetch` over an in-memory connection, with the same errors as Node's `fetch`.

import { request as httpRequest, type IncomingMessage } from 'node:http'
import type { Duplex, Readable } from 'node:stream'

/**
 * Sends one HTTP request over the socket that `connect` returns. `connect` resolves with undefined if the
 * connection is refused.
 */
export async function memoryFetch(
  connect: (url: URL) => Promise<Duplex | undefined>,
  input: string | URL | Request,
  init: RequestInit = {},
): Promise<Response> {
  // This function watches the abort signal itself, instead of passing it to `Request`. After a garbage
  // collection, a `Request` may no longer notice that its signal aborts.
  const signal = init.signal ?? (input instanceof Request ? input.signal : undefined)
  const request = new Request(input, { ...init, signal: null })
  const { method, url } = request
  const body = request.body === null ? undefined : Buffer.from(await request.arrayBuffer())
  const headers = { ...Object.fromEntries(request.headers), ...(body && { 'content-length': body.length }) }
  signal?.throwIfAborted()
  const socket = await connect(new URL(url))
  if (socket === undefined) {
    const cause = Object.assign(new Error(`connect ECONNREFUSED ${new URL(url).host}`), {
      code: 'ECONNREFUSED',
    })
    throw new TypeError('fetch failed', { cause })
  }
  return new Promise((resolve, reject) => {
    let response: IncomingMessage | undefined
    const outgoingRequest = httpRequest(
      url,
      { method, headers, createConnection: () => socket },
      (message) => {
        response = message
        resolve(toResponse(message, method))
      },
    )
    const abort = () => {
      reject(signal?.reason)
      response?.destroy(signal?.reason)
      socket.destroy()
    }
    signal?.addEventListener('abort', abort)
    outgoingRequest.once('close', () => signal?.removeEventListener('abort', abort))
    outgoingRequest.on('error', (cause) => reject(new TypeError('fetch failed', { cause }))).end(body)
    if (signal?.aborted === true) abort()
  })
}

function toResponse(message: IncomingMessage, method: string): Response {
  const { statusCode: status = 500, statusMessage: statusText = '' } = message
  const headers = new Headers(Object.entries(message.headers).map(([name, value]) => [name, String(value)]))
  // Replace the Date header, because `node:http` takes it from the real clock, and a simulation must use its
  // virtual clock.
  headers.set('date', new Date().toUTCString())
  const isEmpty = method === 'HEAD' || status === 204 || status === 304
  if (isEmpty) message.resume()
  return new Response(isEmpty ? null : bodyOf(message), { status, statusText, headers })
}

function bodyOf(message: Readable): ReadableStream<Uint8Array> {
  const chunks = message[Symbol.asyncIterator]()
  return new ReadableStream({
    async pull(controller) {
      const { done, value } = await chunks.next()
      if (done) controller.close()
      else controller.enqueue(value)
    },
    cancel: () => void message.destroy(),
  })
}
