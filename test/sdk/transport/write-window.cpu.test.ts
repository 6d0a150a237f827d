// The SDK bounds its work in flight. The server is a model in virtual time, which shares its capacity among
// all open requests, so that too many requests would all finish too late.

import { setTimeout as delay } from 'node:timers/promises'
import { expect, it } from 'vitest'
import { connect, type Store, type TrivetError } from '../../../src/sdk/index.ts'
import { simulate } from '../../../src/testing/index.ts'

type Server = {
  readonly keysPerMs: number
  readonly roundTripMs: number
  isFull?: boolean
  readonly newClientTimeoutMs?: number
}

const keysPerCall = 500
const written = { revision: 1, created: true, changed: true, deleted: true }
const committed = JSON.stringify({ succeeded: true, revision: 1, results: Array(keysPerCall).fill(written) })

async function withServer(server: Server, test: (store: Store) => Promise<void>): Promise<void> {
  let openRequests = 0
  const fetch = async (url: string, { body }: RequestInit): Promise<Response> => {
    await delay(server.roundTripMs)
    if (!url.endsWith('/v1/transactions')) return Response.json({ session: 'one', ...written })
    if (server.isFull && Buffer.from(body as Uint8Array).includes('contentType'))
      return Response.json(
        { status: 507, code: 'storage-full' },
        { status: 507, headers: { 'Retry-After': '1' } },
      )
    openRequests += 1
    for (let done = 0; done < keysPerCall; done += (20 * server.keysPerMs) / openRequests) await delay(20)
    openRequests -= 1
    return new Response(committed)
  }
  await simulate({ nodes: 1 }, async ({ endpoints, token }) => {
    const store = connect({ endpoints, token, fetch, timeout: server.newClientTimeoutMs ?? 5000 }).store(
      'default',
    )
    if (server.newClientTimeoutMs === undefined) await store.set('opens the session', '')
    await test(store)
  })
}

function keysOf(call: number): string[] {
  return Array.from({ length: keysPerCall }, (_, key) => `${call}/${key}`)
}

/** Starts all calls at once. Resolves with `done` or the error's outcome for each. */
function burst(store: Store, calls: number, signal?: AbortSignal): Promise<string[]> {
  const load = (call: number) =>
    store.setMany(
      keysOf(call).map((key) => [key, '']),
      { signal },
    )
  return Promise.all(Array.from({ length: calls }, (_, call) => endOf(load(call))))
}

function endOf(call: Promise<unknown>): Promise<string> {
  return call.then(
    () => 'done',
    (error: TrivetError) => error.outcome,
  )
}

async function durationOf(call: Promise<unknown>): Promise<number> {
  const start = performance.now()
  await call
  return performance.now() - start
}

it.each([4, 12])(
  'of a burst that is twice too large, the first calls succeed, and the others have no effect: %i keys a millisecond',
  (keysPerMs) =>
    withServer({ keysPerMs, roundTripMs: 1 }, async (store) => {
      const fitting = (5000 * keysPerMs) / keysPerCall
      const ends = await burst(store, 2 * fitting)
      expect(ends.indexOf('none')).toBeGreaterThan(0.8 * fitting)
      expect(ends.join(' ')).toMatch(/^(done )+(none ?)+$/)
    }),
)

it('under a lasting overload the client uses the capacity, and the excess has no effect', () =>
  withServer({ keysPerMs: 4, roundTripMs: 1 }, async (store) => {
    const calls = Array.from({ length: 320 }, (_, call) =>
      endOf(delay(call * 62.5).then(() => store.deleteMany(keysOf(call)))),
    )
    const ends = (await Promise.all(calls)).slice(160)
    expect(ends.filter((end) => end === 'done').length).toBeGreaterThan(70)
    expect(ends).not.toContain('unknown')
  }))

it('a burst that fits its timeout succeeds directly after a burst that did not', () =>
  withServer({ keysPerMs: 4, roundTripMs: 1 }, async (store) => {
    expect(await burst(store, 80)).toContain('none')
    expect(new Set(await burst(store, 32))).toEqual(new Set(['done']))
  }))

it('a flood of small writes sends none too late, and costs its client no lock', () =>
  simulate({ nodes: 1 }, async ({ endpoints, token }) => {
    // Stands for a node that makes bulk writes wait.
    const slowInBulk = async (url: string, init: RequestInit): Promise<Response> => {
      const body = Buffer.from((init.body ?? '') as Uint8Array).toString()
      if (body.includes('flood') || body.split('touch').length > 50) await delay(2300)
      return fetch(url, init)
    }
    const store = connect({ endpoints, token, fetch: slowInBulk, timeout: '5s' }).store('default')
    const locks = await Promise.all(Array.from({ length: 60 }, (_, n) => store.lock(`${n}`, { ttl: '3s' })))
    const flood = (name: string, length: number) =>
      Promise.all(Array.from({ length }, (_, n) => endOf(store.set(`flood/${name}/${n}`, ''))))
    const [first, second] = await Promise.all([flood('a', 2100), delay(1000).then(() => flood('b', 50))])
    expect(first.join(' ')).toMatch(/^(done ){2048}(none ?)+$/)
    expect(new Set(second)).toEqual(new Set(['none']))
    expect(locks.filter(({ signal }) => signal.aborted)).toEqual([])
  }))

