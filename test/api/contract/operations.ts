// The REST contract tests for which operations and bodies batches and transactions refuse, in JSON and in
// MessagePack.

// biome-ignore-all lint/suspicious/noThenProperty: the contract's name for it; a body is never awaited.

import { Packr } from 'msgpackr'
import { describe, expect, test } from 'vitest'
import type { Answered } from '../../support/http-client.ts'
import type { ContractFixture } from './contract.ts'

const packr = new Packr({ useRecords: false })
export const keys = '/v1/stores/default/keys'

export type Result = Readonly<Record<string, unknown>>

export type Sent = { readonly token?: string; readonly headers?: Readonly<Record<string, string>> }

/** Returns functions that send operations as JSON or as MessagePack. */
export function senders({ as }: ContractFixture) {
  const post = (path: string, body: unknown, { token, headers }: Sent = {}): Promise<Answered> =>
    as('POST', path, {
      ...(token === undefined ? {} : { token }),
      body: JSON.stringify(body),
      headers: { 'content-type': 'application/json', ...headers },
    })
  const postPacked = async (path: string, body: unknown): Promise<Result> => {
    const headers = { 'content-type': 'application/msgpack' }
    const answer = await as('POST', path, { body: packr.pack(body), headers })
    expect(answer, answer.text).toMatchObject({ status: 200, headers })
    return packr.unpack(answer.body)
  }
  const batch = async (operations: readonly unknown[], sent?: Sent): Promise<readonly Result[]> => {
    const answer = await post('/v1/batch', { operations }, sent)
    expect(answer.status, answer.text).toBe(200)
    expect(answer.headers['content-type']).toBe('application/json; charset=utf-8')
    return answer.json['results'] as readonly Result[]
  }
  return { post, postPacked, batch }
}

/** Invalid operations, each with the field and the code that its error must have. */
const invalidOperations: readonly (readonly [unknown, string | undefined, string])[] = [
  [null, undefined, 'invalid-request'],
  [[], undefined, 'invalid-request'],
  ['get', undefined, 'invalid-request'],
  [{}, 'op', 'invalid-request'],
  [{ op: 'toString', store: 'default', key: 'k' }, 'op', 'invalid-request'],
  [{ op: 'get', key: 'k' }, 'store', 'invalid-request'],
  [{ op: 'get', store: 5, key: 'k' }, 'store', 'invalid-request'],
  [{ op: 'get', store: 'default' }, 'key', 'invalid-request'],
  [{ op: 'get', store: 'default', key: 5 }, 'key', 'invalid-request'],
  [{ op: 'get', store: 'default', key: '\ud800' }, 'key', 'invalid-key'],
  [{ op: 'get', store: 'default', key: 'x'.repeat(4097) }, 'key', 'invalid-key'],
  [{ op: 'get', store: 'default', key: 'k', value: '' }, 'value', 'invalid-request'],
  [{ op: 'get', store: 'default', key: 'k', ttl: '5s' }, 'ttl', 'invalid-request'],
  [{ op: 'set', store: 'default', key: 'k' }, 'value', 'invalid-request'],
  [{ op: 'set', store: 'default', key: 'k', value: '', text: '' }, 'text', 'invalid-request'],
  [{ op: 'set', store: 'default', key: 'k', value: 'AAA' }, 'value', 'invalid-request'],
  [{ op: 'set', store: 'default', key: 'k', value: 'A_A=' }, 'value', 'invalid-request'],
  [{ op: 'set', store: 'default', key: 'k', value: 'A A=' }, 'value', 'invalid-request'],
  [{ op: 'set', store: 'default', key: 'k', text: '\udc00' }, 'text', 'invalid-request'],
  [{ op: 'set', store: 'default', key: 'k', text: 5 }, 'text', 'invalid-request'],
  [{ op: 'set', store: 'default', key: 'k', text: '', contentType: 'ü' }, 'contentType', 'invalid-request'],
  [{ op: 'set', store: 'default', key: 'k', text: '', ttl: '0s' }, 'ttl', 'invalid-request'],
  [{ op: 'set', store: 'default', key: 'k', text: '', ttl: '3651d' }, 'ttl', 'invalid-request'],
  [{ op: 'set', store: 'default', key: 'k', text: '', ttl: 5 }, 'ttl', 'invalid-request'],
  [{ op: 'set', store: 'default', key: 'k', text: '', expires: 'soon' }, 'expires', 'invalid-request'],
  [
    { op: 'set', store: 'default', key: 'k', text: '', expires: '2027-02-29T12:00:00Z' },
    'expires',
    'invalid-request',
  ],
  [
    { op: 'set', store: 'default', key: 'k', text: '', expires: '2027-01-31T12:00:00' },
    'expires',
    'invalid-request',
  ],
  [{ op: 'set', store: 'default', key: 'k', text: '', expires: 1801396800000 }, 'expires', 'invalid-request'],
  [
    { op: 'set', store: 'default', key: 'k', text: '', expires: '2027-01-31T12:00:00Z', ttl: '1h' },
    'expires',
    'invalid-request',
  ],
  [
    { op: 'set', store: 'default', key: 'k', text: '', expires: '2027-01-31T12:00:00Z', ttl: 'none' },
    'expires',
    'invalid-request',
  ],
  [{ op: 'increment', store: 'default', key: 'k', delta: 1.5 }, 'delta', 'invalid-request'],
  [{ op: 'increment', store: 'default', key: 'k', delta: '1.5' }, 'delta', 'invalid-request'],
  [{ op: 'increment', store: 'default', key: 'k', delta: '9223372036854775808' }, 'delta', 'invalid-request'],
  [{ op: 'increment', store: 'default', key: 'k', delta: 1e16 }, 'delta', 'invalid-request'],
  [{ op: 'touch', store: 'default', key: 'k' }, 'ttl', 'invalid-request'],
  [{ op: 'touch', store: 'default', key: 'k', ttl: '' }, 'ttl', 'invalid-request'],
]

