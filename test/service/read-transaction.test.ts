// Tests that transactions which only read stay out of the log, and answer as the log would.

import { expect, it, vi } from 'vitest'
import { Random } from '../../src/testing/simulator/random.ts'
import { type ApiFixture, startApiFixture } from '../api/api-fixture.ts'
import { secrets } from '../support/bootstrap.ts'

const stores = ['default', 'carts']

async function transact(
  fixture: ApiFixture,
  lists: readonly object[][],
  { headers = {}, query = '', token = secrets.admin as string, expectedStatus = 200 } = {},
) {
  const body = JSON.stringify(Object.fromEntries(['if', 'then', 'else'].map((name, at) => [name, lists[at]])))
  const { status, json } = await fixture.as('POST', `/v1/transactions${query}`, {
    body,
    token,
    headers: { 'content-type': 'application/json', ...headers },
  })
  expect(status).toBe(expectedStatus)
  return json
}

it('answers generated read-only transactions as the log does, without a log entry', async () => {
  const fixture = await startApiFixture()
  const random = new Random(1)
  const target = () => ({ store: random.pick(stores), key: random.pick(['a', 'b']) })
  const value = () => btoa(random.pick(['', 'x', 'y', 'x']))
  const some = (make: () => object) => Array.from({ length: random.below(3) }, make)
  const read = () => ({ op: random.pick(['get', 'get', 'head', 'exists']), ...target() })
  for (let round = 1; round <= 80; round++) {
    const write = random.happens(0.2) ? { op: 'delete' } : { op: 'set', value: value() }
    const { revision } = await transact(fixture, [[], [{ ...write, ...target() }]])
    const condition = () => ({
      ...target(),
      ...random.pick([{ value: value() }, { value: value() }, { exists: true }, { revision }]),
    })
    const lists = [some(condition), some(read), some(read)]
    const { lastApplied } = fixture.node.state
    const outcome = await transact(fixture, lists)
    expect(fixture.node.state.lastApplied).toBe(lastApplied)
    expect(outcome).toEqual(
      await transact(fixture, lists, { headers: { 'idempotency-key': `key-${round}` } }),
    )
    expect(fixture.node.state.lastApplied).toBeGreaterThan(lastApplied)
  }
})

it('reports the revision that it has read, although a write follows each of its reads (rule 31)', async () => {
  const fixture = await startApiFixture()
  const { state } = fixture.node
  const write = () =>
    transact(fixture, [
      [],
      stores.map((store) => ({ op: 'set', store, key: 'k', text: `${state.revision}` })),
    ])
  const { revision: first } = await write()
  const getAcrossStores = state.getAcrossStores.bind(state)
  state.getAcrossStores = (...given) => getAcrossStores(...given).finally(write)
  const gets = stores.map((store) => ({ op: 'get', store, key: 'k' }))
  const outcome = await transact(fixture, [[{ store: 'carts', key: 'k', revision: first }], gets, gets])
  const revision = state.revision - 1
  expect(outcome).toMatchObject({ succeeded: false, revision, results: [{ revision }, { revision }] })
})

const get = (key: string) => ({ op: 'get', store: 'carts', key })
const exists = (key: string) => ({ store: 'carts', key, exists: true })

it('waits for a read barrier, which `maxStale` relaxes only without conditions', async () => {
  const fixture = await startApiFixture()
  using barrier = vi.spyOn(fixture.node, 'barrier')
  await transact(fixture, [[], [get('k')]])
  await transact(fixture, [[], [get('k')]], { query: '?maxStale=1s' })
  await transact(fixture, [[exists('k')], [get('k')]], { query: '?maxStale=1s' })
  const allowsStaleness = barrier.mock.calls.map(([options]) => Boolean(Reflect.get(options, 'staleness')))
  expect(allowsStaleness).toEqual([false, true, false])
})

it('needs a grant for each condition, and for each key of both branches', async () => {
  const fixture = await startApiFixture()
  for (const deniedList of [0, 1, 2, undefined]) {
    const lists = [exists, get, get].map((part, at) => [
      part('tenant/ä'),
      part(at === deniedList ? 'k' : 'tenant/ä2'),
    ])
    await transact(fixture, lists, {
      token: secrets.tenant,
      expectedStatus: deniedList === undefined ? 200 : 403,
    })
  }
})
