// Tests the clients of Mattermost's and Spin's key-value stores against three real node processes. The
// requests are sent exactly as those clients send them, each to a different node.

import { connect as dial } from 'node:net'
import { buffer } from 'node:stream/consumers'
import axios from 'axios'
import nodeFetch from 'node-fetch'
import { afterAll, beforeAll, describe, expect, it } from 'vitest'
import { connect } from '../../../src/sdk/index.ts'
import { AppClient } from '../../../src/sdk/mattermost.ts'
import { Reader } from '../../support/doc-examples.ts'
import { type Block, examplesFor } from '../../support/manual-blocks.ts'
import { type ProcessCluster, startProcessCluster } from '../../support/process-cluster.ts'
import { conform } from '../../support/spin-conformance.ts'

const base = '/plugins/com.mattermost.apps/api/v1/kv'
const bot = 'kb8x3o7w1tbt8nk4gd7u3sy5ho-of-the-bot'
const user = 'kb8x3o7w1tbt8nk4gd7u3sy5ho-of-ann'
const component = 'the-secret-of-a-spin-component-0123456789'

let cluster: ProcessCluster
let nextIndex = 0

/** The URL of the next node, round robin. */
function next(): string {
  return cluster.urls[nextIndex++ % cluster.urls.length] ?? ''
}

async function mint(body: Readonly<Record<string, unknown>>): Promise<void> {
  const answer = await cluster.fetch('n1', '/v1/tokens', {
    method: 'POST',
    headers: { 'content-type': 'application/json' },
    body: JSON.stringify(body),
  })
  if (answer.status !== 201) throw new Error(`${answer.status}: ${await answer.text()}`)
}

beforeAll(async () => {
  cluster = await startProcessCluster()
  await mint({ name: 'drivers-bot', app: 'todo', bot: 'bot1', secret: bot })
  await mint({ name: 'drivers-ann', app: 'todo', user: 'ann', secret: user })
  await mint({ name: 'spin', stores: ['default'], secret: component })
})
afterAll(() => cluster[Symbol.asyncDispose]())

/**
 * Sends a request as Go's `net/http` writes it for the Apps driver. The connection closes after the response.
 */
async function go(method: string, path: string, body = ''): Promise<string> {
  const { hostname, port, host } = new URL(next())
  const socket = dial({ host: hostname, port: Number(port) })
  // A POST always states its length, even 0. Other methods do not, and no request has a Content-Type.
  const length = method === 'POST' ? `Content-Length: ${Buffer.byteLength(body)}\r\n` : ''
  socket.write(
    `${method} ${base}${path} HTTP/1.1\r\nHost: ${host}\r\nUser-Agent: Go-http-client/1.1\r\n${length}` +
      `Authorization: BEARER ${bot}\r\nAccept-Encoding: gzip\r\nConnection: close\r\n\r\n${body}`,
  )
  return (await buffer(socket)).toString()
}

/** Parses a raw response into its status, content type and body. */
function heard(answer: string): readonly [status: number, contentType: string | undefined, body: string] {
  const [head = '', ...rest] = answer.split('\r\n\r\n')
  const type = /^content-type: (.*)$/im.exec(head)?.[1]?.trim()
  return [Number(head.split(' ')[1]), type, rest.join('\r\n\r\n')]
}

