// A web site on loopback, whose empty page loads page.ts.

import { once } from 'node:events'
import { createServer, type RequestListener } from 'node:http'
import type { AddressInfo } from 'node:net'
import { join } from 'node:path'
import { rolldown } from 'rolldown'

export type Site = Disposable & {
  readonly origin: string
  /** The handlers by path. Any other path gets the page. */
  readonly routes: Map<string, RequestListener>
}

/** Bundles a script as an application would, which compiles `await using` for browsers that lack it. */
export async function scriptRoute(input: string): Promise<RequestListener> {
  const alias = { 'trivet/sdk': join(import.meta.dirname, '../../../src/sdk/index.ts') }
  const bundle = await rolldown({
    input,
    platform: 'browser',
    resolve: { alias },
    transform: { target: 'es2022' },
  })
  const { output } = await bundle.generate({ format: 'esm' })
  return (_, response) => response.writeHead(200, { 'Content-Type': 'text/javascript' }).end(output[0].code)
}

const pageRoute: RequestListener = (_, response) =>
  response
    .writeHead(200, { 'Content-Type': 'text/html' })
    .end('<!doctype html><script src="/page.js" type="module"></script>')

export async function startSite(): Promise<Site> {
  const routes = new Map([['/page.js', await scriptRoute(join(import.meta.dirname, 'page.ts'))]])
  const server = createServer((request, response) => {
    // The policy omits `unsafe-eval`, because the codec must work without generating code.
    response.setHeader('Content-Security-Policy', "default-src 'self'; connect-src *")
    const route = routes.get(request.url ?? '') ?? pageRoute
    route(request, response)
  })
  await once(server.listen(0, '127.0.0.1'), 'listening')
  const origin = `http://127.0.0.1:${(server.address() as AddressInfo).port}`
  return { origin, routes, [Symbol.dispose]: () => server.close().closeAllConnections() }
}
