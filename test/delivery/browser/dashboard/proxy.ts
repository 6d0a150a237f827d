// A reverse proxy in front of one node, through which a test can lose requests and responses.

import { once } from 'node:events'
import { readFile } from 'node:fs/promises'
import { createServer, request as httpRequest, type RequestListener } from 'node:http'
import { createServer as createHttpsServer } from 'node:https'
import type { AddressInfo } from 'node:net'
import { buffer } from 'node:stream/consumers'
import { onTestFinished } from 'vitest'
import { fileOf } from '../../../support/tls-node.ts'

export type ProxyOptions = {
  readonly protocol?: 'http' | 'https'
  /** The name under which the browser reaches 127.0.0.1. */
  readonly host?: string
  readonly subPath?: string
}

export type Proxy = {
  /** The URL of the node behind the proxy. Its port is new, so the browser has stored nothing for it. */
  readonly url: string
  /** The method and URL of each request so far. */
  readonly requests: string[]
  /**
   * The requests that match get no response, or with `cut-response` one that ends properly but lacks its last byte.
   * The node gets them, unless the fault is `refuse`.
   */
  fault?: {
    readonly type: 'refuse' | 'drop-response' | 'hold-response' | 'cut-response'
    readonly path: RegExp
  }
}

/** Starts a proxy that runs until the end of the test. */
export async function startProxy(
  nodeUrl: string,
  { protocol = 'http', host = '127.0.0.1', subPath = '' }: ProxyOptions,
): Promise<Proxy> {
  const forward: RequestListener = (request, response) => {
    const { url = '', method, headers } = request
    if (!url.startsWith(`${subPath}/`)) return void response.writeHead(404).end()
    proxy.requests.push(`${method} ${url}`)
    const fault = proxy.fault?.path.test(url) ? proxy.fault.type : undefined
    if (fault === 'refuse') return void response.destroy()
    const target = nodeUrl + url.slice(subPath.length)
    const forwarded = httpRequest(target, { method, headers, agent: false }, (upstream) => {
      if (fault === 'drop-response') response.destroy()
      if (fault === undefined) upstream.pipe(response.writeHead(upstream.statusCode ?? 502, upstream.headers))
      else if (fault === 'cut-response')
        void buffer(upstream).then((body) => response.end(body.subarray(0, -1)))
      else upstream.resume()
    })
    request.pipe(forwarded).on('error', () => response.destroy())
  }
  const [cert, key] = await Promise.all([readFile(fileOf('first', 'crt')), readFile(fileOf('first', 'key'))])
  const server = protocol === 'http' ? createServer(forward) : createHttpsServer({ cert, key }, forward)
  await once(server.listen(0, '127.0.0.1'), 'listening')
  onTestFinished(() => server.close().closeAllConnections())
  const { port } = server.address() as AddressInfo
  const proxy: Proxy = { url: `${protocol}://${host}:${port}${subPath}`, requests: [] }
  return proxy
}
