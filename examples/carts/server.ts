// Carts behind a browser. This server has no token: it serves the page, which logs in to the cluster and calls it itself.
//
// 1. Run `npm start -- --cors http://127.0.0.1:8080` once, add this to data/cluster.yml, and run it again:
//
//      logins:
//        - name: carts
//          issuer: http://127.0.0.1:8080
//          audience: carts
//          stores: [{ store: default, prefix: "examples/carts/{sub}/" }]
//          forget: 1h
//          share: 1%
//          quota: { maxKeys: 1000, maxBytes: 1MiB }
//
// 2. npm run trivet -- token create carts --store default --prefix examples/carts/ --mint > /dev/null
// 3. npx node examples/carts/server.ts

import { createServer } from 'node:http'
import { join } from 'node:path'
import { rolldown } from 'rolldown'
import { endpoints } from '../connection.ts'
import { createProvider } from './provider.ts'

const bundle = await rolldown({ input: join(import.meta.dirname, 'page.ts'), platform: 'browser' })
const [script] = (await bundle.generate({ minify: true })).output

const html = `<!doctype html><title>Carts</title>
<button data-item="apple">Add an apple</button> <button data-item="pear">Add a pear</button>
<p id="cart"></p><button id="buy">Buy</button> <p id="error" role="alert"></p>
<ul id="orders"></ul><button id="older" hidden>Older orders</button>
<script id="endpoints" type="application/json">${JSON.stringify(endpoints)}</script>
<script type="module" src="/page.js"></script>`

const port = Number(process.env['PORT'] ?? 8080)
const origin = `http://127.0.0.1:${port}`
const provider = await createProvider(origin)
createServer((request, response) => {
  const [path] = (request.url ?? '').split('?')
  if (path === '/page.js') response.writeHead(200, { 'Content-Type': 'text/javascript' }).end(script.code)
  else if (path === '/') response.writeHead(200, { 'Content-Type': 'text/html' }).end(html)
  else void provider(request, response)
}).listen(port, '127.0.0.1', () => console.log(origin))
