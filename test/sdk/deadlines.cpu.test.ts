// When the SDK gives up, waits and renews, measured in virtual time.

import { setTimeout as delay } from 'node:timers/promises'
import { describe, expect, it } from 'vitest'
import { type ErrorCode, TrivetError } from '../../src/protocol/errors.ts'
import { type ConnectOptions, connect, type Store } from '../../src/sdk/index.ts'
import { eventually } from '../../src/testing/eventually.ts'
import { simulate } from '../../src/testing/index.ts'

type Attempt = { readonly url: string; readonly init: RequestInit; readonly pass: () => Promise<Response> }

type Fixture = {
  readonly store: Store
  /** The same store, through a client without faults. */
  readonly direct: Store
  /** Sets the handler for all further requests of `store`. */
  readonly intercept: (handler: (attempt: Attempt) => Promise<Response>) => void
}

/** Runs a test with a client of one simulated node. The client has written once, so its session is open. */
async function withClient(timeout: ConnectOptions['timeout'], test: (fixture: Fixture) => Promise<void>) {
  await simulate({ seed: 1, nodes: 1 }, async (cluster) => {
    let handle = ({ pass }: Attempt) => pass()
    const { endpoints, token } = cluster
    const store = connect({
      endpoints,
      token,
      timeout,
      fetch: (url, init) => handle({ url, init, pass: () => fetch(url, init) }),
    }).store('default')
    await store.set('first', '')
    const intercept: Fixture['intercept'] = (handler) => {
      handle = handler
    }
    await test({ store, direct: cluster.client().store('default'), intercept })
  })
}

function refusal(code: ErrorCode, retryAfter?: number): Response {
  const { status } = new TrivetError(code, '')
  const headers = {
    'Content-Type': 'application/problem+json',
    'Trivet-Error': code,
    ...(retryAfter !== undefined && { 'Retry-After': String(retryAfter) }),
  }
  return Response.json({ status, code, detail: `because ${code}` }, { status, headers })
}

/** An error page as Varnish sends it. */
function proxyError(status: number): Response {
  return new Response('Backend fetch failed', { status, headers: { 'Retry-After': '5' } })
}

function unreachable(): Promise<never> {
  const cause = Object.assign(new Error('connect ECONNREFUSED'), { code: 'ECONNREFUSED', syscall: 'connect' })
  return Promise.reject(new TypeError('fetch failed', { cause }))
}

function silence({ signal }: RequestInit): Promise<Response> {
  return new Promise((_, reject) => signal?.addEventListener('abort', () => reject(signal.reason)))
}

