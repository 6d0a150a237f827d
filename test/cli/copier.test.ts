// A move of a key that another client touches between the move's read and its transaction.

import { expect, it } from 'vitest'
import { Copier } from '../../src/cli/copy/copier.ts'
import { connectRemote } from '../../src/sdk/client.ts'
import { fakeStore } from '../support/fake-cluster.ts'

const { api } = await fakeStore()

it('a key that gets a lease while it is moved stays at the source', async () => {
  await api.store.set('a', 'v')
  await using lease = await api.client.lease('1h')
  await using client = connectRemote(
    {
      endpoints: [api.url],
      token: 'secret',
      async fetch(url, init) {
        if (init?.body instanceof Uint8Array && Buffer.from(init.body).includes('delete'))
          await api.store.touch('a', { lease })
        return fetch(url, init)
      },
    },
    { usesIdempotencyKeysInsteadOfSession: true },
  )
  const [source, target] = [
    { store: 'default', key: 'a' },
    { store: 'default', key: 'b' },
  ]
  const copier = await Copier.open(
    { verb: 'move', source, target, isPrefix: false, ifTargetExists: 'refuse' },
    client,
  )
  expect((await Array.fromAsync(copier.run())).flat()).toMatchObject([{ action: 'skip', reason: 'leased' }])
  expect(await api.store.existsMany(['a', 'b'])).toEqual([true, false])
})
