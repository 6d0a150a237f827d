// Locks when something is wrong: answers that are lost, servers that are gone, processes that stand still, waiters that leave.

import { setTimeout as delay } from 'node:timers/promises'
import { describe, expect, it } from 'vitest'
import type { SeenRequest } from './fault-proxy.ts'
import { memoryCluster } from './memory-cluster.ts'

const isRenewal = ({ path }: SeenRequest): boolean => path.includes('touch')

async function eventually(look: () => boolean | Promise<boolean>): Promise<void> {
  const deadline = performance.now() + 10_000
  while (!(await look())) {
    if (performance.now() > deadline) throw new Error(`still not so after 10 s: ${String(look)}`)
    await delay(5)
  }
}

describe('a lock that is held', () => {
  it('counts as lost before its lifetime can have ended, from when the last renewal was sent', async () => {
    const { store, first } = await memoryCluster(1, { timeout: '1100ms' })
    await using lock = await store.lock('job', { ttl: '3s' })
    // The answer to the renewal is late, and no further renewal is confirmed.
    let renewedAt = 0
    first.faults.push({
      on: (request) => {
        if (isRenewal(request)) renewedAt = performance.now()
        return isRenewal(request)
      },
      type: 'slow',
      milliseconds: 600,
    })
    first.faults.push(...Array.from({ length: 1000 }, () => ({ on: isRenewal, type: 'cutBefore' }) as const))
    await new Promise((resolve) => lock.signal.addEventListener('abort', resolve, { once: true }))
    const lasted = performance.now() - renewedAt
    expect(lasted).toBeGreaterThan(2200)
    expect(lasted).toBeLessThan(2650)
    expect(lock.signal.reason).toMatchObject({
      code: 'deadline-exceeded',
      message: expect.stringMatching(/^The lock "job" is lost: it could not be renewed within 2400 ms \(/),
    })
    expect(await lock.release()).toBe(false)
  })

  it('outlasts a renewal whose outcome nobody knows', async () => {
    const { store, first } = await memoryCluster(1, { timeout: '200ms' })
    await using lock = await store.lock('job', { ttl: '1s' })
    first.faults.push({ on: isRenewal, type: 'hang' }, { on: isRenewal, type: 'garbage' })
    await delay(1500)
    expect(first.faults).toEqual([])
    expect(lock.signal.aborted).toBe(false)
  })

  it('is known to be lost by a process that stood still, before any timer has run', async () => {
    const { store } = await memoryCluster(1)
    await using lock = await store.lock('job', { ttl: '1s' })
    Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 1000)
    expect(lock.signal.aborted).toBe(true)
  })

  it('is lost with its store', async () => {
    const { store } = await memoryCluster(1)
    const lock = await store.lock('job', { ttl: '1s' })
    await store.close()
    await eventually(() => lock.signal.aborted)
    expect(lock.signal.reason).toMatchObject({ code: 'invalid-store' })
    expect(await lock.release()).toBe(false)
  })
})

describe.each(['store', 'client'] as const)('closing the %s', (what) => {
  it('aborts the signals of its locks, and removes holders and waiters before it resolves', async () => {
    const cluster = await memoryCluster(1, { timeout: '1m' })
    const { api, store } = cluster
    const lock = await store.lock('job', { ttl: '10m' })
    const waiting = store.elect('job').run({ ttl: '10m' })
    await expect.poll(() => api.keys()).toHaveLength(2)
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

describe('whoever waits for a lock', () => {
  it('is woken alone, and asks for nothing until then', async () => {
    const { store, first, api } = await memoryCluster(1)
    const held = await store.lock('job')
    const order: number[] = []
    const waiting = Array.from({ length: 8 }, async (_, at) => {
      await eventually(async () => (await api.keys()).length === at + 1)
      const lock = await store.lock('job')
      order.push(at)
      return lock
    })
    const isWatch = ({ path }: { readonly path: string }) => path.includes('/watch')
    await eventually(async () => (await api.keys()).length === 9 && first.seen.filter(isWatch).length >= 8)
    await delay(300)
    first.seen.length = 0
    await delay(300)
    expect(first.seen).toEqual([])
    await held.release()
    const second = await waiting[0]
    await delay(300)
    expect(order).toEqual([0])
    const listings = first.seen.filter(({ path }) => path.includes('prefix=') && !path.includes('/watch'))
    expect(listings).toHaveLength(1)
    await second?.release()
    for (const one of waiting.slice(1)) await (await one).release()
    expect(order).toEqual([0, 1, 2, 3, 4, 5, 6, 7])
  })

  it('leaves nothing behind when it is told to stop, also where its first write was not answered', async () => {
    const { store, first, api } = await memoryCluster(1)
    await using held = await store.lock('job')
    const aborter = new AbortController()
    const waiting = store.lock('job', { signal: aborter.signal })
    await eventually(async () => (await api.keys()).length === 2)
    aborter.abort('enough')
    await expect(waiting).rejects.toBe('enough')
    expect(await api.keys()).toHaveLength(1)

    first.faults.push({ on: ({ method }) => method !== 'GET', type: 'hang' })
    const asking = store.lock('job', { signal: AbortSignal.timeout(200) })
    await eventually(async () => (await api.keys()).length === 2)
    await expect(asking).rejects.toMatchObject({ name: 'TimeoutError' })
    expect(await api.keys()).toHaveLength(1)
    expect(held.signal.aborted).toBe(false)
  })

  it('goes on waiting while the cluster cannot be asked, and lines up again when its key has expired', async () => {
    const { store, first, api } = await memoryCluster(1, { timeout: '200ms' })
    await using _held = await store.lock('job', { ttl: '1m' })
    const waiting = store.lock('job', { ttl: '1s' })
    await eventually(async () => (await api.keys()).length === 2)
    const [kept = '', expired = ''] = await api.keys()
    await first.stop()
    await delay(1200)
    await api.store.delete(expired)
    await first.listen()
    await eventually(async () => (await api.keys()).length === 2)
    expect(await api.keys()).not.toContain(expired)
    await store.delete(kept)
    await using lock = await waiting
    expect(lock.signal.aborted).toBe(false)
  })

  it('does not count on a key whose lifetime may have ended before its write was answered', async () => {
    const { store, first } = await memoryCluster(1)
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

  it('outlasts an outage at the start, and leaves no key of an attempt whose response was lost', async () => {
    const { store, first, api } = await memoryCluster(1)
    const down = { type: 'refuse', status: 503, code: 'no-leader', retryAfter: 60 } as const
    first.faults.push(down)
    await expect(store.lock('job', { wait: 0 })).rejects.toMatchObject({ code: 'no-leader' })
    first.faults.push(down, { type: 'cutAfter' }, down)
    await using _lock = await store.lock('job', { ttl: '10m', wait: '1m' })
    expect(first.faults).toEqual([])
    expect(await api.keys()).toHaveLength(1)
  })

  it('is refused what is no name and no time', async () => {
    const { store, first } = await memoryCluster(1)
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
