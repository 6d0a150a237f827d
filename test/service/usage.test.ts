// Tests the metric that counts accesses by token and store.

import { expect, it } from 'vitest'
import { AccessSeries } from '../../src/api/metrics/access-series.ts'
import { AccessCounter } from '../../src/service/usage.ts'
import { startApiFixture } from '../api/api-fixture.ts'

it('counts requests and batch operations for each token and store', async () => {
  const { as } = await startApiFixture()
  await as('PUT', '/v1/stores/default/keys/a', { body: 'x' })
  await as('GET', '/v1/stores/default/keys/a')
  await as('GET', '/metrics')
  const operations = ['get', 'exists', 'delete'].map((op) => ({ op, store: 'default', key: 'a' }))
  await as('POST', '/v1/batch', {
    headers: { 'content-type': 'application/json' },
    body: JSON.stringify({ operations }),
  })
  expect((await as('GET', '/metrics')).text).toContain(
    'trivet_store_accesses_total{token="admin",store="default"} 5\n',
  )
})

/** Returns a function that counts one access for each token, on two threads in turn, and then scrapes. */
function scraper(): (minute: number, tokens: readonly string[]) => Record<string, number> {
  const threads = [new AccessCounter(), new AccessCounter()]
  const series = new AccessSeries()
  return (minute, tokens) => {
    for (const [at, token] of tokens.entries()) threads[at % 2]?.add(token, 'default')
    const accesses = threads.flatMap((thread) => thread.takeCounts())
    return Object.fromEntries(series.add(accesses, minute * 60_000).map(({ token, count }) => [token, count]))
  }
}

function tokenNames(length: number, prefix = 'old'): readonly string[] {
  return Array.from({ length }, (_, at) => `${prefix} ${at}`)
}

it('limits the access metric to 500 series, and counts further tokens as (other)', () => {
  const scrape = scraper()
  for (let hour = 1; hour <= 3; hour++) {
    const totals = scrape(60 * hour, tokenNames(5000))
    expect(Object.keys(totals)).toHaveLength(501)
    expect(totals).toMatchObject({ 'old 0': hour, '(other)': 4500 * hour })
  }
})

it('a series that was idle for an hour gives its place to a new token, and otherwise stays', () => {
  const scrape = scraper()
  scrape(0, tokenNames(500))
  expect(scrape(59, ['new'])).not.toHaveProperty('new')
  const totals = scrape(60, ['new', 'new', 'old 0'])
  expect(totals).toMatchObject({ new: 2, 'old 0': 2, '(other)': 1 })
  expect(Object.keys(totals)).toHaveLength(501)
  expect(scrape(100_000, [])).toEqual(totals)
})

it('the busiest new token gets a free series, so that short-lived tokens cannot hide it for good', () => {
  const scrape = scraper()
  scrape(0, tokenNames(499))
  expect(scrape(1, ['brief 0', 'busy', 'brief 1', 'busy'])).toMatchObject({ busy: 2, '(other)': 2 })
})
