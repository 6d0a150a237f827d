// A server acts for two users through one client that has no secret. Its `fetch` adds the current user's.

import { AsyncLocalStorage } from 'node:async_hooks'
import { expect, it, onTestFinished } from 'vitest'
import { connect } from '../../../src/sdk/index.ts'
import { fakeCluster } from '../../support/fake-cluster.ts'

const user = new AsyncLocalStorage<'ann' | 'bob'>()

async function setUp() {
  const { api, first } = await fakeCluster(1)
  const mint = async (name: string) =>
    (
      await api.client.mintToken({
        name,
        stores: [`${name}/`, 'all/'].map((prefix) => ({ store: 'default', prefix })),
      })
    ).secret
  const secrets = { ann: await mint('ann'), bob: await mint('bob'), nobody: 'none' }
  const client = connect({
    endpoints: [first.url],
    timeout: '1m',
    fetch: (url, init) =>
      fetch(url, {
        ...init,
        headers: { ...init.headers, Authorization: `Bearer ${secrets[user.getStore() ?? 'nobody']}` },
      }),
  })
  onTestFinished(() => client.close())
  return { api, first, store: client.store('default') }
}

const denied = { reason: { code: 'access-denied' } }

it('concurrent reads each have the rights of their own user', async () => {
  const { api, store } = await setUp()
  await api.store.set('ann/card', 'private')
  const reads = (['ann', 'bob', 'ann'] as const).map((name) =>
    user.run(name, () => store.getText('ann/card')),
  )
  expect(await Promise.allSettled(reads)).toMatchObject([{ value: 'private' }, denied, { value: 'private' }])
})

it("a write keeps its user while it waits behind another user's write, and through a retry", async () => {
  const { api, first, store } = await setUp()
  first.faults.push({ type: 'cutAfter' })
  const writes = (['ann', 'bob', 'ann'] as const).map((name) =>
    user.run(name, () => store.increment('ann/n')),
  )
  expect(await Promise.allSettled(writes)).toMatchObject([{ value: 1n }, denied, { value: 2n }])
  expect([first.faults, await api.store.getText('ann/n')]).toEqual([[], '2'])
})

it("a watch does not join another user's stream", async () => {
  const { api, store } = await setUp()
  const watchAs = (name: 'ann' | 'bob') => user.run(name, () => store.watch({ prefix: 'all/' }))
  await watchAs('ann')[Symbol.asyncIterator]().next()
  const readAsBob = async () => {
    let revocation: Promise<unknown> | undefined
    for await (const { type } of watchAs('bob')) {
      if (type === 'set') return 'an event after the revocation'
      revocation ??= api.client.revokeToken('bob').then(() => api.store.set('all/k', ''))
      await revocation
    }
    return 'the end'
  }
  await expect(readAsBob()).rejects.toMatchObject({ code: 'unauthenticated' })
})
