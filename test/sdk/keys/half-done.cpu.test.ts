// The outcome of a call that sends several requests, and is refused halfway.

import { expect, it } from 'vitest'
import { simulate } from '../../../src/testing/index.ts'

const single = { nodes: 1 }
const manyEntries = Array.from({ length: 1001 }, (_, n) => [`k/${n}`, 'v'] as const)

it('a call with atomic: false has the outcome partial only if a key may have been written', () =>
  simulate({ ...single, stores: [{ name: 'small', maxValueBytes: 4 }] }, async (cluster) => {
    const store = cluster.client().store('small')
    const write = (...values: string[]) =>
      store.setMany(
        values.map((value) => [value, value] as const),
        { atomic: false },
      )
    const refusal = { code: 'value-too-large', retryable: false }
    await expect(write('too large')).rejects.toMatchObject({ ...refusal, outcome: 'none' })
    await expect(write('too large', 'fits')).rejects.toMatchObject({ ...refusal, outcome: 'partial' })
    expect(await store.getText('fits')).toBe('fits')
  }))

it.each([
  { dryRun: false, outcome: 'partial' },
  { dryRun: true, outcome: 'none' },
])('a revert that is refused after its first page has the outcome $outcome', async ({ dryRun, outcome }) => {
  await simulate({ ...single, stores: [{ name: 'kept', history: '1h' }] }, async (cluster) => {
    const admin = cluster.client('admin')
    const { secret } = await admin.mintToken({ name: 'app', stores: ['kept'] })
    const store = cluster.client('app', { token: secret }).store('kept')
    const { revision: to } = await store.set('other', '')
    await store.setMany(manyEntries, { atomic: false })
    const revert = () =>
      store.revert({ prefix: 'k/', to, dryRun, onProgress: () => admin.revokeToken('app') })
    await expect(revert()).rejects.toMatchObject({ code: 'unauthenticated', outcome })
    await expect(revert()).rejects.toMatchObject({ code: 'unauthenticated', outcome: 'none' })
  })
})
