// A client's only address may be a balancer for many nodes, or one slow node. Tests when the client sends a
// request again, and how the call ends.

import { setTimeout as delay } from 'node:timers/promises'
import { describe, expect, it } from 'vitest'
import { type ErrorCode, TrivetError } from '../../../src/protocol/errors.ts'
import { type Client, connect, type Store } from '../../../src/sdk/index.ts'
import { simulate } from '../../../src/testing/index.ts'

type Sent = { readonly pass: () => Promise<Response>; readonly signal: AbortSignal; readonly waitMs: number }
type Route = (sent: Sent) => Promise<Response>

type Fixture = {
  readonly client: Client
  readonly store: Store
  /**
   * Handles the next requests by these routes, and later requests by `rest`. Returns the signals of all these
   * requests.
   */
  readonly route: (routes: readonly Route[], rest?: Route) => readonly AbortSignal[]
}

const direct: Route = ({ pass }) => pass()

const silent: Route = ({ signal }) =>
  new Promise((_, reject) => signal.addEventListener('abort', () => reject(signal.reason)))

/** The request takes effect, and its response never comes. */
const unanswered: Route = async (sent) => {
  await sent.pass()
  return silent(sent)
}

const slow =
  (ms: number, route: Route): Route =>
  async (sent) => {
    await delay(ms, undefined, { signal: sent.signal })
    return route(sent)
  }

const refusing =
  (code: ErrorCode): Route =>
  async () =>
    Response.json({ code }, { status: new TrivetError(code, '').status })

/** A node that is cut off keeps a request waiting for as long as the request allows, and then refuses it. */
const leaderless: Route = (sent) => slow(sent.waitMs, refusing('no-leader'))(sent)

async function withOneAddress(test: (fixture: Fixture) => Promise<void>, timeout = 5000): Promise<void> {
  await simulate({ seed: 1, nodes: 1 }, async ({ endpoints, token }) => {
    let next = direct
    const client = connect({
      endpoints,
      token,
      timeout,
      fetch: (url, init) =>
        next({
          pass: () => fetch(url, init),
          signal: init.signal ?? expect.fail('a request has a signal'),
          waitMs: Number.parseInt(new Headers(init.headers).get('trivet-timeout') ?? '', 10),
        }),
    })
    const store = client.store('default')
    await store.set('k', 'v')
    const route: Fixture['route'] = (routes, rest = direct) => {
      const signals: AbortSignal[] = []
      next = (sent) => (routes[signals.push(sent.signal) - 1] ?? rest)(sent)
      return signals
    }
    await test({ client, store, route })
  })
}

