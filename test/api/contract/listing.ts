// The REST contract tests for ranges of keys: listings by pages and as streams, and range deletes.

import { beforeAll, describe, expect, test } from 'vitest'
import { secrets } from '../../support/bootstrap.ts'
import type { Answered } from '../../support/http-client.ts'
import type { ContractFixture } from './contract.ts'

type Line = Readonly<Record<string, unknown>>

export function describeListing({ as, expectProblem, put }: ContractFixture): void {
  describe('a listing', () => {
    const listing = '/v1/stores/pages/keys'
    const keys = ['a', 'a/1', 'a/2', 'b', 'Ä', '\u{10000}', '\uffff']

    beforeAll(async () => {
      for (const key of keys) await put(`${listing}/${encodeURIComponent(key)}`, `of ${key}`)
    })

    async function list(query: string): Promise<readonly string[]> {
      const answer = await as('GET', `${listing}${query}`)
      expect(answer.status, answer.text).toBe(200)
      expect(answer.headers['trivet-revision']).toBe(String(answer.json['revision']))
      return keysOf(answer)
    }

    function keysOf(answer: Answered): readonly string[] {
      return (answer.json['keys'] as { key: string }[]).map(({ key }) => key)
    }

    test('a listing returns the keys in byte order, not in UTF-16 order', async () => {
      expect(await list('')).toEqual(['a', 'a/1', 'a/2', 'b', 'Ä', '\uffff', '\u{10000}'])
      expect(await list('?reverse=true')).toEqual(['\u{10000}', '\uffff', 'Ä', 'b', 'a/2', 'a/1', 'a'])
    })

    test('a listing returns the revision, size and content type of each key', async () => {
      const answer = await as('GET', `${listing}?prefix=b`)
      expect(answer.json['keys']).toEqual([
        { key: 'b', revision: expect.any(Number), size: 4, contentType: 'application/octet-stream' },
      ])
    })

    test('a listing is bounded by prefix, start and end', async () => {
      expect(await list('?prefix=a%2F')).toEqual(['a/1', 'a/2'])
      expect(await list('?prefix=')).toHaveLength(7)
      expect(await list('?start=a/2&end=%C3%84')).toEqual(['a/2', 'b'])
      expect(await list('?start=a/1&end=b&reverse=true')).toEqual(['a/2', 'a/1'])
      expect(await list('?start=c&end=a')).toEqual([])
      expect(await list('?prefix=a&consistency=linearizable&minRevision=1&reverse=false')).toHaveLength(3)
    })

    test.each(['', '&reverse=true', '&prefix=a', '&start=a/1&end=%F0%90%80%80'])(
      'paging through a listing returns every key exactly once, with the query: %s',
      async (query) => {
        const whole = await list(`?limit=1000${query}`)
        const collected: string[] = []
        let cursor = ''
        do {
          const page = await as('GET', `${listing}?limit=2${query}${cursor}`)
          collected.push(...keysOf(page))
          cursor = page.json['cursor'] === undefined ? '' : `&cursor=${page.json['cursor']}`
        } while (cursor !== '')
        expect(collected).toEqual(whole)
      },
    )

    test('a listing accepts a cursor only with the query and store that it was issued for', async () => {
      await put('/v1/stores/carts/keys/one', '1')
      const first = await as('GET', `${listing}?limit=2&prefix=a`)
      const cursor = String(first.json['cursor'])
      const again = await as('GET', `${listing}?prefix=a&cursor=${cursor}`)
      expect(keysOf(again)).toEqual(['a/2'])
      const flipped = `${cursor.slice(0, -1)}${cursor.endsWith('A') ? 'B' : 'A'}`
      for (const wrong of [
        `${listing}?cursor=${cursor}`,
        `${listing}?prefix=a&reverse=true&cursor=${cursor}`,
        `${listing}?prefix=a&start=a&cursor=${cursor}`,
        `${listing}?prefix=a&end=z&cursor=${cursor}`,
        `/v1/stores/carts/keys?prefix=a&cursor=${cursor}`,
        `${listing}?prefix=a&cursor=${flipped}`,
        `${listing}?prefix=a&cursor=${cursor}=`,
        `${listing}?prefix=a&cursor=nonsense`,
      ]) {
        expectProblem(await as('GET', wrong), 400, 'invalid-cursor', 'cursor')
      }
    })

    test.each([
      ['limit=0', 'limit'],
      ['limit=10001', 'limit'],
      ['minRevision=', 'minRevision'],
      ['limit=1.5', 'limit'],
      ['limit=1e2', 'limit'],
      ['limit=%205', 'limit'],
      ['limit=1&limit=2', 'limit'],
      ['reverse=yes', 'reverse'],
      ['reverse', 'reverse'],
      ['consistency=eventual', 'consistency'],
      ['minRevision=-1', 'minRevision'],
      ['minRevision=99999999999999999999', 'minRevision'],
      ['prefix=%FF', 'prefix'],
      ['prefix=%', 'prefix'],
      ['values=yes', 'values'],
      ['ttl=5s', 'ttl'],
      ['__proto__=1', '__proto__'],
      ['Limit=1', 'Limit'],
    ])(
      'a listing with an invalid or unknown query parameter gets 400 that names the parameter: %s',
      async (query, field) => {
        expectProblem(await as('GET', `${listing}?${query}`), 400, 'invalid-request', field)
      },
    )

    test('the error for an out-of-range limit parameter names the bound', async () => {
      expect((await as('GET', `${listing}?limit=10001`)).json).toMatchObject({
        field: 'limit',
        limit: 10_000,
      })
      expect((await as('GET', `${listing}?limit=0`)).json).toMatchObject({ field: 'limit', limit: 1 })
    })

    test('a listing refuses a prefix, start or end that is longer than any key', async () => {
      for (const field of ['prefix', 'start', 'end']) {
        const answer = await as('GET', `${listing}?${field}=${'x'.repeat(4097)}`)
        expectProblem(answer, 400, 'invalid-request', field)
        expect(answer.json).toMatchObject({ limit: 4096, actual: 4097 })
      }
    })

    test('a listing includes the values only with values=true', async () => {
      const { json } = await as('GET', `${listing}?prefix=a&values=true&limit=1`)
      expect(json).toMatchObject({ keys: [{ key: 'a', value: Buffer.from('of a').toString('base64') }] })
      const without = await as('GET', `${listing}?prefix=a&values=false&limit=1`)
      expect(without.json['keys']).not.toHaveProperty([0, 'value'])
    })

    test('a page of large values ends early, and the listing continues on the next page', async () => {
      const large = Buffer.alloc(1_500_000, 0x78)
      for (const n of [1, 2, 3, 4]) await put(`/v1/stores/default/keys/large-page/${n}`, large)
      const query = '/v1/stores/default/keys?prefix=large-page/&values=true'
      const page = await as('GET', query)
      expect(keysOf(page)).toEqual(['large-page/1', 'large-page/2', 'large-page/3'])
      const rest = await as('GET', `${query}&cursor=${page.json['cursor']}`)
      expect(keysOf(rest)).toEqual(['large-page/4'])
      expect(rest.json['cursor']).toBeUndefined()
    })

    const lines = { accept: 'application/x-ndjson' }

    async function stream(
      path: string,
    ): Promise<{ readonly answer: Answered; readonly all: readonly Line[] }> {
      const answer = await as('GET', path, { headers: lines })
      expect(answer.status, answer.text).toBe(200)
      expect(answer.headers['content-type']).toBe('application/x-ndjson')
      expect(answer.text.endsWith('\n')).toBe(true)
      return {
        answer,
        all: answer.text
          .trimEnd()
          .split('\n')
          .map((line): Line => JSON.parse(line)),
      }
    }

    test('a streamed listing has one line for each key, and ends with the count', async () => {
      const { answer, all } = await stream(`${listing}?values=true`)
      expect(all.slice(0, -1).map(({ key }) => key)).toEqual(await list(''))
      expect(all[0]).toEqual({
        key: 'a',
        revision: expect.any(Number),
        size: 4,
        contentType: 'application/octet-stream',
        value: Buffer.from('of a').toString('base64'),
      })
      const revision = Number(answer.headers['trivet-revision'])
      expect(all.at(-1)).toEqual({ end: true, revision, count: 7 })
      const part = await stream(`${listing}?start=a/1&end=b&reverse=true&consistency=stale`)
      expect(part.all.map(({ key }) => key)).toEqual(['a/2', 'a/1', undefined])
      expect(part.answer.headers['trivet-stale']).toBe('true')
      expect((await stream(`${listing}?prefix=nothing`)).all).toMatchObject([{ end: true, count: 0 }])
    })

    test('a streamed listing returns all keys in order, even if the server must read them in several pages', async () => {
      const count = 2500
      const operations = Array.from({ length: count }, (_, n) => ({
        op: 'set',
        store: 'default',
        key: `stream/${String(n).padStart(4, '0')}`,
        text: 'x'.repeat(n % 700),
      }))
      for (let from = 0; from < count; from += 1000) {
        const body = JSON.stringify({ operations: operations.slice(from, from + 1000) })
        await as('POST', '/v1/batch', { body, headers: { 'content-type': 'application/json' } })
      }
      const { all } = await stream('/v1/stores/default/keys?prefix=stream/')
      expect(all.slice(0, -1).map(({ key }) => key)).toEqual(operations.map(({ key }) => key))
      expect(all.at(-1)).toMatchObject({ end: true, count })
    })

    test('a streamed listing refuses limit and cursor', async () => {
      for (const [name, value] of [
        ['limit', '5'],
        ['cursor', 'x'],
      ]) {
        const answer = await as('GET', `${listing}?${name}=${value}`, { headers: lines })
        expectProblem(answer, 400, 'invalid-request', name)
      }
    })
  })

  describe('a range', () => {
    const store = '/v1/stores/default/keys'

    test('a range delete removes the keys with a prefix, and reports their number', async () => {
      for (const key of ['range/1', 'range/2', 'range0', 'rang']) await put(`${store}/${key}`, 'x')
      const answer = await as('DELETE', `${store}?prefix=range/`)
      expect(answer).toMatchObject({ status: 200, json: { deleted: 2, revision: expect.any(Number) } })
      expect(answer.headers['server-timing']).toMatch(/^forward;dur=/)
      const { json } = await as('GET', `${store}?prefix=rang`)
      expect((json['keys'] as { key: string }[]).map(({ key }) => key)).toEqual(['rang', 'range0'])
      expect(await as('DELETE', `${store}?prefix=range/`)).toMatchObject({ json: { deleted: 0 } })
    })

    test('a range delete covers the whole store only with all=true', async () => {
      expectProblem(await as('DELETE', store), 400, 'invalid-request', 'prefix')
      expectProblem(await as('DELETE', `${store}?prefix=`), 400, 'invalid-request', 'prefix')
      expectProblem(await as('DELETE', `${store}?all=false`), 400, 'invalid-request', 'prefix')
      expectProblem(await as('DELETE', `${store}?all=true&prefix=x`), 400, 'invalid-request', 'all')
      expectProblem(await as('DELETE', `${store}?all=yes`), 400, 'invalid-request', 'all')
      await put('/v1/stores/small/keys/whole', 'x')
      expect((await as('DELETE', '/v1/stores/small/keys?all=true')).json['deleted']).toBeGreaterThan(0)
      expect((await as('GET', '/v1/stores/small/keys')).json['keys']).toEqual([])
      await put('/v1/stores/small/keys/k', '0123456789')
    })

    test('a range delete removes the keys from start up to but not including end', async () => {
      for (const name of ['a', 'b', 'b/1', 'c']) await put(`${store}/between/${name}`, 'x')
      const headers = { 'idempotency-key': 'range-2' }
      const range = `${store}?prefix=between/&start=between/b`
      const first = await as('DELETE', `${range}&end=between/c`, { headers })
      expect(first.json).toMatchObject({ deleted: 2 })
      expect(await as('DELETE', `${range}&end=between/c`, { headers })).toMatchObject({ text: first.text })
      expectProblem(await as('DELETE', `${range}&end=between/d`, { headers }), 422, 'idempotency-key-reused')
      const { json } = await as('GET', `${store}?prefix=between/`)
      expect(json['keys']).toMatchObject([{ key: 'between/a' }, { key: 'between/c' }])
    })

    test('a range delete needs write access to the whole range', async () => {
      const path = '/v1/stores/carts/keys'
      await put(`${path}/tenant/%C3%A4/range`, 'x')
      const cases: [string, keyof typeof secrets, number][] = [
        [`${path}?prefix=tenant/%C3%A4`, 'reader', 403],
        [`${path}?prefix=tenant/`, 'tenant', 403],
        [`${path}?all=true`, 'tenant', 403],
        [`${path}?start=tenant/%C3%A4&end=tenant/%C3%A5`, 'tenant', 403],
        [`${path}?prefix=tenant/%C3%A4`, 'tenant', 200],
        ['/v1/stores/gone/keys?prefix=x', 'cart', 404],
      ]
      for (const [target, who, status] of cases) {
        expect((await as('DELETE', target, { token: secrets[who] })).status, `${target} as ${who}`).toBe(
          status,
        )
      }
    })

    test('a retried range delete under an idempotency key takes effect once', async () => {
      const headers = { 'idempotency-key': 'range-1' }
      await put(`${store}/range-once/1`, 'x')
      const first = await as('DELETE', `${store}?prefix=range-once/`, { headers })
      await put(`${store}/range-once/2`, 'x')
      const again = await as('DELETE', `${store}?prefix=range-once/`, { headers })
      expect(again).toMatchObject({ text: first.text, headers: { 'idempotency-replayed': 'true' } })
      expect((await as('GET', `${store}/range-once/2`)).status).toBe(200)
      const other = await as('DELETE', `${store}?prefix=range-other/`, { headers })
      expectProblem(other, 422, 'idempotency-key-reused')
    })
  })
}
