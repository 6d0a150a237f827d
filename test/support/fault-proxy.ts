// An HTTP proxy in front of a real API. It records requests, and injects the faults that a test asks for.

import { once } from 'node:events'
import { Agent, createServer, type IncomingMessage, request, type ServerResponse } from 'node:http'
import type { AddressInfo } from 'node:net'
import { buffer } from 'node:stream/consumers'
import { setTimeout as delay } from 'node:timers/promises'
import { unpack } from 'msgpackr'

/**
 * A fault for the next request that matches `on`. By default, any request matches except the one that opens a
 * session.
 */
export type Fault = { readonly on?: (request: SeenRequest) => boolean } & (
  | { readonly type: 'refuse'; readonly status: number; readonly code: string; readonly retryAfter?: number }
  /** The response comes from some other proxy, and lacks Trivet's headers. */
  | { readonly type: 'foreign'; readonly status: number; readonly headers?: Readonly<Record<string, string>> }
  | { readonly type: 'cutBefore' | 'cutAfter' | 'cutBody' | 'garbage' }
  /** The request takes effect, but gets no response. */
  | { readonly type: 'hang' }
  | { readonly type: 'slow'; readonly milliseconds: number }
  | { readonly type: 'stalled'; readonly until: Promise<unknown> }
  /** A watch ends after `after` events. If `last` is given, that event is sent last. */
  | { readonly type: 'endWatch'; readonly after: number; readonly last?: string }
)

export type SeenRequest = {
  readonly method: string
  readonly path: string
  readonly headers: IncomingMessage['headers']
  readonly body: Buffer
}

/** An open watch. `end` sends a final event, or cuts the connection if no event is given. */
type OpenWatch = { readonly query: URLSearchParams; readonly end: (event?: string) => void }

export type Upstream = {
  readonly url: string
  /** Called with each request that is forwarded. Returns the headers to send. */
  readonly forward?: (request: SeenRequest) => SeenRequest['headers']
}