describe('a client with a single endpoint', () => {
  it('sends a request again if it gets no response, and aborts the unanswered attempts once a retry succeeds', () =>
    withOneAddress(async ({ client, store, route }) => {
      for (const call of [
        () => store.get('k'),
        () => store.set('k', 'v'),
        () => store.count(),
        () => client.me(),
      ]) {
        const signals = route([silent, silent])
        await call()
        expect(signals.map(({ aborted }) => aborted).slice(0, 2)).toEqual([true, true])
      }
    }))

  it('counts an increment once if both a delayed request and its retry reach the node', () =>
    withOneAddress(async ({ store, route }) => {
      route([unanswered])
      expect(await store.increment('n')).toBe(1n)
      route([unanswered])
      expect(await Promise.all([store.increment('n'), store.increment('n')])).toEqual([2n, 3n])
      expect(await store.getText('n')).toBe('3')
    }))

  it('gives a slow node the whole timeout of a call', () =>
    withOneAddress(async ({ store, route }) => {
      route([], slow(4800, direct))
      expect(await store.getText('k')).toBe('v')
      expect(await store.increment('n')).toBe(1n)
    }))

  it('behind a load balancer, retries a write until it reaches a node that has a leader', () =>
    withOneAddress(async ({ store, route }) => {
      route([leaderless, leaderless])
      await store.set('k', 'w')
      route([], leaderless)
      await expect(store.set('k', 'x')).rejects.toMatchObject({ code: 'no-leader', outcome: 'none' })
    }))

  it('keeps at most four attempts of a call in flight, and fails the call at its deadline', () =>
    withOneAddress(async ({ store, route }) => {
      const signals = route([], silent)
      const start = performance.now()
      await expect(store.set('k', 'w')).rejects.toMatchObject({ code: 'outcome-unknown' })
      expect(Math.round((performance.now() - start) / 1000)).toBe(60)
      expect(signals.map(({ aborted }) => aborted)).toEqual([true, true, true, true])
    }, 60_000))

  // The call reports the refusal itself only if the first attempt is refused too.
  it("reports outcome-unknown if a write's retry is refused while the first attempt remains unanswered", () =>
    withOneAddress(async ({ store, route }) => {
      for (const code of ['access-denied', 'session-expired'] as const) {
        route([slow(3000, direct)], refusing(code))
        await store.set('k', code)
        route([silent], refusing(code))
        await expect(store.set('k', 'w')).rejects.toMatchObject({ code: 'outcome-unknown' })
      }
      route([slow(3000, refusing('access-denied'))], refusing('access-denied'))
      await expect(store.set('k', 'w')).rejects.toMatchObject({ code: 'access-denied' })
    }))

  it('retries a write in a new session if a delayed response says that the old session has expired', () =>
    withOneAddress(async ({ store, route }) => {
      // The first refusal comes in the pause before the second request.
      for (const ms of [2020, 3000]) {
        route([slow(ms, refusing('session-expired')), ...(ms === 3000 ? [refusing('session-expired')] : [])])
        const before = await store.increment(`n${ms}`)
        expect([before, await store.getText(`n${ms}`)]).toEqual([1n, '1'])
      }
    }))

  it('aborts all attempts of a call when the call is aborted', () =>
    withOneAddress(async ({ store, route }) => {
      const signals = route([], silent)
      await expect(store.get('k', { signal: AbortSignal.timeout(3000) })).rejects.toMatchObject({
        name: 'TimeoutError',
      })
      await expect(store.set('k', 'w', { signal: AbortSignal.timeout(3000) })).rejects.toMatchObject({
        code: 'outcome-unknown',
      })
      expect(signals.map(({ aborted }) => aborted)).toEqual([true, true, true, true])
    }))

  it('never retries a non-idempotent call, such as a change of the leader or a revert, that gets no response', () =>
    withOneAddress(async ({ client, store, route }) => {
      for (const call of [
        () => client.transferLeadership('n2'),
        () => store.revert({ to: 1, prefix: 'k' }),
      ]) {
        const signals = route([], silent)
        await expect(call()).rejects.toMatchObject({ code: 'outcome-unknown' })
        expect(signals).toHaveLength(1)
      }
    }))
})

it.each(['1s', '10s'] as const)(
  'a lock and a lease stay alive while several connections in a row hang: TTL %s',
  (ttl) =>
    withOneAddress(async ({ client, store, route }) => {
      for (const hold of [() => store.lock('jobs', { ttl }), () => client.lease(ttl)]) {
        await using held = await hold()
        route(ttl === '1s' ? [silent, silent] : [silent, silent, silent])
        await delay(ttl === '1s' ? 1500 : 12_000)
        expect(held.signal.reason).toBeUndefined()
      }
    }),
)

it('a refused write is not sent again if the round trip has grown too long during its backoff', () =>
  withOneAddress(async ({ store, route }) => {
    const overloaded: Route = async () =>
      Response.json({ code: 'overloaded' }, { status: 429, headers: { 'Retry-After': '1' } })
    const sent = route([overloaded, slow(300, direct)], slow(300, overloaded))
    const refused = store.set('a', '1').catch((error: unknown) => error)
    await delay(100)
    await store.get('other')
    expect(await refused).toMatchObject({ code: 'overloaded', outcome: 'none' })
    expect(sent).toHaveLength(2)
  }, 1270))
