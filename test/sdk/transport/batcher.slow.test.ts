// Concurrent operations share requests. Each must still have its own result, error and outcome.

import { describe, expect, it } from 'vitest'
import type { ConnectOptions } from '../../../src/sdk/index.ts'
import { eventually } from '../../../src/testing/eventually.ts'
import { type FakeCluster, fakeCluster } from '../../support/fake-cluster.ts'

/** Starts a fake cluster and opens the client's session, so that all later requests come from the test. */
async function clusterWithSession(size: number, options: Partial<ConnectOptions> = {}): Promise<FakeCluster> {
  const cluster = await fakeCluster(size, options)
  await cluster.store.set('warm', '')
  for (const server of [cluster.first, ...cluster.others]) server.seen.length = 0
  return cluster
}

const names = Array.from({ length: 50 }, (_, index) => `k${index}`)

describe('concurrent operations', () => {
  it('sends 50 concurrent operations in one request', async () => {
    const { store, first } = await clusterWithSession(1)
    const written = await Promise.all(names.map((key) => store.set(key, key)))
    expect(new Set(written.map(({ revision }) => revision)).size).toBe(50)
    expect(first.seen.map(({ method, path }) => `${method} ${path}`)).toEqual(['POST /v1/batch'])
    expect(await Promise.all(names.map((key) => store.getText(key)))).toEqual(names)
    expect(first.batches).toEqual([50, 50])
  })

  it('sends a lone operation as a plain request instead of a batch', async () => {
    const { store, first } = await clusterWithSession(1)
    await store.set('k', 'v')
    await store.get('k')
    expect(first.seen.map(({ method, path }) => `${method} ${path}`)).toEqual([
      'PUT /v1/stores/default/keys/k',
      'GET /v1/stores/default/keys/k',
    ])
  })

  it('sends a large batch at once, without waiting for the response to an earlier request', async () => {
    const { store, first } = await clusterWithSession(1)
    const released = Promise.withResolvers<void>()
    first.faults.push({ type: 'stalled', until: released.promise })
    const one = store.set('one', '')
    await eventually(() => expect(first.seen.length).toBe(1))
    const many = Array.from({ length: 300 }, (_, at) => store.set(`many/${at}`, ''))
    await Promise.all(many)
    expect(first.batches).toEqual([300])
    released.resolve()
    await one
    const few = [store.get('a'), store.get('b')]
    await eventually(() => expect(first.batches.length).toBe(2))
    await Promise.all(few)
  })

  it('a write waits for the in-flight write of its key, while writes of other keys go ahead', async () => {
    const { store, first } = await clusterWithSession(1)
    const released = Promise.withResolvers<void>()
    first.faults.push({ type: 'stalled', until: released.promise })
    const one = store.set('k', 'first')
    await eventually(() => expect(first.seen.length).toBe(1))
    const again = store.set('k', 'second')
    await Promise.all(Array.from({ length: 300 }, (_, at) => store.set(`many/${at}`, '')))
    expect(first.batches).toEqual([300])
    released.resolve()
    await Promise.all([one, again])
  })

  it('every kind of operation returns the same result in a batch as alone', async () => {
    const { store, first } = await clusterWithSession(1)
    const expires = Date.now() + 3_600_000
    const all = async (): Promise<unknown[]> => {
      await Promise.all(names.map((key) => store.delete(key)))
      await store.set('e', Uint8Array.of(0, 255), { contentType: 'a/b', expires })
      const settled: unknown[] = []
      const calls: (() => Promise<unknown>)[] = [
        () => store.get('missing'),
        () => store.getEntry('e'),
        () => store.exists('e'),
        () => store.exists('missing'),
        () => store.increment('k1', 2n ** 60n),
        () => store.touch('e', { expires }),
        () => store.touch('missing', { expires }),
        () => store.increment('e').catch((error: unknown) => (error as { code: string }).code),
        () => store.set('e', '', { ifAbsent: true }).catch((error: unknown) => Object(error).revision > 0),
        () => store.delete('missing').then(({ deleted }) => deleted),
      ]
      const together = first.batches.length
      if (alone) for (const call of calls) settled.push(await call())
      else settled.push(...(await Promise.all(calls.map((call) => call()))))
      expect(first.batches.length === together).toBe(alone)
      const entry = settled[1] as { revision?: number }
      return settled.with(1, { ...entry, revision: 0 })
    }
    let alone = true
    const one = await all()
    alone = false
    const other = await all()
    expect(other).toEqual(one)
    expect(one[4]).toBe(2n ** 60n)
  })

  it('a request that hangs delays later operations only briefly', async () => {
    const { store, first } = await clusterWithSession(1)
    first.faults.push({ type: 'hang' })
    const aborter = new AbortController()
    const slow = store.get('slow', { signal: aborter.signal }).catch(() => 'aborted')
    await eventually(() => expect(first.seen.length).toBe(1))
    expect(await Promise.all([store.get('a'), store.get('b')])).toEqual([undefined, undefined])
    aborter.abort()
    expect(await slow).toBe('aborted')
  })

  it('does not batch large writes or stale reads', async () => {
    const { store, first } = await clusterWithSession(1)
    const large = new Uint8Array(100_000)
    await Promise.all(['a', 'b', 'c'].map((key) => store.set(key, large)))
    await Promise.all(['a', 'b', 'c'].map((key) => store.get(key, { consistency: 'stale' })))
    expect(first.batches).toEqual([])
  })

  it('sends reads and writes in separate batches', async () => {
    const { store, api, first } = await clusterWithSession(1)
    const mixed = names.map((key, at) => (at % 2 === 0 ? store.get(key) : store.set(key, key)))
    const settled = await Promise.all(mixed)
    expect(settled.filter((answer) => answer === undefined)).toHaveLength(25)
    expect(first.batches).toEqual([25, 25])
    expect(api.numbers.slice(-25).every((header) => /^session-1; seq=\d+; acked=\d+$/.test(header))).toBe(
      true,
    )
  })

  it('splits a batch above 1,000 operations or 1 MiB', async () => {
    const { store, first } = await clusterWithSession(1)
    const keys = Array.from({ length: 2500 }, (_, index) => String(index))
    await Promise.all(keys.map((key) => store.get(key)))
    expect(first.batches.toSorted((a, b) => b - a)).toEqual([1000, 1000, 500])
    first.batches.length = 0
    await Promise.all(keys.slice(0, 41).map((key) => store.set(key, new Uint8Array(50_000))))
    expect(first.batches.length).toBeGreaterThan(1)
    expect(first.batches.reduce((sum, size) => sum + size, 0)).toBe(40)
  })
})

