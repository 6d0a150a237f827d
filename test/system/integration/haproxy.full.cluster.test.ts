// Runs the manual's HAProxy in front of `trivet dev`, and fails the leader. Each node has a Redis client. Like Spin,
// the clients have no timeout, so only a reply or a closed connection moves them. The pauses are printed, not asserted.

import { readFile } from 'node:fs/promises'
import { join } from 'node:path'
import { setTimeout as delay } from 'node:timers/promises'
import { afterAll, beforeAll, beforeEach, expect, it } from 'vitest'
import { eventually } from '../../../src/testing/eventually.ts'
import { temporaryDirectory, trivet } from '../../support/cli-process.ts'
import { DevProcess } from '../../support/dev-process.ts'
import { startHaproxy } from '../../support/haproxy.ts'
import { freePorts } from '../../support/ports.ts'
import { RespClient } from '../../support/resp-client.ts'

const stack = new AsyncDisposableStack()
const patience = { seconds: 60 }
const data = await temporaryDirectory()
const port = await freePorts(9)
const ports = { http: [port, port + 1, port + 2], redis: [port + 6, port + 7, port + 8] }
let token: string
let balancer: Awaited<ReturnType<typeof startHaproxy>>
let clients: RespClient[]

beforeAll(async () => {
  const flags = ['--redis-port', `${port + 6}`]
  await stack.use(new DevProcess({ data, http: port, p2p: port + 3, flags })).printed('Ctrl-C stops')
  token = (await readFile(join(data, 'admin.token'), 'utf8')).trim()
  balancer = stack.use(await startHaproxy(ports))
})
afterAll(() => stack.disposeAsync())

beforeEach(async () => {
  await fault('heal')
  await eventually(async () => {
    const responses = await Promise.all(ports.http.map(() => rest('keys/k', { method: 'PUT', body: 'v' })))
    expect(new Set(responses.map(({ headers }) => headers.get('trivet-node'))).size).toBe(3)
    expect(responses.every(({ ok }) => ok)).toBe(true)
  }, patience)
  // The round robin gives each node one client.
  clients = await Promise.all(ports.redis.map(connectRedis))
})

async function fault(...words: string[]): Promise<void> {
  expect(await trivet(['fault', ...words, '--data', data])).toMatchObject({ status: 0 })
}

function rest(path: string, request: RequestInit = {}): Promise<Response> {
  return fetch(`${balancer.url}/v1/stores/default/${path}`, {
    ...request,
    headers: { authorization: `Bearer ${token}` },
  })
}

async function connectRedis(): Promise<RespClient> {
  const client = new RespClient(balancer.redisPort)
  stack.defer(() => void client.socket.destroy())
  await client.send(['AUTH', token])
  return client
}

/** Writes again and again until `until` settles, and once more. Resolves with the longest pause, in seconds. */
async function longestPause(until: Promise<void>, write: () => Promise<boolean>): Promise<number> {
  let longestMs = 0
  for (let isLast = false; !isLast;) {
    isLast = await Promise.race([until.then(() => true), delay(100, false)])
    const startedAt = performance.now()
    await eventually(async () => expect(await write()).toBe(true), patience)
    longestMs = Math.max(longestMs, performance.now() - startedAt)
  }
  return longestMs / 1000
}

it('HAProxy passes the longest keys and a value of 1 MiB', async () => {
  const key = encodeURIComponent('ü'.repeat(2048))
  const body = 'v'.repeat(2 ** 20)
  expect((await rest(`keys/${key}`, { method: 'PUT', body })).ok).toBe(true)
  expect(await (await rest(`keys/${key}`)).text()).toBe(body)
  expect((await rest(`keys?prefix=${key}&start=${key}`)).status).toBe(200)
})

it('a client behind HAProxy needs a token for the metrics', async () => {
  expect((await fetch(`${balancer.url}/metrics`)).status).toBe(401)
})

it.each(['kill', 'pause', 'isolate'])(
  'after "%s leader" all clients write again, and the election ends no connection to another node',
  async (action) => {
    const closedCount = () => clients.filter(({ socket }) => socket.destroyed).length
    const moved = fault(action, 'leader').then(() =>
      eventually(() => expect(closedCount()).toBeGreaterThan(0), patience),
    )
    const writeRest = async () => (await rest('keys/k', { method: 'PUT', body: 'v' })).ok
    const redisWriterOf = (first: RespClient) => {
      let client = first
      return async () => {
        if (client.socket.destroyed) client = await connectRedis()
        return (await client.send('SET k v')) === '+OK'
      }
    }
    const pauses = await Promise.all(
      [writeRest, ...clients.map(redisWriterOf)].map((write) => longestPause(moved, write)),
    )
    const [restPause, ...redisPauses] = pauses.map((seconds) => seconds.toFixed(1))
    process.stdout.write(`${action}: REST paused for ${restPause} s, Redis for ${redisPauses.join(', ')} s\n`)
    expect(closedCount()).toBe(1)
  },
)