describe("Mattermost's drivers", () => {
  it("the requests of Mattermost's Go driver set, get and delete a value, with byte-exact responses", async () => {
    const json = 'application/json'
    const text = 'text/plain; charset=utf-8'
    expect(heard(await go('POST', '/p/go', '{"a":[1,{"b":null}]}'))).toEqual([
      200,
      json,
      '{"changed":true}\n',
    ])
    expect(heard(await go('POST', '/p/go', '{"a":[1,{"b":null}]}'))).toEqual([
      200,
      json,
      '{"changed":false}\n',
    ])
    expect(heard(await go('GET', '/p/go'))).toEqual([200, json, '{"a":[1,{"b":null}]}'])
    expect(heard(await go('DELETE', '/p/go'))).toEqual([200, undefined, ''])
    expect(heard(await go('GET', '/p/go'))).toEqual([200, json, '{}'])
    expect(heard(await go('POST', '/go'))).toEqual([400, text, 'payload is not valid json: invalid input\n'])
    expect(heard(await go('GET', '/a/b/c'))).toEqual([404, text, '404 page not found\n'])
  })

  it('a Mattermost driver on axios, which sends a JSON content type on every request, can store and read values', async () => {
    const headers = { Authorization: `BEARER ${bot}`, 'content-type': 'application/json; charset=UTF-8' }
    const value = { google_drive: { client: 'x', nested: [true, { deep: 'é' }] } }
    const set = await axios.post(`${next()}${base}/config`, value, { headers })
    expect(set.data).toEqual({ changed: true })
    expect((await axios.get(`${next()}${base}/config`, { headers })).data).toEqual(value)
    const removed = await axios.delete(`${next()}${base}/config`, { headers })
    expect([removed.status, removed.data]).toEqual([200, ''])
    expect((await axios.get(`${next()}${base}/config`, { headers })).data).toEqual({})
  })

  it('a Mattermost driver on node-fetch, which sends JSON as text/plain, can store and read values', async () => {
    const headers = { Authorization: `BEARER ${bot}` }
    const body = JSON.stringify({ list: [1, 2, { three: 3 }] })
    const set = await nodeFetch(`${next()}${base}/fetched`, { method: 'post', headers, body })
    expect(await set.json()).toEqual({ changed: true })
    const got = await nodeFetch(`${next()}${base}/fetched`, { method: 'get', headers })
    expect(await got.text()).toBe(body)
    const removed = await nodeFetch(`${next()}${base}/fetched`, { method: 'delete', headers })
    expect([removed.status, await removed.text()]).toEqual([200, ''])
  })

  it("Trivet's Mattermost client keeps a bot's keys separate from a user's keys, and returns whether a set changed the value", async () => {
    const context = () => ({
      mattermost_site_url: `${next()}/`,
      bot_access_token: bot,
      acting_user_access_token: user,
    })
    const value = { nested: { list: [1, [2], { three: null }] }, text: '"é"\n' }
    expect(await AppClient.asBot(context()).kvSet('my-app', 'a b?c', value)).toBe(true)
    expect(await AppClient.asBot(context()).kvSet('my-app', 'a b?c', value)).toBe(false)
    expect(await AppClient.asBot(context()).kvGet<typeof value>('my-app', 'a b?c')).toEqual(value)
    expect(await AppClient.asActingUser(context()).kvGet('my-app', 'a b?c')).toEqual({})
    await AppClient.asBot(context()).kvDelete('my-app', 'a b?c')
    expect(await AppClient.asBot(context()).kvGet('my-app', 'a b?c')).toEqual({})
    const unauthorized = { mattermost_site_url: next(), bot_access_token: cluster.token }
    await expect(AppClient.asBot(unauthorized).kvGet('', 'key')).rejects.toMatchObject({
      code: 'access-denied',
    })
  })

  it('the Mattermost store loses no write when the leader is killed between two requests', async () => {
    const headers = { Authorization: `BEARER ${bot}` }
    const leader = await cluster.leader()
    const others = cluster.urls.filter((url) => url !== cluster.url(leader))
    await axios.post(`${others[0]}${base}/survives`, { n: 1 }, { headers })
    await cluster.kill(leader)
    expect((await axios.get(`${others[1]}${base}/survives`, { headers })).data).toEqual({ n: 1 })
    cluster.start(leader)
    await cluster.ready([leader])
    expect((await axios.get(`${cluster.url(leader)}${base}/survives`, { headers })).data).toEqual({ n: 1 })
  })
})

describe('a Spin component', () => {
  it("the SDK passes the Spin framework's key-value conformance test, with each request sent to a different node", async () => {
    const turning = (url: string, init: RequestInit): Promise<Response> => {
      const { pathname, search } = new URL(url)
      return fetch(`${next()}${pathname}${search}`, init)
    }
    await using client = connect({ endpoints: cluster.urls, token: component, fetch: turning })
    await conform(client)
  })
})

describe('the documentation', () => {
  function examplesUnder(section: string): readonly Block[] {
    return examplesFor(import.meta.filename).filter((block) => block.section === section)
  }

  it("the manual's examples for Mattermost work as written", async () => {
    await using reader = await Reader.open(cluster)
    const examples = examplesUnder('Mattermost Apps')
    expect(examples.length).toBeGreaterThan(5)
    for (const example of examples) {
      const printed = await reader.run(example)
      if (example.prints !== undefined) expect(printed).toBe(example.prints)
    }
  })

  it("the manual's examples for Spin work as written", async () => {
    await using reader = await Reader.open(cluster)
    const programs = examplesUnder('Spin')
    expect(programs).toHaveLength(1)
    for (const example of programs) expect(await reader.run(example)).toBe(example.prints)
  })
})
