// Carts behind a browser. This server only serves the page and gives each user a token; the page calls the cluster itself.
// While `npm start -- --cors http://127.0.0.1:8080` runs: npx node examples/carts/server.ts

import { randomBytes } from 'node:crypto'
import { createServer } from 'node:http'
import { join } from 'node:path'
import { rolldown } from 'rolldown'
import { connectHere, endpoints } from '../connection.ts'
import type { Session } from './session.ts'

const client = await connectHere()
const bundle = await rolldown({ input: join(import.meta.dirname, 'page.ts'), platform: 'browser' })
const [script] = (await bundle.generate({ minify: true })).output

const html = `<!doctype html><title>Carts</title>
<button data-item="apple">Add an apple</button> <button data-item="pear">Add a pear</button>
<p id="cart"></p><button id="buy">Buy</button> <p id="error" role="alert"></p>
<ul id="orders"></ul><button id="older" hidden>Older orders</button>
<script type="module" src="/page.js"></script>`

/** The token opens the keys of this user and no others. The slash keeps `ann` out of the keys of `anna`. */
async function signIn(user: string): Promise<Session> {
  const prefix = `examples/carts/${user}/`
  const { secret } = await client.mintToken({
    name: `cart-${user}-${randomBytes(6).toString('hex')}`,
    stores: [{ store: 'default', access: 'read-write', prefix }],
    ttl: '15m',
  })
  return { endpoints, prefix, secret }
}

const port = Number(process.env['PORT'] ?? 8080)
createServer((request, response) => {
  const send = (status: number, type: string, body: string) =>
    void response.writeHead(status, { 'Content-Type': type, 'Cache-Control': 'no-store' }).end(body)
  if (request.url === '/page.js') return send(200, 'text/javascript', script.code)
  if (request.method !== 'POST') return send(200, 'text/html', html)
  // A real shop takes the user from its login. This one believes the URL.
  const user = /^\/session\?user=([a-z]{1,20})$/.exec(request.url ?? '')?.[1]
  if (user === undefined) return send(400, 'text/plain', 'user must be 1 to 20 small letters')
  signIn(user).then(
    (session) => send(200, 'application/json', JSON.stringify(session)),
    (error: unknown) => send(503, 'text/plain', String(error)),
  )
}).listen(port, '127.0.0.1', () => console.log(`http://127.0.0.1:${port}/?user=ann`))
