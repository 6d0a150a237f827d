// A watch can be awaited, and is still a stream for libraries that look for a promise first.

import { expect, it } from 'vitest'
import type { WatchEvent } from '../../../src/sdk/index.ts'
import { eventually } from '../../../src/testing/eventually.ts'
import { fakeCluster } from '../../support/fake-cluster.ts'

it('an awaited watch has an open stream', async () => {
  const { first, store } = await fakeCluster(1)
  await store.watch()
  expect([...first.watches]).toHaveLength(1)
})

it('RxJS finds an observable in a watch, and unsubscribing ends the stream', async () => {
  const { first, store } = await fakeCluster(1)
  const watch = store.watch()
  const { promise, resolve, reject } = Promise.withResolvers()
  const subscription = Object(watch)
    ['@@observable']()
    .subscribe({ next: (event: WatchEvent) => event.type === 'set' && resolve(event.key), error: reject })
  await eventually('the stream', () => first.watches.size === 1)
  await store.set('k', '')
  expect(await promise).toBe('k')
  subscription.unsubscribe()
  await store.set('k', '')
  await eventually('the end of the stream', () => first.watches.size === 0)
})

it('the observable of a watch reports its failure', async () => {
  const { store } = await fakeCluster(1)
  const { promise, resolve } = Promise.withResolvers()
  const reason = new Error('stopped')
  Object(store.watch({ signal: AbortSignal.abort(reason) }))
    ['@@observable']()
    .subscribe({ error: resolve })
  expect(await promise).toBe(reason)
})
