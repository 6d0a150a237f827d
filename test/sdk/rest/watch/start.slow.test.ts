// A program calls `watch`, makes another call, and waits. Its stream reaches the node only after another client
// has written.

import { expect, it, onTestFinished, vi } from 'vitest'
import { type Client, connect, type Store } from '../../../../src/sdk/index.ts'
import { simulate } from '../../../../src/testing/index.ts'
import { fakeCluster } from '../../../support/fake-cluster.ts'
import { firstChange } from '../../scenarios/scenario.ts'

async function setUp() {
  const { api, first } = await fakeCluster(1)
  const streamsMayLeave = Promise.withResolvers<void>()
  const client = connect({
    endpoints: [first.url],
    token: 'secret',
    timeout: '1m',
    fetch: async (url, init) => {
      if (url.includes('/watch') && !url.includes('snapshot')) await streamsMayLeave.promise
      return fetch(url, init)
    },
  })
  onTestFinished(() => client.close())
  const store = client.store('default')
  await api.store.set('job', 'before')
  await api.store.delete('job')
  const events = store.watch({ key: 'job' })
  /** Lets the stream leave, and resolves with the changes until the watch has caught up. */
  const changes = async () => {
    streamsMayLeave.resolve()
    const texts: string[] = []
    for await (const event of events) {
      if (event.type === 'progress') break
      texts.push(event.type === 'set' ? event.text() : event.type)
    }
    return texts
  }
  return { api, client, store, changes }
}

it.each<[string, (store: Store, client: Client) => Promise<unknown>]>([
  ['get', (store) => store.get('job')],
  ['a batch of reads', (store) => Promise.all([store.get('job'), store.exists('other')])],
  ['getMany', (store) => store.getMany(['job'])],
  ['a listing', (store) => Array.fromAsync(store.getKeys())],
  ['count', (store) => store.count()],
  ['a refused write', (store) => store.set('other', '', { ifRevision: 1 }).catch(() => {})],
  ['mirror', (store) => store.mirror()],
  ['me', (_, client) => client.me()],
])('a watch reports what another client writes after %s, and nothing from before', async (_, call) => {
  const { api, client, store, changes } = await setUp()
  await call(store, client)
  await api.store.set('job', 'done')
  expect(await changes()).toEqual(['done'])
})

it.each([1, 2])(
  'a watch reports a write that the node applies during %i reads, and that they lack',
  async (count) => {
    const { api, store, changes } = await setUp()
    const { state } = api.node
    const getAll = state.getAll.bind(state)
    vi.spyOn(state, 'getAll').mockImplementationOnce(async (...args) => {
      const items = await getAll(...args)
      await api.store.set('job', 'done')
      return items
    })
    const reads = Array.from({ length: count }, () => store.get('job'))
    expect(await Promise.all(reads)).toEqual(Array(count).fill(undefined))
    expect(await changes()).toEqual(['done'])
  },
)

it('a listing of the past does not move a new watch into the past', async () => {
  await simulate({ nodes: 1, stores: [{ name: 'kept', history: '1h' }] }, async (cluster) => {
    const other = cluster.client('other').store('kept')
    const store = cluster.client('app').store('kept')
    const { revision: at } = await other.set('job', 'first')
    await other.set('job', 'before')
    const events = store.watch()
    await store.list({ at })
    await other.set('job', 'done')
    const change = await firstChange(events)
    expect(change?.type === 'set' && change.text()).toBe('done')
  })
})
