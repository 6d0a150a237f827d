// A write that is reported as having no effect is never stored (rule 17).
//
// Each seed makes bursts of writes, and gives them up by abort, timeout and `close()`. Every delay is drawn from
// microtasks, turns and timers, so that a write ends in each wait of the SDK. Each write carries a mark, which the
// model of the node records if it accepts the request. `TRIVET_RELEASE=0.7.2` tests that release's SDK.

import { channel } from 'node:diagnostics_channel'
import { EventEmitter } from 'node:events'
import { setTimeout as delay, setImmediate as nextTurn } from 'node:timers/promises'
import { expect, it } from 'vitest'
import { type ErrorCode, statusOf } from '../../../src/protocol/errors.ts'
import * as today from '../../../src/sdk/index.ts'
import { type Fetch, userAgent } from '../../../src/sdk/transport/exchange.ts'
import { Random } from '../../../src/testing/simulator/random.ts'
import { importReleasedSdk } from '../../compatibility/release.ts'
import { inVirtualTime } from '../../support/virtual-time.ts'
import { fetchThrough } from '../releases/surroundings.ts'

const release = process.env['TRIVET_RELEASE']
const { connect, op } = release === undefined ? today : await importReleasedSdk(release)
const firstSeed = Number(process.env['TRIVET_SEED'] ?? 1)
const seedCount = Number(process.env['TRIVET_SEEDS'] ?? 400)

type Inputs = {
  readonly client: today.Client
  readonly store: today.Store
  readonly mark: string
  readonly signal: AbortSignal
}

const entriesOf = (mark: string, count: number) =>
  Array.from({ length: count }, (_, n) => [n === 0 ? 'busy' : `${mark}${n}`, mark] as const)

const writes: Record<string, (inputs: Inputs) => Promise<unknown>> = {
  set: ({ store, mark, signal }) => store.set(mark, '', { signal }),
  'set of a busy key': ({ store, mark, signal }) => store.set('busy', mark, { signal }),
  'large set': ({ store, mark, signal }) => store.set(mark, new Uint8Array(100_000), { signal }),
  increment: ({ store, mark, signal }) => store.increment(mark, 1, { signal }),
  'keyed increment': ({ store, mark, signal }) => store.increment(mark, 1, { signal, idempotencyKey: mark }),
  deleteRange: ({ store, mark, signal }) => store.deleteRange({ prefix: mark }, { signal }),
  setMany: ({ store, mark, signal }) => store.setMany(entriesOf(mark, 10), { signal }),
  'setMany in parts': ({ store, mark, signal }) =>
    store.setMany(entriesOf(mark, 3), { signal, atomic: false }).catch((error) => {
      // A final refusal describes only the refused key.
      throw ['invalid-request', 'unauthenticated', 'session-expired'].includes(error.code)
        ? { outcome: 'unknown' }
        : error
    }),
  transaction: ({ client, store, mark, signal }) =>
    client
      .transaction()
      .onSuccess(op.set(store, mark, ''), op.increment(store, 'busy'))
      .commit({ signal }),
  transact: ({ client, store, mark, signal }) =>
    client.transact(async (tx) => tx.set(store, mark, ''), { signal, timeout: 300 }),
  update: ({ store, mark, signal }) => store.update('busy', () => mark, { signal, timeout: 300 }),
}

async function pause(random: Random): Promise<void> {
  if (random.happens(0.5)) await delay(random.below(random.pick([3, 30, 300, 3000])))
  for (let turns = random.below(3); turns > 0; turns--) await nextTurn()
  for (let microtasks = random.below(8); microtasks > 0; microtasks--) await undefined
}

/** Announces a closed connection as undici does. The SDK's next requests then wait for two turns. */
function closeConnection(origin: string): void {
  const socket = new EventEmitter()
  channel('undici:client:sendHeaders').publish({ socket, request: { origin, headers: [userAgent] } })
  socket.emit('close')
}

function refusal(code: ErrorCode): Response {
  const status = statusOf(code)
  return Response.json({ status, code, detail: code }, { status })
}

