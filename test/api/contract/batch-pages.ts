// The REST contract tests for pages as items of a batch.

import { describe, expect, test } from 'vitest'
import { secrets } from '../../support/bootstrap.ts'
import type { ContractFixture } from './contract.ts'
import { keys, senders } from './operations.ts'

const store = 'default'
const list = (prefix: string, fields: object = {}) => ({
  op: 'list',
  store,
  prefix: `paged/${prefix}`,
  ...fields,
})
const set = (key: string, text = key) => ({ op: 'set', store, key: `paged/${key}`, text })

export function describeBatchPages(fixture: ContractFixture): void {
  const { as } = fixture
  const { post, batch } = senders(fixture)

  describe('the pages of a batch', () => {
    test('a page is the same as on its own route, and so is its cursor', async () => {
      await batch(['a1', 'a2', 'a3'].map((key) => ({ ...set(key), ttl: '1h' })))
      const { cursor } = (await as('GET', `${keys}?prefix=paged/a&limit=1`)).json
      const queries = [
        {},
        { limit: 2, values: true },
        { reverse: true, limit: 1 },
        { cursor },
        { end: 'paged/a2' },
      ]
      const alone = []
      for (const query of queries) {
        const parameters = Object.entries(query).map(([name, value]) => `&${name}=${value}`)
        alone.push({ status: 200, ...(await as('GET', `${keys}?prefix=paged/a${parameters.join('')}`)).json })
      }
      expect(await batch(queries.map((query) => list('a', query)))).toEqual(alone)
    })

    test('a page shows the earlier writes of its batch, and not the later ones', async () => {
      const results = await batch([set('b1'), list('b'), set('b2'), list('b')])
      const [one, two] = [{ key: 'paged/b1' }, { key: 'paged/b2' }]
      expect(results).toMatchObject([{}, { keys: [one] }, {}, { keys: [one, two] }])
    })

    test('a page needs a grant for its whole prefix, also if it is malformed', async () => {
      const pages = [
        { prefix: 'tenant/ä' },
        { prefix: 'tenant/' },
        { start: 'tenant/ä', end: 'tenant/äz' },
        { prefix: 'tenant/', limit: 0 },
        { prefix: 'tenant/ä', store },
      ].map((fields) => ({ op: 'list', store: 'carts', ...fields }))
      const statusesOf = async (token: string) => (await batch(pages, { token })).map(({ status }) => status)
      expect(await statusesOf(secrets.tenant)).toEqual([200, 403, 403, 403, 403])
      expect(await statusesOf(secrets.reader)).toEqual([200, 200, 200, 400, 403])
    })

    test('a malformed page fails alone', async () => {
      const faults = { limit: 10_001, cursor: 'x', prefix: '\ud800', start: 'x'.repeat(4097), delimiter: '/' }
      const results = await batch([
        ...Object.entries(faults).map(([name, value]) => list('c', { [name]: value })),
        list('c'),
      ])
      expect(results).toMatchObject([
        ...Object.keys(faults).map((field) => ({ status: 400, field })),
        { keys: [] },
      ])
    })

    test('a page that exceeds its share of the response is refused, and never shortened', async () => {
      await batch(['d1', 'd2', 'd3'].map((key) => set(key, 'x'.repeat(5000))))
      const page = list('d', { limit: 3, values: true })
      const whole = {
        keys: ['d1', 'd2', 'd3'].map((key) => ({ key: `paged/${key}`, value: btoa('x'.repeat(5000)) })),
      }
      const refusal = { status: 413, code: 'result-too-large' }
      expect(await batch([page, page])).toMatchObject([whole, whole])
      expect(await batch([page, { ...page, limit: 1 }, list('c', { limit: 9000 })])).toMatchObject([
        refusal,
        refusal,
        { keys: [] },
      ])
    })

    test('refuses a batch whose pages may have more keys than one page', async () => {
      const { json } = await post('/v1/batch', { operations: [list('e', { limit: 9001 }), list('e')] })
      expect(json).toMatchObject({ status: 400, field: 'operations', limit: 10_000, actual: 10_001 })
    })
  })
}
