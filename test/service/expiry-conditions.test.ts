// The field `expires` of a transaction's condition, over REST.

import { expect, it, vi } from 'vitest'
import { op, type TransactionCondition } from '../../src/sdk/index.ts'
import { fakeStore } from '../support/fake-cluster.ts'

const { api, client, store } = await fakeStore()

async function isMet(fields: object, { writes = true } = {}): Promise<boolean> {
  const condition = { store: 'default', key: 'k', ...fields } as TransactionCondition
  const operation = writes ? op.set(store, 'other', '') : op.get(store, 'other')
  return (await client.transaction().if(condition).onSuccess(operation).commit()).succeeded
}

it.each([true, false])('detects every kind of touch (writes: %s)', async (writes) => {
  const { revision } = await store.set('k', '')
  const time = new Date(Date.now() + 3_600_000)
  const areMet = () =>
    Promise.all(
      ['none', time.toISOString(), 'lease'].map((expires) => isMet({ revision, expires }, { writes })),
    )
  expect(await areMet()).toEqual([true, false, false])
  await store.touch('k', { expires: time })
  expect(await areMet()).toEqual([false, true, false])
  await using lease = await client.lease('1h')
  await store.touch('k', { lease })
  expect(await areMet()).toEqual([false, false, true])
})

it('is dropped until the upgrade has finished', async () => {
  const { revision } = await store.set('k', '', { ttl: '1h' })
  using _ = vi.spyOn(api.node.state, 'versionInForce', 'get').mockReturnValue(11)
  expect(await isMet({ revision, expires: 'none' })).toBe(true)
})

it.each([
  { exists: true, expires: 'none' },
  { revision: 1, expires: 'soon' },
  { revision: 1, expires: '1969-12-31T00:00:00Z' },
  { revision: 1, expires: null },
])('is refused in %o', (fields) => expect(isMet(fields)).rejects.toMatchObject({ code: 'invalid-request' }))
