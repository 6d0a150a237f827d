// A watch of an empty list, as for a user who follows nothing.

import { expect, it } from 'vitest'
import { z } from 'zod'
import type { WatchOptions } from '../../../src/sdk/index.ts'
import { fakeStore } from '../../support/fake-cluster.ts'

const { server, store } = await fakeStore()
const stores = [store, store.typed(z.number(), { prefix: 'n/' })]

it.each<WatchOptions>([{ key: [] }, { prefix: [], key: undefined }, { key: [], prefix: [] }])(
  'a watch of %j yields nothing until it is aborted',
  async (options) => {
    for (const watched of stores) {
      const aborter = new AbortController()
      const next = watched
        .watch({ ...options, signal: aborter.signal })
        [Symbol.asyncIterator]()
        .next()
      await store.setJson('n/a', 1)
      aborter.abort()
      await expect(next).rejects.toBe(aborter.signal.reason)
    }
    expect(server.seen.filter(({ method }) => method === 'GET')).toEqual([])
  },
)

it('the snapshot of an empty list is complete at once', async () => {
  const { revision } = await store.setJson('n/a', 1)
  for (const watched of stores) {
    const events = watched.watch({ key: [], snapshot: true })[Symbol.asyncIterator]()
    expect((await events.next()).value).toMatchObject({ type: 'progress', revision })
    await events.return?.()
  }
})
