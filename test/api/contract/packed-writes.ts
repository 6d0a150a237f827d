// The REST contract tests for packed writes and results. Plain operations are the reference for each error.

// biome-ignore-all lint/suspicious/noThenProperty: the contract's name for it; a body is never awaited.

import { Packr } from 'msgpackr'
import { describe, expect, test } from 'vitest'
import { secrets } from '../../support/bootstrap.ts'
import { packWrites } from '../../support/packed-writes.ts'
import type { ContractFixture } from './contract.ts'
import { keys, type Sent, senders } from './operations.ts'

type Writes = readonly (readonly [key: string, value?: string])[]

const packr = new Packr({ useRecords: false })
const path = '/v1/transactions'
const store = 'default'

const run = (writes: Writes, shared = {}) => ({ op: 'packed', store, writes: packWrites(writes), ...shared })

function plain(writes: Writes, shared: { readonly store?: string } = {}) {
  return writes.map(([key, value]) =>
    value === undefined
      ? { op: 'delete', store: shared.store ?? store, key }
      : { op: 'set', store, key, value: Buffer.from(value), ...shared },
  )
}

const deletes = (length: number) => run(Array.from({ length }, (_, n) => [`packed/none/${n}`]))

export function describePackedWrites(fixture: ContractFixture): void {
  const { as, expectProblem } = fixture
  const { post, postPacked } = senders(fixture)
  const send = (path: string, body: unknown, { token = secrets.admin, headers }: Sent = {}) =>
    as('POST', path, {
      token,
      body: packr.pack(body),
      headers: { 'content-type': 'application/msgpack', ...headers },
    })

  describe('packed writes', () => {
    test('packed writes run in order among other operations, and their results are packed', async () => {
      const first: Writes = [
        ['packed/a', '1'],
        ['packed/a', '1'],
        ['packed/a', '2'],
        ['packed/b'],
        ['packed/a'],
      ]
      const then = [
        run(first),
        { op: 'exists', store, key: 'packed/a' },
        run([['packed/é', '']], { contentType: 'a/b', ttl: '1h' }),
        ...plain([['packed/c', '3']]),
      ]
      const results = [{ packed: '30204' }, { exists: false }, { packed: '33' }]
      expect(await postPacked(path, { packed: true, then })).toMatchObject({ succeeded: true, results })
      expect(await as('GET', `${keys}/packed/%C3%A9`)).toMatchObject({
        text: '',
        headers: { 'content-type': 'a/b', 'trivet-expires': expect.any(String) },
      })
      const operations = [{ op: 'transaction', then: [run([['packed/c'], ['packed/c']])] }]
      expect(await postPacked('/v1/batch', { packed: true, operations })).toMatchObject({
        results: [{ status: 200, results: [{ packed: '40' }] }],
      })
    })

    test('a retry under an idempotency key may switch between packed and plain writes (rule 18)', async () => {
      const writes: Writes = [['packed/once', '1'], ['packed/never']]
      const sent = { headers: { 'idempotency-key': 'packed-once' } }
      const shared = { store, ttl: '1h', contentType: 'a/b' }
      expect(await send(path, { then: plain(writes, shared) }, sent)).toMatchObject({ status: 200 })
      const retry = await send(path, { packed: true, then: [run(writes, shared)] }, sent)
      expect(retry.headers['idempotency-replayed']).toBe('true')
      expect(packr.unpack(retry.body).results).toEqual([{ packed: '30' }])
    })

    const valid: Writes = [['tenant/ä1', '1'], ['tenant/ä2']]
    const carts = { store: 'carts' }
    test.each<[string, Writes, object, object?]>([
      ['a long key', [...valid, ['tenant/ä'.padEnd(4097, 'k')]], {}],
      ['a large value', [...valid, ['tenant/ä', 'v'.repeat(11)]], { store: 'small' }],
      ['a key without a grant', [...valid, ['other', '']], {}],
      ['an unknown store', valid, { store: 'gone' }],
      ['an invalid ttl', valid, { ttl: 'soon' }],
      ['an invalid content type', valid, { contentType: 'é' }],
      ['an unknown lease', valid, { lease: 'a'.repeat(32) }],
      ['an unknown field', valid, { ifAbsent: true }],
      ['a malformed later operation', valid, {}, { op: 'get', ...carts }],
      [
        'a key without a grant, and a malformed operation',
        [...valid, ['other']],
        {},
        { op: 'get', ...carts },
      ],
    ])('packed writes get the error of plain ones for %s', async (_, writes, fields, last) => {
      const shared = { ...carts, ...fields }
      const rest = last ? [last] : []
      const refusals = []
      for (const token of [secrets.admin, secrets.tenant]) {
        const then = [run(valid, carts), run(writes, shared), ...rest]
        const expected = await send(
          path,
          { then: [...plain(valid, carts), ...plain(writes, shared), ...rest] },
          { token },
        )
        const answer = await send(path, { packed: true, then }, { token })
        expect(answer.status).toBe(expected.status)
        if (expected.status !== 200) refusals.push([answer.json, expected.json])
      }
      expect(refusals).not.toEqual([])
      for (const [problem, expected] of refusals) expect(problem).toEqual(expected)
    })

    test.each([
      ['no writes', Buffer.alloc(0), 'invalid-request', 'then.0.writes'],
      ['writes as text', 'AAAA', 'invalid-request', 'then.0.writes'],
      [
        'a value that is cut off',
        packWrites([['a'], ['b', '1']]).subarray(0, -1),
        'invalid-request',
        'then.1.writes',
      ],
      ['a header that is cut off', Buffer.alloc(5), 'invalid-request', 'then.0.writes'],
      ['a key that is not UTF-8', packWrites([['a'], [Buffer.of(0xff)]]), 'invalid-key', 'then.1.key'],
      ['a key with a stray byte', packWrites([[Buffer.of(0x80)]]), 'invalid-key', 'then.0.key'],
    ])('refuses %s', async (_, writes, code, field) => {
      expectProblem(
        await send(path, { packed: true, then: [{ op: 'packed', store, writes }] }),
        400,
        code,
        field,
      )
    })

    test('packed writes need the field packed, and MessagePack', async () => {
      expectProblem(await send(path, { then: [deletes(1)] }), 400, 'invalid-request', 'then.0.op')
      expectProblem(await send(path, { packed: 1 }), 400, 'invalid-request', 'packed')
      expectProblem(await post(path, { packed: true }), 400, 'invalid-request', 'packed')
    })

    test('each packed write counts against the limits of a branch and of a batch', async () => {
      const full = { then: [deletes(999), ...plain([['packed/none']])] }
      expect(await postPacked(path, { packed: true, ...full })).toMatchObject({
        results: [{ packed: '0'.repeat(1000) }],
      })
      for (const branch of [[deletes(1001)], [...full.then, deletes(1)], [deletes(100_000)]])
        expectProblem(await send(path, { packed: true, else: branch }), 400, 'invalid-request', 'else')
      const operations = Array.from({ length: 4 }, () => ({ op: 'transaction', ...full }))
      expect(await send('/v1/batch', { packed: true, operations })).toMatchObject({ status: 200 })
      const tooMany = { packed: true, operations: [...operations, { op: 'transaction', then: [deletes(1)] }] }
      expectProblem(await send('/v1/batch', tooMany), 400, 'invalid-request', 'operations')
      const withEmptyRun = [...operations, { op: 'transaction', then: [deletes(0)] }]
      const refusal = await send('/v1/batch', { packed: true, operations: withEmptyRun })
      expectProblem(refusal, 400, 'invalid-request', 'operations')
    })
  })
}
