// `npm run screenshot` makes docs/dashboard.png. It starts three nodes of the current sources, gives them the
// data and the load of a small shop, and opens the dashboard in Chromium.

import assert from 'node:assert/strict'
import { join } from 'node:path'
import { setTimeout as delay } from 'node:timers/promises'
import { chromium } from 'playwright-core'
import { Cluster } from '../bench/systems/cluster.ts'
import { trivetAt } from '../bench/systems/trivet.ts'
import { connect } from '../src/sdk/index.ts'
import { currentExecutable } from './current-executable.ts'

const picture = join(import.meta.dirname, '../docs/dashboard.png')
const executablePath = process.env['TRIVET_CHROMIUM'] ?? '/usr/bin/chromium'
const sessionCount = 4000
const session = JSON.stringify({ user: 'ann@example.com', language: 'en', csrf: 'x'.repeat(96) })

/** The token, key and value of each write that "Recent changes" shows. */
const changes = [
  ['deploy', 'services/api-2', { host: '10.0.4.12', port: 8080 }],
  ['checkout', 'cart/1099', { items: 1 }],
  ['deploy', 'flags/new-checkout', true],
  ['checkout', 'cart/4711', { items: 3 }],
  ['deploy', 'flags/beta-search', false],
  ['checkout', 'cart/2048', { items: 2 }],
] as const

/** The pause after each change, in milliseconds. The charts fill meanwhile. */
const pauseMs = 4000

await using stack = new AsyncDisposableStack()
const cluster = stack.use(await Cluster.start(await trivetAt(join(currentExecutable(), '../../..'))))
const target = cluster.layout.client(cluster.urls)
assert(target.type === 'trivet')
const { endpoints, token } = target
const admin = stack.use(connect({ endpoints, token, timeout: '30s' }))

/** Reads and writes sessions at one node, at a rate that varies. */
async function sendLoad(url: string, signal: AbortSignal): Promise<void> {
  await using client = connect({ endpoints: [url], token, discover: false, timeout: '30s' })
  const sessions = client.store('sessions')
  const randomKey = (): string => `session/${Math.floor(Math.random() * sessionCount)}`
  while (!signal.aborted) {
    await Promise.all(Array.from({ length: 12 }, () => sessions.get(randomKey())))
    await sessions.set(randomKey(), session)
    await delay(50 + Math.random() * 200)
  }
}

await admin.createStore({ name: 'sessions' })
for (let first = 0; first < sessionCount; first += 1000) {
  const keys = Array.from({ length: 1000 }, (_, at) => `session/${first + at}`)
  await admin.store('sessions').setMany(keys.map((key) => [key, session] as const))
}
const secrets = new Map<string, string>()
for (const name of ['deploy', 'checkout']) {
  const { secret } = await admin.mintToken({
    name,
    stores: [{ store: 'default', access: 'read-write' }],
  })
  secrets.set(name, secret)
}

const browser = await chromium.launch({ executablePath, args: ['--no-sandbox'] })
stack.defer(() => browser.close())
const page = await browser.newPage({ viewport: { width: 1320, height: 966 } })
const stop = new AbortController()
const load = Promise.all(cluster.urls.map((url) => sendLoad(url, stop.signal)))
stack.defer(async () => {
  stop.abort()
  await load
})
// The nodes report the load of the last two seconds. The bulk load above would dwarf the rest of the charts.
await delay(2 * pauseMs)
await page.goto(`${cluster.url('n1')}/ui#token=${token}`)
for (const [name, key, value] of changes) {
  await using client = connect({ endpoints, token: secrets.get(name), timeout: '30s' })
  await client.store('default').setJson(key, value)
  await delay(pauseMs)
}
await page.getByRole('heading', { name: 'Healthy' }).waitFor()
await page.screenshot({ path: picture })