describe('a batch', () => {
  it('the client splits a batch that the node refuses as too large, until the parts are small enough', async () => {
    const { store, first } = await clusterWithSession(1)
    first.maxBatch = 6
    const values = await Promise.all(names.map((key) => store.set(key, key)))
    expect(values).toHaveLength(50)
    expect(Math.max(...first.batches)).toBe(50)
    expect(first.batches.filter((size) => size <= 6).reduce((sum, size) => sum + size, 0)).toBeGreaterThan(40)
  })

  it('delivers each error in a batch to its own call', async () => {
    const { store } = await clusterWithSession(1)
    await store.set('there', '')
    const calls = ['a', 'there', 'b', 'there'].map((key) => store.set(key, 'new', { ifAbsent: true }))
    const settled = await Promise.allSettled(calls)
    expect(settled.map(({ status }) => status)).toEqual(['fulfilled', 'rejected', 'fulfilled', 'rejected'])
    expect(settled[1]).toMatchObject({ reason: { code: 'condition-failed', outcome: 'none' } })
  })

  for (const fault of ['cutBefore', 'cutAfter', 'cutBody', 'garbage'] as const) {
    it(`a batch is retried at another endpoint after a broken response or connection, and each write applies once: ${fault}`, async () => {
      const { store, api, first } = await clusterWithSession(2)
      const on = ({ path }: { readonly path: string }): boolean => path === '/v1/batch'
      first.faults.push({ type: fault, on })
      const before = api.revision
      const sums = await Promise.all(names.map(() => store.increment('n')))
      expect(sums.map(Number).sort((a, b) => a - b)).toEqual(names.map((_, index) => index + 1))
      expect(api.revision - before).toBe(50)
    })
  }

  it('retries a refused batch after the time in Retry-After', async () => {
    const { store, first } = await clusterWithSession(1)
    const on = ({ path }: { readonly path: string }): boolean => path === '/v1/batch'
    first.faults.push({ type: 'refuse', status: 429, code: 'overloaded', retryAfter: 1, on })
    const start = performance.now()
    await Promise.all(names.map((key) => store.set(key, key)))
    expect(performance.now() - start).toBeGreaterThanOrEqual(1000)
  })

  it('drops a call that is aborted before it is sent', async () => {
    const { store, api, first } = await clusterWithSession(1)
    const released = Promise.withResolvers<void>()
    first.faults.push({ type: 'stalled', until: released.promise })
    const aborter = new AbortController()
    const one = store.set('one', '')
    await eventually(() => expect(first.seen.length).toBe(1))
    const gone = store.set('gone', '', { signal: aborter.signal }).catch((error: unknown) => error)
    const other = store.set('other', '')
    aborter.abort('enough')
    expect(await gone).toBe('enough')
    released.resolve()
    await Promise.all([one, other])
    expect(await api.store.exists('gone')).toBe(false)
    await store.set('next', '')
    expect(api.numbers.at(-1)).toMatch(/acked=4$/)
  })

  it('aborting one write of a batch in flight fails only that write, with outcome-unknown', async () => {
    const { store, first } = await clusterWithSession(1)
    const on = ({ path }: { readonly path: string }): boolean => path === '/v1/batch'
    first.faults.push({ type: 'slow', milliseconds: 200, on })
    const aborter = new AbortController()
    const one = store.set('one', '')
    const gone = store.set('gone', '', { signal: aborter.signal }).catch((error: unknown) => error)
    const other = store.set('other', '')
    await eventually(() => expect(first.seen.length).toBe(1))
    aborter.abort(new Error('the user left'))
    expect(await gone).toMatchObject({ code: 'outcome-unknown', outcome: 'unknown' })
    expect((await Promise.all([one, other])).map(({ created }) => created)).toEqual([true, true])
  })

  it('sends a batch again in a new session if the old session has expired', async () => {
    const { store, api } = await clusterWithSession(1)
    api.expireSessions()
    await Promise.all(names.map(() => store.increment('n')))
    expect(await store.getText('n')).toBe('50')
  })
})
