// Tests that the metrics and the status show the latency and errors of clients.

import { expect, it } from 'vitest'
import { applicationFindings } from '../../../src/protocol/application-findings.ts'
import { NearLimits } from '../../../src/store/tables/near-limits.ts'
import { UsageCounter } from '../../../src/store/tables/shares.ts'
import { hashOf } from '../../support/fake-node.ts'
import { mint, startApiFixture } from '../api-fixture.ts'

const json = (body: object) => ({
  headers: { 'content-type': 'application/json' },
  body: JSON.stringify(body),
})

it('names a full store to the tokens that may know it, and counts each refused operation of a batch', async () => {
  const { as, node, api } = await startApiFixture()
  await as('POST', '/v1/stores', json({ name: 'uploads', maxKeys: 1, history: '1h' }))
  const sets = Array.from({ length: 41 }, (_, n) => ({
    op: 'set',
    store: 'uploads',
    key: `k${n}`,
    value: 'AAAA',
  }))
  await as(
    'POST',
    '/v1/batch',
    json({ operations: [...sets, { op: 'get', store: 'uploads', key: 'missing' }] }),
  )
  const { text } = await as('GET', '/metrics')
  expect(text).toContain('trivet_http_errors_total{code="quota-exceeded"} 40\n')
  expect(text).toContain('trivet_http_errors_total{code="no-such-key"} 1\n')
  expect(text.match(/^trivet_failed_.*/gm)).toEqual([
    'trivet_failed_operations_total{code="quota-exceeded"} 40',
  ])
  expect(text).toMatch(/trivet_store_history_bytes\{store="uploads"\} [1-9]/)
  const read = async (path: string) => JSON.parse((await as('GET', path)).text)
  expect(applicationFindings(await read('/v1/cluster'), (await read('/v1/usage')).lastMinute)).toMatchObject([
    { summary: expect.stringContaining('The store uploads has used 100% of its keys') },
    { summary: expect.stringContaining('40 with quota-exceeded') },
  ])
  const secret = 's'.repeat(32)
  const grants = [{ store: 'uploads', access: 'read', prefix: 'own/' }] as const
  await mint(node, { name: 'narrow', hash: hashOf(secret), principal: { type: 'component', grants } })
  const narrow = await api.inject({ url: '/v1/cluster', headers: { authorization: `Bearer ${secret}` } })
  expect([narrow.statusCode, narrow.json().nearLimits]).toEqual([200, undefined])
})

it("counts one user's own quota as an error, but not as a failure", async () => {
  const { as, node } = await startApiFixture()
  for (const field of ['keys of a user', 'bytes of a minter', 'leases of a subject'] as const) {
    node.faults.outcome = { type: 'refused', code: 'quota-exceeded', field, limit: 1 }
    await as('PUT', '/v1/stores/default/keys/a', { body: 'x' })
  }
  expect(JSON.parse((await as('GET', '/v1/usage')).text).lastMinute).toMatchObject({
    errors: [{ name: 'quota-exceeded', count: 3 }],
    failures: [],
  })
})

it('names the teams and apps that have used over 90% of a limit', () => {
  const counter = new UsageCounter()
  for (const [team, used] of Object.entries({ 'shop\n7': 91, '\npoll': 100, quiet: 90 }))
    counter.add(team, used)
  const near = new NearLimits()
  near.checkTeams('tokens', counter, { team: 100, cluster: 1000 })
  expect(near.found).toMatchObject([
    { scope: 'team', name: 'shop' },
    { scope: 'app', name: 'poll' },
  ])
})

it('reports slow requests only if they are many, and a large part', () => {
  const findingCount = (count: number, timed: number) =>
    applicationFindings({}, { timed, slow: [{ name: 'fsync', count }], errors: [], failures: [] }).length
  expect([findingCount(5, 5), findingCount(50, 5000), findingCount(50, 500)]).toEqual([0, 0, 1])
  expect(applicationFindings({}, 'unanswered')).toMatchObject([{ problem: 'requests-slow' }])
})