describe('a call', () => {
  it('a call that times out rejects with the last error that a node has sent', () =>
    withClient('300ms', async ({ store, direct, intercept }) => {
      let attempts = 0
      intercept(async () => {
        attempts += 1
        return refusal('no-leader')
      })
      await expect(store.set('k', 'v')).rejects.toMatchObject({
        code: 'no-leader',
        detail: 'because no-leader',
        outcome: 'none',
        retryable: true,
      })
      expect(attempts).toBeGreaterThan(1)
      expect(await direct.exists('k')).toBe(false)
    }))

  it.each([
    ['refuses', async () => refusal('deadline-exceeded'), 'because deadline-exceeded'],
    ['is silent', silence, 'http://up did not respond'],
  ])(
    "if only one node is reachable, a failed call reports that node's error: the node %s",
    async (_, respond, detail) => {
      await simulate({ seed: 1, nodes: 1 }, async () => {
        const store = connect({
          endpoints: ['http://down', 'http://up', 'http://gone'],
          fetch: (url, init) => (String(url).startsWith('http://up') ? respond(init) : unreachable()),
        }).store('default')
        await expect(store.get('k')).rejects.toThrow(detail)
      })
    },
  )

  it('fails by its deadline when no endpoint can be reached', () =>
    withClient('300ms', async ({ store, intercept }) => {
      intercept(unreachable)
      const start = performance.now()
      await expect(store.get('k')).rejects.toMatchObject({ code: 'deadline-exceeded' })
      expect(performance.now() - start).toBeLessThanOrEqual(301)
    }))

  it('waits as long as Retry-After asks, and tells the server how much time is left', () =>
    withClient('3s', async ({ store, intercept }) => {
      const timeouts: number[] = []
      intercept(async ({ init, pass }) => {
        timeouts.push(Number.parseInt(new Headers(init.headers).get('trivet-timeout') ?? '', 10))
        return timeouts.length === 1 ? refusal('overloaded', 1) : pass()
      })
      const start = performance.now()
      await store.set('k', 'v')
      expect(performance.now() - start).toBeGreaterThanOrEqual(1000)
      const [before = 0, after = 0] = timeouts
      expect(before).toBeGreaterThan(2300)
      expect(before).toBeLessThan(3000)
      expect(after).toBeLessThan(2000)
    }))

  it.each([
    { from: "a proxy's 503", counts: false, response: () => proxyError(503) },
    { from: "a proxy's 502", counts: false, response: () => proxyError(502) },
    { from: "a proxy's 429", counts: true, response: () => proxyError(429) },
    { from: "a node's 503", counts: true, response: () => refusal('no-leader', 5) },
  ])('Retry-After in $from counts: $counts', ({ counts, response }) =>
    withClient('20s', async ({ store, intercept }) => {
      let attempts = 0
      intercept(async ({ pass }) => (attempts++ === 0 ? response() : pass()))
      const start = performance.now()
      expect(await store.getText('first')).toBe('')
      expect(performance.now() - start >= 5000).toBe(counts)
    }),
  )

  it.each([500, 502, 503, 504])("a write does not wait for the Retry-After of a proxy's %i", (status) =>
    withClient('3s', async ({ store, intercept }) => {
      let attempts = 0
      intercept(async ({ pass }) => (attempts++ === 0 ? proxyError(status) : pass()))
      expect(await store.increment('count')).toBe(1n)
    }),
  )

  it('backs off from a proxy that answers only 503', () =>
    withClient('20s', async ({ store, intercept }) => {
      const times: number[] = []
      const start = performance.now()
      intercept(async () => {
        times.push(performance.now() - start)
        return proxyError(503)
      })
      await expect(store.get('k')).rejects.toMatchObject({ code: 'not-ready' })
      const perSecond = (from: number, to: number) =>
        times.filter((ms) => ms >= 1000 * from && ms < 1000 * to).length / (to - from)
      expect(perSecond(10, 20)).toBeLessThan(Math.min(5, perSecond(0, 1)))
    }))

  it("rejects with the signal's reason when it is aborted between two attempts", () =>
    withClient('20s', async ({ store, intercept }) => {
      for (const call of [
        (signal: AbortSignal) => store.get('k', { signal }),
        (signal: AbortSignal) => store.set('k', 'v', { signal }),
      ]) {
        let attempts = 0
        intercept(async () => {
          attempts += 1
          return refusal('no-leader', 10)
        })
        const aborter = new AbortController()
        const result = call(aborter.signal)
        await delay(100)
        expect(attempts).toBe(1)
        aborter.abort('enough')
        await expect(result).rejects.toBe('enough')
      }
    }))

  it('a client sends no write until it has opened the session that deduplicates its retries', () =>
    simulate({ seed: 1, nodes: 1 }, async ({ endpoints, token }) => {
      let hasLeader = false
      const methods: unknown[] = []
      const store = connect({
        endpoints,
        token,
        timeout: '300ms',
        fetch: async (url, init) => {
          methods.push(init.method)
          return !hasLeader && url.endsWith('/v1/sessions') ? refusal('no-leader') : fetch(url, init)
        },
      }).store('default')
      await expect(store.set('k', 'v')).rejects.toMatchObject({ code: 'no-leader', outcome: 'none' })
      expect(methods).not.toContain('PUT')
      hasLeader = true
      await store.set('k', 'v')
      expect(methods).toContain('PUT')
    }))

  it('pauses between requests for a session that a rate limit refuses, and keeps the order of the writes', () =>
    simulate({ seed: 1, nodes: 1 }, async ({ endpoints, token }) => {
      let refusals = 0
      const store = connect({
        endpoints,
        token,
        fetch: async (url, init) => (refusals++ < 20 ? proxyError(429) : fetch(url, init)),
      }).store('default')
      const start = performance.now()
      const first = store.set('k', 'first')
      await delay(150)
      await Promise.all([first, store.set('k', 'second')])
      expect(performance.now() - start).toBeGreaterThanOrEqual(1900)
      expect(await store.getText('k')).toBe('second')
    }))

  it('fails at once when Retry-After asks for a wait beyond the deadline', () =>
    withClient('1s', async ({ store, intercept }) => {
      intercept(async () => refusal('overloaded', 5))
      const start = performance.now()
      await expect(store.set('k', 'v')).rejects.toMatchObject({ code: 'overloaded' })
      expect(performance.now() - start).toBeLessThan(10)
    }))
})

