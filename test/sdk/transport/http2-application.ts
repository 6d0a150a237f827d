// An application that reaches its node over HTTP/2. It has a process of its own, because it replaces the global
// dispatcher, and because a fault in undici ends the process. The scenarios mostly wait, so they run together, each
// with its own front end. The output is the outcome of each, in JSON.

import assert from 'node:assert/strict'
import { once } from 'node:events'
import { setTimeout as delay, setImmediate as nextTurn } from 'node:timers/promises'
import { inspect } from 'node:util'
import { connect } from '../../../src/sdk/index.ts'
import { dropIdleConnections } from '../../../src/sdk/transport/idle-connections.ts'
import { eventually } from '../../../src/testing/eventually.ts'
import { Http2FrontEnd } from './http2-front-end.ts'

const [nodeUrl = '', token] = process.argv.slice(2)

if (Number.parseInt(process.versions.node, 10) < 26) {
  // The same as `setGlobalDispatcher(new Agent(options))`. `Headers` makes Node load its undici.
  new Headers()
  const symbol = Symbol.for('undici.globalDispatcher.1')
  // All requests share one connection, as they do in Node 26.
  const options = { allowH2: true, connections: 1, pipelining: 100 }
  const agent = new (Reflect.get(globalThis, symbol).constructor)(options)
  const dispatch = (request: object, handler: unknown) =>
    agent.dispatch({ ...request, idempotent: true }, handler)
  Reflect.set(globalThis, symbol, { dispatch })
} else {
  // Node 26 uses HTTP/2 once `fetch` is wrapped, as it is in Next.js.
  const { fetch } = globalThis
  globalThis.fetch = (url, init) => fetch(url, init)
}

/** Connects, and writes a new key, so that the client has a connection and a session. */
async function begin(given?: Http2FrontEnd) {
  const frontEnd = given ?? (await Http2FrontEnd.start(nodeUrl))
  const open = (timeout: number) => connect({ endpoints: [frontEnd.url], token, timeout })
  const [client, key] = [open(20_000), crypto.randomUUID()]
  const store = client.store('default')
  await store.increment(key)
  /** Each of these reads gives up its request, and makes the SDK look for connections to close. */
  const timeOutReads = async (count: number) => {
    const impatient = open(1000).store('default')
    for (let read = 0; read < count; read++) await Promise.allSettled([impatient.get('unanswered')])
  }
  frontEnd.beforeForwarding = (path) => path.includes('unanswered') && new Promise(() => {})
  return { frontEnd, client, store, key, timeOutReads }
}

/** Begins a response to the application itself. The returned function ends it, and checks that it has survived. */
async function openOwnStream(frontEnd: Http2FrontEnd): Promise<() => Promise<void>> {
  const { beforeForwarding } = frontEnd
  let end = () => {}
  frontEnd.beforeForwarding = (_, response) => {
    response.write('first ')
    end = () => response.end('last')
  }
  const response = await fetch(frontEnd.url)
  frontEnd.beforeForwarding = beforeForwarding
  return async () => {
    end()
    assert.equal(await response.text(), 'first last')
  }
}

const earlyFrontEnd = await Http2FrontEnd.start(nodeUrl)
const finishEarlyStream = await openOwnStream(earlyFrontEnd)

