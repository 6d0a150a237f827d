// Locks under faults: lost responses, unreachable servers, paused processes, and waiters that leave.

import { setTimeout as delay } from 'node:timers/promises'
import { describe, expect, it } from 'vitest'
import { eventually } from '../../../src/testing/eventually.ts'
import { fakeCluster } from '../../support/fake-cluster.ts'

describe('a lock that is held', () => {
  it("if the process is paused for the lock's whole TTL, the lock's signal is aborted as soon as the process resumes", async () => {
    const { store } = await fakeCluster(1)
    await using lock = await store.lock('job', { ttl: '1s' })
    Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 1000)
    expect(lock.signal.aborted).toBe(true)
  })

  it('a lock is lost when its store handle is closed', async () => {
    const { store } = await fakeCluster(1)
    const lock = await store.lock('job', { ttl: '1s' })
    await store.close()
    await eventually('the loss of the lock', () => lock.signal.aborted)
    expect(lock.signal.reason).toMatchObject({ code: 'invalid-store' })
    expect(await lock.release()).toBe(false)
  })
})

describe.each(['store', 'client'] as const)('closing a store handle or a client: %s', (what) => {
  it('close() releases held locks and cancels pending lock() calls before it resolves', async () => {
    const cluster = await fakeCluster(1)
    const { api, store } = cluster
    const lock = await store.lock('job', { ttl: '10m' })
    const waiting = store.elect('job').run({ ttl: '10m' })
    await eventually(async () => expect(await api.keys()).toHaveLength(2))
    const joining = store.lock('other', { ttl: '10m' })
    const ended = Promise.allSettled([waiting, joining])
    let revisionAtAbort: number | undefined
    lock.signal.addEventListener('abort', () => {
      revisionAtAbort = api.revision
    })
    await cluster[what].close()
    expect(revisionAtAbort).toBe(2)
    expect(await api.keys()).toEqual([])
    expect(await ended).toMatchObject([
      { reason: { code: 'invalid-store' } },
      { reason: { code: 'invalid-store' } },
    ])
  })
})

describe('a waiter for a lock', () => {
  it("an aborted lock() call removes its key from the lock's queue, even if the write of that key got no response", async () => {
    const { store, first, api } = await fakeCluster(1)
    await using held = await store.lock('job')
    const aborter = new AbortController()
    const waiting = store.lock('job', { signal: aborter.signal })
    await eventually('the key of a waiter', async () => (await api.keys()).length === 2)
    aborter.abort('enough')
    await expect(waiting).rejects.toBe('enough')
    expect(await api.keys()).toHaveLength(1)

    first.faults.push({ on: ({ method }) => method !== 'GET', type: 'hang' })
    const later = new AbortController()
    const asking = store.lock('job', { signal: later.signal })
    await eventually('the key of a waiter', async () => (await api.keys()).length === 2)
    later.abort(new DOMException('too late', 'TimeoutError'))
    await expect(asking).rejects.toMatchObject({ name: 'TimeoutError' })
    expect(await api.keys()).toHaveLength(1)
    expect(held.signal.aborted).toBe(false)
  })

  it("lock() joins the queue again if the response to its first attempt takes almost the lock's whole TTL", async () => {
    const { store, first } = await fakeCluster(1)
    const warnings: string[] = []
    const note = ({ message }: Error): number => warnings.push(message)
    process.on('warning', note)
    first.faults.push({ on: ({ method }) => method !== 'GET', type: 'slow', milliseconds: 900 })
    await using lock = await store.lock('job', { ttl: '1s' })
    await delay(10)
    process.off('warning', note)
    expect(lock.token).toBeGreaterThan(1)
    expect(warnings).toEqual([])
  })

  it('a lock call that begins during an outage succeeds afterwards, and leaves no stray key', async () => {
    const { store, first, api } = await fakeCluster(1)
    const down = { type: 'refuse', status: 503, code: 'no-leader', retryAfter: 60 } as const
    first.faults.push(down)
    await expect(store.lock('job', { wait: 0 })).rejects.toMatchObject({ code: 'no-leader' })
    first.faults.push(down, { type: 'cutAfter' }, down)
    await using _lock = await store.lock('job', { ttl: '10m', wait: '1m' })
    expect(first.faults).toEqual([])
    expect(await api.keys()).toHaveLength(1)
  })

  it('callers that give up read about as much in a large burst as in a small one, and one gets the lock', async () => {
    const { store, first } = await fakeCluster(1)
    const bytesOfEach = async (callers: number) => {
      first.bytes = 0
      const results = await Promise.allSettled(
        Array.from({ length: callers }, () => store.lock(`job-${callers}`, { wait: 0, ttl: '10m' })),
      )
      const codes = results.flatMap((result) => (result.status === 'rejected' ? result.reason.code : []))
      expect(codes).toEqual(Array(callers - 1).fill('condition-failed'))
      return first.bytes / callers
    }
    const few = await bytesOfEach(40)
    expect(await bytesOfEach(400)).toBeLessThan(2 * few)
  })

  it('the keys of a queue are listed in the order in which their callers joined', async () => {
    const { store, api } = await fakeCluster(1)
    await using _held = await store.lock('job')
    const aborter = new AbortController()
    const waiters = Array.from({ length: 9 }, () => store.lock('job', { signal: aborter.signal }))
    await eventually(async () => expect(await api.keys()).toHaveLength(10))
    const revisions = (await store.list({ prefix: 'job/.lock/' })).entries.map(({ revision }) => revision)
    aborter.abort()
    await Promise.allSettled(waiters)
    expect(revisions).toEqual([1, 2, 3, 4, 5, 6, 7, 8, 9, 10])
  })

  it('a caller that gives up finds a holder whose key is listed last, as with a clock that is ahead', async () => {
    const { store, api } = await fakeCluster(1)
    await store.set('job/.lock/z', 'ahead')
    const results = await Promise.allSettled(
      Array.from({ length: 200 }, () => store.lock('job', { wait: 0 })),
    )
    expect(results).toMatchObject(Array(200).fill({ reason: { code: 'condition-failed' } }))
    expect(await api.keys()).toHaveLength(1)
  })

  it('rejects a lock with an invalid name, ttl or wait before it sends anything', async () => {
    const { store, first } = await fakeCluster(1)
    for (const [name, options, field] of [
      ['', {}, 'name'],
      ['job', { ttl: '999ms' }, 'ttl'],
      ['job', { ttl: 'none' }, 'ttl'],
      ['job', { wait: 'long' }, 'wait'],
      ['job', { wait: '25d' }, 'wait'],
    ] as const) {
      await expect(store.lock(name, options)).rejects.toMatchObject({ code: 'invalid-request', field })
    }
    expect(() => store.elect('')).toThrow(/^The name of a lock must not be empty$/)
    expect(first.seen).toEqual([])
  })
})