it.each([
  { holds: 'lock', imports: 'keys', applyMs: 150 },
  { holds: 'lease', imports: 'keys', applyMs: 150 },
  { holds: 'lock', imports: 'values', applyMs: 5 },
])(
  'an import of $imports with a long timeout leaves room to renew a $holds',
  async ({ holds, imports, applyMs }) => {
    await simulate({ nodes: 1 }, async ({ endpoints, token }) => {
      let log = Promise.resolve()
      let [openCalls, mostOpenCalls] = [0, 0]
      const inOneLog = async (url: string, init: RequestInit): Promise<Response> => {
        if (((init.body ?? '') as Uint8Array).length < 5000) return log.then(() => fetch(url, init))
        mostOpenCalls = Math.max(mostOpenCalls, ++openCalls)
        log = log.then(() => delay(applyMs))
        await log
        openCalls -= 1
        return imports === 'keys' ? new Response(committed) : Response.json(written)
      }
      const client = connect({ endpoints, token, fetch: inOneLog, timeout: '60s' })
      const store = client.store('default')
      const value = new Uint8Array(2 ** 20)
      const write = (n: number) =>
        imports === 'keys' ? store.deleteMany(keysOf(n)) : store.set(`${n}`, value)
      const runImport = () => Promise.all(Array.from({ length: 40 }, (_, n) => write(n)))
      {
        await using held = await (holds === 'lock' ? store.lock('job', { ttl: '5s' }) : client.lease('5s'))
        await runImport()
        expect(held.signal.reason).toBeUndefined()
        expect(mostOpenCalls).toBeGreaterThan(3)
        expect(mostOpenCalls).toBeLessThanOrEqual(16)
      }
      await runImport()
      expect(mostOpenCalls).toBe(40)
    })
  },
)

it('the room for renewals makes no write time out when the cluster turns distant', () =>
  simulate({ nodes: 1 }, async ({ endpoints, token }) => {
    const distant = (url: string, init: RequestInit) =>
      url.endsWith('/v1/transactions') ? delay(520, new Response(committed)) : fetch(url, init)
    const client = connect({ endpoints, token, fetch: distant })
    await using lease = await client.lease('3s')
    await Promise.all(Array.from({ length: 20 }, (_, n) => client.store('default').deleteMany(keysOf(n))))
    expect(lease.signal.reason).toBeUndefined()
  }))

it('a write that has waited for an earlier write of its keys can then wait for the window', () =>
  withServer({ keysPerMs: 10, roundTripMs: 1 }, async (store) => {
    const ends = await Promise.all([burst(store, 30), delay(1).then(() => burst(store, 1))])
    expect(new Set(ends.flat())).toEqual(new Set(['done']))
  }))

it('a distant client sends more at once when it has seen that the cluster keeps up', () =>
  withServer({ keysPerMs: 10_000, roundTripMs: 300 }, async (store) => {
    expect(await durationOf(burst(store, 80))).toBeLessThan(4 * 300)
    expect(await durationOf(burst(store, 80))).toBeLessThan(2 * 300)
  }))

it('a client whose timeout has only a few round trips sends a burst at once', () =>
  withServer({ keysPerMs: 10_000, roundTripMs: 1500 }, async (store) => {
    expect(new Set(await burst(store, 40))).toEqual(new Set(['done']))
  }))

it('one quick response does not hide that every write takes long', () => {
  let requests = 0
  const server = {
    keysPerMs: 200,
    get roundTripMs() {
      return requests++ === 0 ? 1 : 1500
    },
  }
  return withServer(server, async (store) => {
    expect(new Set(await burst(store, 60))).toEqual(new Set(['done']))
  })
})

it.each([
  [200, 40, 2000],
  [500, 40, 2000],
  [60, 30, 500],
])(
  'a new client with a short timeout completes its first burst: %i ms away, %i calls in %i ms',
  (roundTripMs, calls, newClientTimeoutMs) =>
    withServer({ keysPerMs: 10_000, roundTripMs, newClientTimeoutMs }, async (store) => {
      expect(new Set(await burst(store, calls))).toEqual(new Set(['done']))
    }),
)

it('large values fill the window too', () =>
  withServer({ keysPerMs: 10, roundTripMs: 100 }, async (store) => {
    const value = new Uint8Array(2 ** 20)
    const sets = Array.from({ length: 20 }, (_, key) => store.set(`${key}`, value))
    expect(await durationOf(Promise.all(sets))).toBeGreaterThan(150)
  }))

it('a small write does not wait behind a burst, and an aborted burst frees its room and its keys', () =>
  withServer({ keysPerMs: 10, roundTripMs: 1 }, async (store) => {
    const ends = burst(store, 60, AbortSignal.timeout(100))
    expect(await durationOf(store.set('other', ''))).toBeLessThan(10)
    await ends
    expect(await durationOf(store.deleteMany(keysOf(59)))).toBeLessThan(1500)
  }))

it('sets that a full cluster refuses do not hold up a large delete', () =>
  withServer({ keysPerMs: 100, roundTripMs: 1, isFull: true }, async (store) => {
    const ends = burst(store, 30)
    expect(await durationOf(store.deleteMany(keysOf(99)))).toBeLessThan(100)
    expect(new Set(await ends)).toEqual(new Set(['none']))
  }))
