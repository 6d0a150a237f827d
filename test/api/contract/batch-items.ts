// The REST contract tests for transactions, range deletes and idempotency keys as items of a batch.

// biome-ignore-all lint/suspicious/noThenProperty: the contract's name for it; a body is never awaited.

import { describe, expect, test } from 'vitest'
import { secrets } from '../../support/bootstrap.ts'
import type { ContractFixture } from './contract.ts'
import { keys, type Result, senders } from './operations.ts'

const store = 'default'
const at = (key: string) => ({ store, key: `items/${key}` })
const increment = (key: string) => ({ op: 'increment', ...at(key) })
const transaction = (...then: readonly object[]) => ({ op: 'transaction', then })
const range = (prefix: string) => ({ op: 'deleteRange', store, prefix: `items/${prefix}` })

export function describeBatchItems(fixture: ContractFixture): void {
  const { as, put, expectProblem } = fixture
  const { post, postPacked, batch } = senders(fixture)

  describe('the items of a batch', () => {
    test('writes of every kind and reads take effect in their order', async () => {
      const results = await batch([
        increment('a1'),
        transaction(increment('a1'), increment('a2')),
        { op: 'get', ...at('a2') },
        range('a'),
        { ...transaction(), if: [{ ...at('a1'), exists: true }], else: [increment('a1')] },
        { ...increment('a1'), idempotencyKey: 'in-order' },
      ])
      expect(results).toMatchObject([
        { value: '1' },
        { status: 200, succeeded: true, results: [{ value: '2' }, { value: '1' }] },
        { value: btoa('1') },
        { status: 200, deleted: 2 },
        { succeeded: false, results: [{ value: '1' }] },
        { value: '2' },
      ])
    })

    test('a write counts once, whether it is sent alone or as an item with the same idempotency key', async () => {
      const keyed = (key: string) => ({ headers: { 'idempotency-key': key } })
      const alone = [
        (await as('POST', `${keys}/items/b/increment`, keyed('b1'))).json,
        (await post('/v1/transactions', { then: [increment('b')] }, keyed('b2'))).json,
        ...(await batch([increment('b')], keyed('b3'))),
        (await as('DELETE', `${keys}?prefix=items/b&end=j`, keyed('b4'))).json,
      ]
      const items = [
        { ...increment('b'), idempotencyKey: 'b1' },
        { ...transaction(increment('b')), idempotencyKey: 'b2' },
        { ...increment('b'), batchIdempotencyKey: 'b3' },
        { ...range('b'), end: 'j', idempotencyKey: 'b4' },
      ]
      expect(await batch(items)).toEqual(alone.map((result) => ({ status: 200, ...result, replayed: true })))
    })

    test.each([
      ['a malformed operation', [increment('c'), { op: 'set', ...at('c') }], secrets.admin],
      ['a refusal by apply', [increment('c'), { op: 'touch', ...at('none'), ttl: '1h' }], secrets.admin],
      ['an unknown store', [{ ...increment('c'), store: 'none' }], secrets.admin],
      ['too many operations', new Array(4001).fill(increment('c')), secrets.admin],
      ['a missing grant', [increment('c')], secrets.reader],
    ])('a transaction gets the error that it would get alone: %s', async (_, then, token) => {
      const { instance: _instance, ...problem } = (await post('/v1/transactions', { then }, { token })).json
      const read = { op: 'exists', ...at('c') }
      const results = await batch([read, read, transaction(...then)], { token })
      expect(problem['code']).toBeDefined()
      expect(results[2]).toEqual(problem)
    })

    test('a malformed or forbidden range delete, or a malformed id, fails only its item', async () => {
      const results = await batch([
        { op: 'deleteRange', store, prefix: '' },
        { ...range('d'), all: true },
        { ...range('d'), end: 'x'.repeat(4097) },
        { ...range('d'), key: 'd' },
        { ...increment('d'), idempotencyKey: 'x'.repeat(129) },
        { ...increment('d'), idempotencyKey: 'd', seq: 1 },
        increment('d'),
      ])
      const fields = ['prefix', 'all', 'end', 'key', 'idempotencyKey', 'idempotencyKey']
      expect(results).toMatchObject([...fields.map((field) => ({ status: 400, field })), { value: '1' }])
      expect(await batch([range('d')], { token: secrets.reader })).toMatchObject([{ status: 403 }])
      expectProblem(
        await post('/v1/batch', { operations: [], ordered: 1 }),
        400,
        'invalid-request',
        'ordered',
      )
      expectProblem(
        await post('/v1/batch?at=1', { operations: [transaction()] }),
        400,
        'invalid-request',
        'at',
      )
    })

    test('an expired session also fails the keyed writes that overlap its writes', async () => {
      const items = [
        { ...increment('e1'), seq: 1 },
        { ...transaction(increment('e1'), increment('e2')), idempotencyKey: 'e1' },
        { ...increment('e2'), idempotencyKey: 'e2' },
        { ...increment('e3'), idempotencyKey: 'e3' },
      ]
      const results = await batch(items, { headers: { 'trivet-session': 'unknown; acked=0' } })
      expect(results.map(({ status }) => status)).toEqual([410, 410, 410, 200])
    })

    test('a batch has at most 4,000 operations with those of its transactions', async () => {
      const operations = new Array(4).fill(transaction(...new Array(1000).fill({ op: 'get', ...at('f') })))
      expect((await batch(operations)).map(({ status }) => status)).toEqual([200, 200, 200, 200])
      const over = await post('/v1/batch', { operations: [...operations, increment('f')] })
      expect(over.json).toMatchObject({ status: 400, limit: 4000, actual: 4001 })
    })

    test('a transaction stores JSON, and returns large values, in both formats', async () => {
      const json = { list: [{ json: 1 }], text: 'x'.repeat(900) }
      const get = { op: 'get', ...at('g') }
      const set = { op: 'set', ...at('g'), json }
      const operations = [set, transaction(get), transaction(set, ...new Array(400).fill(get)), range('g')]
      const expected = (value: unknown) => [
        { status: 201 },
        { results: [{ value }] },
        { status: 200, results: [{ changed: false }, ...new Array(400).fill({ value })] },
        { deleted: 1 },
      ]
      expect(await batch(operations)).toMatchObject(expected(btoa(JSON.stringify(json))))
      const packed = JSON.stringify(
        (await postPacked('/v1/batch', { operations }))['results'],
        (_, one: Result) => (one['type'] === 'Buffer' ? String(Buffer.from(one['data'] as number[])) : one),
      )
      expect(JSON.parse(packed)).toMatchObject(expected(JSON.stringify(json)))
    })

    test('a transaction whose values do not fit into the response has no effect, nor have later writes of its keys', async () => {
      await put(`${keys}/items/h`, Buffer.alloc(140_000))
      const get = { op: 'get', ...at('h') }
      const large = transaction(increment('h1'), ...new Array(999).fill(get))
      const operations = [transaction(get), large, increment('h1'), increment('h2')]
      const { json } = await post('/v1/batch', { operations, ordered: true })
      expect((json['results'] as Result[]).map(({ status }) => status)).toEqual([200, 429, 429, 200])
      expect((await as('GET', `${keys}/items/h1`)).status).toBe(404)
    })
  })
}
