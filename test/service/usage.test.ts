// Tests the metric that counts accesses by token and store.

import { expect, it } from 'vitest'
import { AccessCounter } from '../../src/service/usage.ts'
import { startApiFixture } from '../api/api-fixture.ts'

it('counts requests and batch operations for each token and store', async () => {
  const { as } = await startApiFixture()
  await as('PUT', '/v1/stores/default/keys/a', { body: 'x' })
  await as('GET', '/v1/stores/default/keys/a')
  const operations = ['get', 'exists', 'delete'].map((op) => ({ op, store: 'default', key: 'a' }))
  await as('POST', '/v1/batch', {
    headers: { 'content-type': 'application/json' },
    body: JSON.stringify({ operations }),
  })
  expect((await as('GET', '/metrics')).text).toContain(
    'trivet_store_accesses_total{token="admin",store="default"} 5\n',
  )
})

it('limits the access metric to 500 series, and counts further tokens as (other)', () => {
  const usage = new AccessCounter()
  for (let at = 0; at < 600; at++) usage.add(`token ${at}`, 'default')
  expect(usage.counts).toHaveLength(501)
  expect(usage.counts).toContainEqual({ token: '(other)', store: '(other)', count: 100 })
})