describe('a lock', () => {
  const isRenewal = ({ url }: Attempt) => url.includes('touch')

  it("a lock that cannot be renewed aborts its holder's signal before the lock expires in the cluster", () =>
    withClient('1100ms', async ({ store, intercept }) => {
      await using lock = await store.lock('job', { ttl: '3s' })
      // The response to the first renewal is late, and no further renewal is confirmed.
      let renewedAt: number | undefined
      intercept(async (attempt) => {
        if (!isRenewal(attempt)) return attempt.pass()
        if (renewedAt !== undefined) throw new TypeError('fetch failed')
        renewedAt = performance.now()
        await delay(600)
        return attempt.pass()
      })
      await new Promise((resolve) => lock.signal.addEventListener('abort', resolve, { once: true }))
      const lasted = performance.now() - (renewedAt ?? 0)
      expect(lasted).toBeGreaterThan(2350)
      expect(lasted).toBeLessThan(2450)
      expect(lock.signal.reason).toMatchObject({
        code: 'deadline-exceeded',
        message: expect.stringMatching(/^The lock "job" is lost: it could not be renewed within 2400 ms \(/),
      })
      expect(await lock.release()).toBe(false)
    }))

  it("deleting a lock's keys frees the lock, and the old holder's writes that require the lock then fail", () =>
    withClient('1s', async ({ store, direct }) => {
      await using inside = await store.lock('cart/7')
      await using _outside = await store.lock('locks/cart/7')
      await direct.deleteRange({ prefix: 'cart/7/.lock/' })
      await using _second = await direct.lock('cart/7', { wait: 0 })
      await expect(store.update('cart/7', () => 'late', { fence: inside })).rejects.toMatchObject({
        field: 'fence',
      })
      await expect(direct.lock('locks/cart/7', { wait: 0 })).rejects.toMatchObject({
        code: 'condition-failed',
      })
    }))

  it('a client keeps its lock when the response to a renewal is lost or malformed', () =>
    withClient('200ms', async ({ store, intercept }) => {
      await using lock = await store.lock('job', { ttl: '1s' })
      const faults = ['no response', 'garbage']
      intercept(async (attempt) => {
        const fault = isRenewal(attempt) ? faults.shift() : undefined
        const response = await attempt.pass()
        if (fault === 'no response')
          await delay(60_000, undefined, { signal: attempt.init.signal ?? undefined })
        return fault === 'garbage' ? new Response('{"revision": "many"}', response) : response
      })
      await delay(1500)
      expect(faults).toEqual([])
      expect(lock.signal.aborted).toBe(false)
    }))

  it('releasing a lock wakes only the next waiter, and waiters do not poll', () =>
    withClient('3s', async ({ store, direct, intercept }) => {
      const seen: string[] = []
      intercept(({ url, pass }) => {
        seen.push(url)
        return pass()
      })
      const queued = async () => (await Array.fromAsync(direct.getKeys({ prefix: 'job/' }))).length
      const held = await store.lock('job')
      const order: number[] = []
      const waiting = Array.from({ length: 8 }, async (_, at) => {
        await eventually('the key of a waiter', async () => (await queued()) === at + 1)
        const lock = await store.lock('job')
        order.push(at)
        return lock
      })
      const isWatch = (url: string) => url.includes('/watch')
      await eventually('all to watch', async () => (await queued()) === 9 && seen.filter(isWatch).length >= 8)
      await delay(300)
      seen.length = 0
      await delay(300)
      expect(seen).toEqual([])
      await held.release()
      const second = await waiting[0]
      await delay(300)
      expect(order).toEqual([0])
      expect(seen.filter((url) => url.includes('prefix=') && !isWatch(url))).toHaveLength(1)
      await second?.release()
      for (const one of waiting.slice(1)) await (await one).release()
      expect(order).toEqual([0, 1, 2, 3, 4, 5, 6, 7])
    }))

  it('a client that waits for a lock queues again if its place in the queue expired during an outage', () =>
    withClient('200ms', async ({ store, direct, intercept }) => {
      const keys = async () => {
        const entries = await Array.fromAsync(direct.entries())
        return entries.sort((a, b) => a.revision - b.revision).map(({ key }) => key)
      }
      await direct.delete('first')
      await using _held = await store.lock('job', { ttl: '1m' })
      // The outage also ends the watches that are open.
      const outage = new AbortController()
      intercept(({ url, init }) =>
        fetch(url, {
          ...init,
          signal: AbortSignal.any([outage.signal, ...(init.signal ? [init.signal] : [])]),
        }),
      )
      const waiting = store.lock('job', { ttl: '1s' })
      await delay(100)
      const [kept = '', expired = '', ...more] = await keys()
      expect([expired === '', more]).toEqual([false, []])
      intercept(unreachable)
      outage.abort(new TypeError('terminated'))
      await delay(1200)
      intercept(({ pass }) => pass())
      await eventually('a new key', async () => (await keys()).length === 2)
      expect(await keys()).not.toContain(expired)
      await store.delete(kept)
      await using lock = await waiting
      expect(lock.signal.aborted).toBe(false)
    }))
})

it('after the leader is killed, writes typically resume within half the election timeout', () =>
  simulate({ seed: 1 }, async (cluster) => {
    const store = cluster.client().store('default')
    const gaps: number[] = []
    for (let kill = 0; kill < 10; kill++) {
      await store.set('k', 'before')
      const leader = await cluster.leader()
      const killedAt = performance.now()
      await cluster.kill(leader)
      await store.set('k', 'after')
      gaps.push(performance.now() - killedAt)
      await cluster.restart(leader)
      await cluster.ready()
    }
    expect(gaps.sort((a, b) => a - b)[5]).toBeLessThan(500)
  }))
