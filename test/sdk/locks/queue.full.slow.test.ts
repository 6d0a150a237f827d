// Long queues of a lock: their order, their cost, and waiters that run a released version of the SDK.

import { join } from 'node:path'
import { expect, it, onTestFinished } from 'vitest'
import { connect, type Lock, type Store } from '../../../src/sdk/index.ts'
import { eventually } from '../../../src/testing/eventually.ts'
import { checkOutRelease } from '../../compatibility/release.ts'
import { type FakeApi, fakeCluster } from '../../support/fake-cluster.ts'

const ttl = '10m'
const soon = { seconds: 60, pauseMs: 5 }

function storeAt(url: string, open = connect): Store {
  const client = open({ endpoints: [url], token: 'secret', timeout: '1m' })
  onTestFinished(() => client.close())
  return client.store('default')
}

const tickets = async (api: FakeApi) => (await api.keys()).filter((key) => !key.endsWith('/tail'))

/**
 * Returns a function that uses and releases a lock. It fails if there is a second holder, or if the fencing
 * token has not grown.
 */
function criticalSection(api: FakeApi) {
  let holders = 0
  let newest = 0
  return async (lock: Lock): Promise<void> => {
    holders += 1
    expect(lock.token).toBeGreaterThan(newest)
    newest = lock.token
    expect((await api.store.elect('job').leader())?.token).toBe(lock.token)
    expect(holders).toBe(1)
    holders -= 1
    expect(await lock.release()).toBe(true)
  }
}

it.each(['one client', 'one client for each caller'])(
  'the network traffic per waiter for a lock grows far more slowly than the length of the queue: %s',
  async (kind) => {
    const { api, first, store } = await fakeCluster(1)
    const bytesOfEach = async (callers: number) => {
      const held = await api.store.lock('job', { ttl })
      first.bytes = 0
      const order: number[] = []
      const acquisitions = Array.from({ length: callers }, async (_, index) => {
        await using _lock = await (kind === 'one client' ? store : storeAt(first.url)).lock('job', { ttl })
        order.push(index)
      })
      await eventually(async () => expect(await tickets(api)).toHaveLength(callers + 1), {
        ...soon,
        pauseMs: 100,
      })
      await held.release()
      await Promise.all(acquisitions)
      if (kind === 'one client') expect(order).toEqual([...acquisitions.keys()])
      expect(await api.keys()).toEqual([])
      return first.bytes / callers
    }
    const short = await bytesOfEach(20)
    expect(await bytesOfEach(160)).toBeLessThan(2.5 * short)
  },
)

it('waiters get a lock in arrival order, even if some abort, have their queue keys deleted, or lose responses', async () => {
  const { api, first, store } = await fakeCluster(1)
  const held = await api.store.lock('job', { ttl })
  const use = criticalSection(api)
  let transactions = 0
  const on = ({ path }: { readonly path: string }) => path === '/v1/transactions' && ++transactions % 11 === 0
  first.faults.push({ type: 'cutAfter', on }, { type: 'cutAfter', on })
  const aborters = Array.from({ length: 40 }, () => new AbortController())
  const order: number[] = []
  const acquisitions = aborters.map(({ signal }, index) =>
    store.lock('job', { ttl, signal }).then(
      (lock) => {
        order.push(index)
        return use(lock)
      },
      (error: unknown) => expect(error).toBe(signal.reason),
    ),
  )
  await eventually(
    async () => expect((await tickets(api)).filter((key) => key.includes('/-'))).toHaveLength(25),
    soon,
  )
  const keys = (await tickets(api)).slice(1)
  const leaving = [0, 14, 15, 20, 21, 22, 39] as const
  const losing = [5, 30] as const
  for (const index of leaving) aborters[index]?.abort()
  await Promise.all(leaving.map((index) => acquisitions[index]))
  await api.store.deleteMany(losing.map((index) => keys[index] ?? ''))
  await use(held)
  await Promise.all(acquisitions)
  const staying = [...acquisitions.keys()].filter(
    (index) => ![...leaving, ...losing].some((one) => one === index),
  )
  expect(order.slice(0, -2)).toEqual(staying)
  expect(new Set(order.slice(-2))).toEqual(new Set(losing))
  expect(first.faults).toEqual([])
  expect(await tickets(api)).toEqual([])
})

it('when 30 callers try to take a lock at once without waiting, exactly one gets it', async () => {
  const { api, first } = await fakeCluster(1)
  const results = await Promise.allSettled(
    Array.from({ length: 30 }, () => storeAt(first.url).lock('job', { ttl, wait: '0s' })),
  )
  expect(results.filter(({ status }) => status === 'fulfilled')).toHaveLength(1)
  expect(await api.keys()).toHaveLength(1)
})

it('a client of an earlier release and a current client never hold the same lock at once', async () => {
  const { api, first } = await fakeCluster(1)
  await using release = await checkOutRelease('0.1.0')
  const released: { readonly connect: typeof connect } = await import(
    join(release.main, '../../sdk/index.ts')
  )
  const older = storeAt(first.url, released.connect)
  const newer = storeAt(first.url)
  const use = criticalSection(api)
  const held = await older.lock('job', { ttl })
  const acquisitions: Promise<void>[] = []
  for (let index = 0; index < 40; index += 1) {
    acquisitions.push((index % 5 < 2 ? older : newer).lock('job', { ttl }).then(use))
    await eventually(async () => expect(await tickets(api)).toHaveLength(index + 2), soon)
  }
  await use(held)
  await Promise.all(acquisitions)
  expect(await api.keys()).toEqual([])
})