const scenarios = {
  async close() {
    const { frontEnd, client } = await begin()
    await eventually('the connection to close', () =>
      client.close().then(() => frontEnd.connections[0]?.destroyed),
    )
  },

  async waitingRequest() {
    const { frontEnd } = await begin()
    // undici reports the end of a response only after the SDK has read it.
    await nextTurn()
    dropIdleConnections(frontEnd.url)
    assert.equal((await fetch(`${frontEnd.url}/livez`)).status, 200)
    assert.equal(frontEnd.connections.length, 2)
  },

  async refusal() {
    const { frontEnd, store, key } = await begin()
    let requestCount = 0
    frontEnd.beforeForwarding = (_, response) => requestCount++ === 0 && response.writeHead(503).end()
    assert.equal(await store.increment(key), 2n)
  },

  async silence() {
    const { frontEnd, store, key, timeOutReads } = await begin()
    const events = store.watch({ key, snapshot: true })[Symbol.asyncIterator]()
    while ((await events.next()).value?.type !== 'progress');
    frontEnd.silence()
    await timeOutReads(1)
    const [count] = await Promise.all([store.increment(key), timeOutReads(5)])
    assert.equal(count, 2n)
    assert.equal(await store.getText(key), '2')
    while ((await events.next()).value?.type !== 'set');
  },

  async slowResponse() {
    const { frontEnd, store, key, timeOutReads } = await begin()
    const aborter = new AbortController()
    const arrived = Promise.withResolvers<void>()
    frontEnd.beforeForwarding = () => {
      arrived.resolve()
      return delay(4000)
    }
    const aborted = assert.rejects(store.get('other', { signal: aborter.signal }))
    await arrived.promise
    aborter.abort()
    assert.equal((await Promise.all([store.getText(key), aborted, timeOutReads(2)]))[0], '1')
    assert.equal(frontEnd.connections[0]?.destroyed, false)
  },

  async slowUpload() {
    const { frontEnd, store, key, timeOutReads } = await begin()
    const arrived = Promise.withResolvers<void>()
    frontEnd.beforeForwarding = () => arrived.resolve()
    frontEnd.uploadBytesPerSecond = 170_000
    void arrived.promise.then(() => timeOutReads(5))
    await store.set(key, new Uint8Array(1024 * 1024))
    assert.equal(frontEnd.connections[0]?.destroyed, false)
  },

  async stalledListing() {
    const { frontEnd, store, key, timeOutReads } = await begin()
    const { beforeForwarding } = frontEnd
    const stalled = new Promise<() => void>((resolve) => {
      frontEnd.beforeForwarding = () => new Promise<void>(resolve)
    })
    const listing = Array.fromAsync(store.entries({ prefix: key }))
    const resume = await stalled
    frontEnd.beforeForwarding = beforeForwarding
    // After this response, the listing is no longer the first unanswered request.
    await store.get(key)
    await timeOutReads(6)
    resume()
    assert.equal((await listing).length, 1)
    assert.equal(frontEnd.connections[0]?.destroyed, false)
  },

  async liveWatch() {
    const { frontEnd, store, key, timeOutReads } = await begin()
    await store.watch({ key, snapshot: true })[Symbol.asyncIterator]().next()
    const direct = connect({ endpoints: [nodeUrl], token, timeout: '20s' }).store('default')
    await timeOutReads(1)
    await direct.increment(key)
    // No request follows the one that was given up, so only the watch shows that the connection works.
    await delay(4500)
    dropIdleConnections(frontEnd.url)
    await store.get(key)
    assert.equal(frontEnd.connections[0]?.destroyed, false)
  },

  async shared() {
    const { frontEnd, client, timeOutReads } = await begin()
    const finishStream = await openOwnStream(frontEnd)
    await timeOutReads(6)
    await client.close()
    await finishStream()
  },

  async sharedBeforeConnect() {
    const { client, timeOutReads } = await begin(earlyFrontEnd)
    await timeOutReads(6)
    await client.close()
    await finishEarlyStream()
  },

  async webSocket() {
    const { frontEnd, client } = await begin()
    await once(new WebSocket(frontEnd.url), 'open')
    await client.close()
    await fetch(`${frontEnd.url}/livez`)
    assert.equal(frontEnd.connections.length, 1)
  },

  async laterCopy() {
    const { frontEnd, store, key } = await begin()
    const copy = await import(`${import.meta.resolve('../../../src/sdk/transport/idle-connections.ts')}?copy`)
    copy.trackConnections()
    await store.get(key)
    await eventually('the connection to close', () => {
      copy.dropIdleConnections(frontEnd.url)
      return frontEnd.connections[0]?.destroyed
    })
  },
}

export type ScenarioName = keyof typeof scenarios

const outcomes = Object.entries(scenarios).map(async ([name, run]) => [
  name,
  await Promise.race([run().then(() => 'passed', inspect), delay(30_000, 'hangs')]),
])
process.stdout.write(JSON.stringify(Object.fromEntries(await Promise.all(outcomes))), () => process.exit())