export function describeOperations(fixture: ContractFixture): void {
  const { as, expectProblem } = fixture
  const { post, batch } = senders(fixture)

  describe('an operation', () => {
    test.each(invalidOperations)(
      'a batch and a transaction reject an invalid operation with 400, and report its index: %j',
      async (operation, field, code) => {
        expect(await batch([operation])).toMatchObject([{ status: 400, code, index: 0 }])
        const results = await batch([operation])
        expect(results[0]?.['field']).toBe(field)
        const fieldPath = field === undefined ? 'else.1' : `else.1.${field}`
        const body = { else: [{ op: 'exists', store: 'default', key: 'k' }, operation] }
        const answer = await post('/v1/transactions', body)
        expectProblem(answer, 400, code, fieldPath)
        expect(answer.json['index']).toBe(1)
      },
    )

    test('an operation gets 400 for a malformed condition, for ifAbsent in a transaction, or for deletePrefix in a batch', async () => {
      const set = { op: 'set', store: 'default', key: 'k', text: 'x' }
      for (const [name, wrong] of [
        ['ifRevision', 0],
        ['ifRevision', '5'],
        ['ifAbsent', 'yes'],
        ['seq', 1.5],
      ] as const) {
        expect(await batch([{ ...set, [name]: wrong }])).toMatchObject([{ status: 400, field: name }])
      }
      const body = { then: [{ ...set, ifAbsent: true }] }
      expectProblem(await post('/v1/transactions', body), 400, 'invalid-request', 'then.0.ifAbsent')
      const prefix = { op: 'deletePrefix', store: 'default', prefix: 'x' }
      expect(await batch([prefix])).toMatchObject([{ status: 400, field: 'op' }])
    })
  })

  describe('the body of a batch or transaction', () => {
    const json = { 'content-type': 'application/json' }
    const packed = { 'content-type': 'application/msgpack' }

    test.each<[string, string | Buffer, Record<string, string>, number, string]>([
      ['no content', '', json, 400, 'body'],
      ['a list instead of an object', '[]', json, 400, 'body'],
      ['invalid JSON', '{"operations":[}', json, 400, 'body'],
      ['invalid UTF-8', Buffer.from([0x22, 0xff, 0x22]), json, 400, 'body'],
      ['JSON nested too deeply', `${'['.repeat(1_000_000)}`, json, 400, 'body'],
      ['too many lists', `[${'[],'.repeat(600_000)}[]]`, json, 400, 'body'],
      [
        'another content type',
        'operations=1',
        { 'content-type': 'application/x-www-form-urlencoded' },
        415,
        'content-type',
      ],
      ['truncated MessagePack', Buffer.from([0x81, 0xaa]), packed, 400, 'body'],
      ['a list that claims four billion items', Buffer.from([0xdd, 255, 255, 255, 255]), packed, 400, 'body'],
      [
        'a byte string that claims four billion bytes',
        Buffer.from([0xc6, 255, 255, 255, 255]),
        packed,
        400,
        'body',
      ],
      ['MessagePack nested too deeply', Buffer.alloc(1_000_000, 0x91), packed, 400, 'body'],
      ['a MessagePack extension', packr.pack({ operations: [new Date()] }), packed, 400, 'body'],
      ['a field called __proto__', Buffer.from('\x81\xa9__proto__\x80', 'latin1'), packed, 400, 'body'],
      ['a string that is not UTF-8', Buffer.from('\x81\xa1\xff\x80', 'latin1'), packed, 400, 'body'],
    ])(
      'a batch and a transaction refuse a malformed body, and name the field: %s',
      async (_, body, headers, status, field) => {
        for (const path of ['/v1/batch', '/v1/transactions']) {
          const code = status === 415 ? 'unsupported-media-type' : 'invalid-request'
          expectProblem(await as('POST', path, { body, headers }), status, code, field)
        }
      },
    )

    test.each([
      ['/v1/batch', '{"operations":[],"more":1}', 'more'],
      ['/v1/batch', '{"operations":{}}', 'operations'],
      ['/v1/transactions', '{"then":[],"more":1}', 'more'],
      ['/v1/transactions', '{"then":{}}', 'then'],
      ['/v1/transactions', '{"operations":{}}', 'operations'],
    ])(
      'the error for an unknown field, or for operations that are not a list, names the field: %s %s',
      async (path, body, field) => {
        expectProblem(await as('POST', path, { body, headers: json }), 400, 'invalid-request', field)
      },
    )

    test('the body of a batch has at most 8 MiB', async () => {
      const body = Buffer.alloc(8 * 1024 * 1024 + 1, 0x20)
      const answer = await as('POST', '/v1/batch', { body, headers: json })
      expectProblem(answer, 413, 'request-too-large')
      expect(answer.json).toMatchObject({ limit: 8 * 1024 * 1024 })
    })

    test('a set operation stores its `json` value exactly as it was sent, except for whitespace between tokens', async () => {
      const texts = [
        '{"id":1234567890123456789,"price":0.10,"far":1e400,"none":-0}',
        '{"b":1,"2":1,"1":1,"b":2,"__proto__":{"json":3}}',
        '"\\u00fc \\ud800 ü \\" \\\\"',
        'null',
        '[ ]',
      ]
      const operations = texts.map(
        (text, n) => `{"op":"set", "store":"default", "key":"exact-${n}", "js\\u006fn" : ${text} }`,
      )
      const body = `\ufeff{"operations": [${operations.join(' ,\n')}]}`
      const answer = await as('POST', '/v1/batch', { body, headers: json })
      expect((answer.json['results'] as Result[]).map(({ status }) => status)).toEqual(texts.map(() => 201))
      const stored = await Promise.all(texts.map((_, n) => as('GET', `${keys}/exact-${n}`)))
      expect(stored.map(({ text }) => text)).toEqual([...texts.slice(0, 4), '[]'])

      const spread = '{ "a b" : [ 1 , "x  y\\" " ,\t{ } ] ,\r\n"c":"" }'
      const then = `{"then":[{"op":"set","store":"default","key":"exact","json":${spread}}]}`
      expect((await as('POST', '/v1/transactions', { body: then, headers: json })).status).toBe(200)
      expect((await as('GET', `${keys}/exact`)).text).toBe('{"a b":[1,"x  y\\" ",{}],"c":""}')
    })

    test('a set operation in a MessagePack body stores its `json` value without rounding any number', async () => {
      const value = [
        2n ** 64n - 1n,
        -(2n ** 63n),
        5n,
        -1,
        -200,
        70_000,
        0.1,
        'ü"\n',
        { a: [null, true, false], b: {} },
      ]
      const operation = { op: 'set', store: 'default', key: 'json-packed', json: value }
      const body = packr.pack({
        operations: [operation, { ...operation, key: 'second', json: 'x'.repeat(300) }],
      })
      expect((await as('POST', '/v1/batch', { body, headers: packed })).status).toBe(200)
      expect((await as('GET', `${keys}/json-packed`)).text).toBe(
        '[18446744073709551615,-9223372036854775808,5,-1,-200,70000,0.1,"ü\\"\\n",{"a":[null,true,false],"b":{}}]',
      )
      expect((await as('GET', `${keys}/second`)).text).toBe(`"${'x'.repeat(300)}"`)
    })

    test('the error for a body that is too deep or has too many items names the limit', async () => {
      const set = (value: string) =>
        `{"operations":[{"op":"set","store":"default","key":"k","json":${value}}]}`
      const deep = await as('POST', '/v1/batch', {
        body: set(`${'['.repeat(98)}${']'.repeat(98)}`),
        headers: json,
      })
      expectProblem(deep, 400, 'invalid-request', 'body')
      expect(deep.json).toMatchObject({ limit: 100, detail: expect.stringContaining('at most 100 deep') })
      const wide = await as('POST', '/v1/batch', { body: `[${'1,'.repeat(70_000)}1]`, headers: json })
      expectProblem(wide, 400, 'invalid-request', 'body')
      expect(wide.json).toMatchObject({ limit: 65_536 })
      const packedWide = packr.pack({ operations: Array.from({ length: 140_000 }, () => 1) })
      const answer = await as('POST', '/v1/batch', { body: packedWide, headers: packed })
      expect(answer.json).toMatchObject({ limit: 65_536 })
    })

    test('a set operation gets 400 if its `json` value contains NaN or binary data, which JSON cannot represent', async () => {
      const set = { op: 'set', store: 'default', key: 'k' }
      for (const value of [Number.NaN, Buffer.of(1)]) {
        const body = packr.pack({ operations: [{ ...set, json: [value] }] })
        const answer = await as('POST', '/v1/batch', { body, headers: packed })
        expect(packr.unpack(answer.body)).toMatchObject({ results: [{ status: 400, field: 'json' }] })
      }
    })
  })
}