/** Like a real node, it also accepts a request whose client has given up. */
function faultyNode(random: Random, acceptedMarks: Set<string>): Fetch {
  const node = fetchThrough({ roundTripMs: 0, commitMs: 0, uplinkMbits: 1000, maxBodyKiB: 9000 })
  const faultRate = random.pick([0, 0.1, 0.3])
  return async (url, { signal, ...request }) => {
    signal?.throwIfAborted()
    await pause(random)
    if (random.happens(0.3)) closeConnection(new URL(url).origin)
    if (random.happens(faultRate))
      return refusal(
        random.pick(['no-leader', 'overloaded', 'unauthenticated', 'session-expired', 'invalid-request']),
      )
    if (url.includes('/login/'))
      return Response.json({
        secret: `secret${random.below(1000)}`,
        time: new Date(),
        expires: new Date(Date.now() + 2000),
      })
    if (request.method === 'GET' && url.includes('/keys/')) return refusal('no-such-key')
    const body = Buffer.from((request.body ?? '') as string).toString('latin1')
    for (const [mark] of `${url} ${body}`.matchAll(/mark\d+_/g)) acceptedMarks.add(mark)
    const response = await node(url, request)
    if (!random.happens(faultRate)) return response
    if (random.happens(0.5)) return new Response('', { status: 502 })
    throw new TypeError('fetch failed', { cause: Object.assign(new Error('reset'), { code: 'ECONNRESET' }) })
  }
}

/** Resolves with one line for each write, such as `increment: none, not stored`. */
async function runProgram(random: Random): Promise<string[]> {
  const acceptedMarks = new Set<string>()
  const newSecret = () => pause(random).then(() => `secret${random.below(2)}`)
  const endpoints = ['http://n1.test', 'http://n2.test'].slice(random.below(2))
  const client = connect({
    endpoints,
    timeout: random.pick([100, 1000, 5000]),
    fetch: faultyNode(random, acceptedMarks),
    ...random.pick([{ token: 'secret' }, { token: newSecret }, { login: { rule: 'users', jwt: newSecret } }]),
  })
  const store = client.store('default')
  const calls: Promise<{ kind: string; mark: string; outcome: string }>[] = []
  for (let burst = 0; burst < 8; burst++) {
    await pause(random)
    if (random.happens(0.5)) closeConnection(random.pick(endpoints))
    for (let count = random.below(6); count >= 0; count--) {
      const [kind, write] = random.pick(Object.entries(writes))
      const mark = `mark${calls.length}_`
      const aborter = new AbortController()
      if (random.happens(0.4)) void pause(random).then(() => aborter.abort())
      const end = write({ client, store, mark, signal: aborter.signal }).then(
        () => 'done',
        (error: Partial<today.TrivetError>) => error.outcome ?? 'none',
      )
      calls.push(end.then((outcome) => ({ kind, mark, outcome })))
    }
  }
  await pause(random)
  await client.close()
  const ends = await Promise.all(calls)
  // A request may still be on its way.
  await delay(20_000)
  return ends.map(
    ({ kind, mark, outcome }) => `${kind}: ${outcome}, ${acceptedMarks.has(mark) ? 'stored' : 'not stored'}`,
  )
}

it('the outcome of a write is true, wherever it is given up (rule 17)', async () => {
  const firstSeedByEnd = new Map<string, number>()
  for (let seed = firstSeed; seed < firstSeed + seedCount; seed++)
    await inVirtualTime(async () => {
      for (const end of await runProgram(new Random(seed)))
        if (!firstSeedByEnd.has(end)) firstSeedByEnd.set(end, seed)
    })()
  const untrue = [...firstSeedByEnd].filter(([end]) => /none, stored|done, not stored/.test(end))
  expect(untrue.map(([end, seed]) => `seed ${seed}: ${end}`)).toEqual([])
  if (seedCount < 100) return
  for (const kind of Object.keys(writes))
    for (const end of ['done, stored', 'none, not stored', 'unknown, stored'])
      expect([...firstSeedByEnd.keys()]).toContain(`${kind}: ${end}`)
})