export class FaultProxy {
  /** The faults to inject. Each is used once, in order. */
  readonly faults: Fault[] = []
  /** All requests so far, except those that open a session. */
  readonly seen: SeenRequest[] = []
  readonly watches = new Set<OpenWatch>()
  /** The number of operations in each batch that arrived. */
  readonly batches: number[] = []
  maxBatch = Number.POSITIVE_INFINITY
  draining = false
  slow = false
  /** The total size of all response bodies, in bytes. */
  bytes = 0
  readonly #upstream: Upstream
  readonly #agent = new Agent({ keepAlive: true })
  readonly #server = createServer((incoming, response) => {
    // If the connection on one side breaks, the proxy breaks the other one too.
    this.#handle(incoming, response).catch(() => response.destroy())
  })
  #port = 0

  private constructor(upstream: Upstream) {
    this.#upstream = upstream
  }

  static async start(upstream: Upstream): Promise<FaultProxy> {
    const proxy = new FaultProxy(upstream)
    await proxy.listen()
    return proxy
  }

  get url(): string {
    return `http://127.0.0.1:${this.#port}`
  }

  /** Starts listening. After `stop`, it uses the same port again. */
  async listen(): Promise<void> {
    await once(this.#server.listen(this.#port, '127.0.0.1'), 'listening')
    this.#port = (this.#server.address() as AddressInfo).port
  }

  /** Closes all connections, and refuses new ones. */
  async stop(): Promise<void> {
    this.#server.closeAllConnections()
    this.#agent.destroy()
    await new Promise((resolve) => this.#server.close(resolve))
  }

  async #handle(incoming: IncomingMessage, response: ServerResponse): Promise<unknown> {
    const { method = '', url: path = '', headers } = incoming
    const seen = { method, path, headers, body: await buffer(incoming) }
    const fault = this.#record(seen)
    if (this.draining) response.setHeader('Trivet-Draining', 'true')
    if (this.slow) response.setHeader('Trivet-Slow', 'true')
    if (fault?.type === 'cutBefore') return response.destroy()
    if (fault?.type === 'foreign')
      return response.writeHead(fault.status, fault.headers).end('<h1>proxy</h1>')
    if (fault?.type === 'refuse') return refuse(response, fault)
    if (fault?.type === 'slow') await delay(fault.milliseconds)
    if (fault?.type === 'stalled') await fault.until
    const upstream = await this.#forward(seen)
    // Removes the headers that name the node, because several proxies play different nodes in front of one
    // real node.
    const { 'trivet-node': _, 'trivet-leader': __, 'content-length': ___, ...passed } = upstream.headers
    response.writeHead(upstream.statusCode ?? 502, passed)
    if (String(passed['content-type']).startsWith('text/event-stream'))
      return this.#relay(upstream, response, { path, fault })
    const body = await buffer(upstream)
    this.bytes += body.length
    if (fault?.type === 'hang') return
    if (fault?.type === 'cutAfter') return response.destroy()
    if (fault?.type === 'cutBody')
      return response.write(body.subarray(0, body.length / 2), () => response.destroy())
    return response.end(fault?.type === 'garbage' ? '{"revision": "many"}' : body)
  }

  #record(seen: SeenRequest): Fault | undefined {
    const opensSession = seen.path === '/v1/sessions'
    if (!opensSession) this.seen.push(seen)
    const size = operationsOf(seen)?.length ?? 0
    if (size > 0) this.batches.push(size)
    if (size > this.maxBatch) return { type: 'refuse', status: 413, code: 'request-too-large' }
    const index = this.faults.findIndex((fault) => fault.on?.(seen) ?? !opensSession)
    return index === -1 ? undefined : this.faults.splice(index, 1)[0]
  }

  #forward(seen: SeenRequest): Promise<IncomingMessage> {
    const { method, path, body } = seen
    const headers = this.#upstream.forward?.(seen) ?? seen.headers
    return new Promise((resolve, reject) => {
      request(this.#upstream.url, { method, path, headers, agent: this.#agent }, resolve)
        .on('error', reject)
        .end(body)
    })
  }

  /** Relays a watch one whole event at a time, so that the proxy can end it between two events. */
  async #relay(
    upstream: IncomingMessage,
    response: ServerResponse,
    { path, fault }: { readonly path: string; readonly fault: Fault | undefined },
  ): Promise<unknown> {
    if (response.destroyed) return upstream.destroy()
    const finish = (event?: string) =>
      response.writableEnded || response.end(event && `event: ${event}\ndata: {}\n\n`)
    const watch: OpenWatch = {
      query: new URL(path, this.url).searchParams,
      end: (event) => (event === undefined ? response.destroy() : finish(event)),
    }
    this.watches.add(watch)
    response.on('close', () => {
      this.watches.delete(watch)
      upstream.destroy()
    })
    let rest = ''
    let sent = 0
    for await (const text of upstream.setEncoding('utf8')) {
      this.bytes += text.length
      const events = (rest + text).split('\n\n')
      rest = events.pop() ?? ''
      for (const event of events) {
        if (fault?.type === 'endWatch' && sent === fault.after) finish(fault.last)
        if (response.writableEnded) return
        response.write(`${event}\n\n`)
        if (!event.startsWith('retry:')) sent += 1
      }
    }
    return finish()
  }
}

/** The operations of an SDK batch request, or undefined for other requests. */
export function operationsOf({ path, body }: SeenRequest): readonly { readonly seq?: number }[] | undefined {
  return path.startsWith('/v1/batch') ? unpack(body).operations : undefined
}

function refuse(
  response: ServerResponse,
  { status, code, retryAfter }: Extract<Fault, { type: 'refuse' }>,
): void {
  if (retryAfter !== undefined) response.setHeader('Retry-After', retryAfter)
  response.writeHead(status, { 'Content-Type': 'application/problem+json', 'Trivet-Error': code })
  response.end(JSON.stringify({ status, code, detail: `because ${code}` }))
}
