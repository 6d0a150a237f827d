// Sends times, booleans and absent fields as the HTTP libraries of other languages write them.

import { beforeAll, expect, test } from 'vitest'
import { type OpenApiFixture, startOpenApiFixture } from './openapi-fixture.ts'

let fixture: OpenApiFixture

beforeAll(async () => {
  fixture = await startOpenApiFixture()
  return () => fixture.close()
})

const keys = '/v1/stores/carts/keys'
const get = (path: string) => fixture.send({ method: 'GET', path })
const send = (method: string, path: string, body: unknown = {}, headers = {}) =>
  fixture.send({
    method,
    path,
    headers: { 'content-type': 'application/json', ...headers },
    body: JSON.stringify(body),
  })

test.each(['2131-01-31T13:00:00.123456+01:00', '2131-01-31%2012:00:00.123456789%2B00'])(
  'a key expires at a time in any zone and precision: %s',
  async (time) => {
    expect((await send('PUT', `${keys}/time?expires=${time}`)).status).toBeLessThan(300)
    expect((await get(`${keys}/time`)).headers['trivet-expires']).toBe('2131-01-31T12:00:00.123Z')
  },
)

test.each([
  ['1.5s', '1500ms'],
  ['3600.0s', '1h'],
  ['1m0.0014s', '60001ms'],
])('the duration %s is %s', async (given, ttl) => {
  expect((await send('PATCH', '/v1/stores/pages', { ttl: given })).json).toMatchObject({ ttl })
})

test.each([
  ['values=True&reverse=False', 'values=true'],
  ['values=1&reverse=0', 'values=true'],
  ['cursor=&limit=&consistency=', ''],
])('the query %s means "%s"', async (given, plain) => {
  expect((await get(`${keys}?${given}`)).text).toBe((await get(`${keys}?${plain}`)).text)
})

test.each([
  [{ text: 'a', value: null, json: null, ttl: null, expires: null, contentType: null }, 'a'],
  [{ text: null, value: btoa('null'), json: null }, 'null'],
  [{ text: null, value: null, json: [] }, '[]'],
  [{ json: null }, 'null'],
])('a set ignores its null fields, but can store the JSON value null: %j', async (fields, value) => {
  await send('POST', '/v1/batch', { operations: [{ op: 'set', store: 'carts', key: 'null', ...fields }] })
  expect((await get(`${keys}/null`)).text).toBe(value)
})

test('an optional field of a POST may be null', async () => {
  expect((await send('POST', '/v1/transactions', { else: null })).status).toBe(200)
  expect((await send('POST', `${keys}/count/increment`, { ttl: null })).json['value']).toBe('1')
  expect((await send('POST', '/v1/stores', { name: 'plain', history: null })).status).toBe(201)
})

test.each([null, ''])('a condition that is %j refuses its write', async (nothing) => {
  const target = { store: 'carts', key: 'guarded' }
  const set = { op: 'set', ...target, text: '1' }
  for (const field of ['ifRevision', 'ifAbsent', 'lease']) {
    const { json } = await send('POST', '/v1/batch', { operations: [{ ...set, [field]: nothing }] })
    expect(json['results']).toMatchObject([{ status: 400, field }])
  }
  const conditions = [{ revision: nothing }, { exists: nothing }, { exists: false, value: nothing }]
  const answers = await Promise.all([
    ...[nothing, [nothing], ...conditions.map((one) => [{ ...target, ...one }])].map((list) =>
      // biome-ignore lint/suspicious/noThenProperty: the name of the field in a transaction.
      send('POST', '/v1/transactions', { if: list, then: [set] }),
    ),
    ...['if-match', 'if-none-match'].map((name) =>
      send('PUT', `${keys}/guarded`, 1, { [name]: `${nothing}` }),
    ),
    send('PUT', `${keys}/guarded?lease=${nothing}`),
    send('POST', `${keys}/guarded/increment`, { lease: nothing }),
    ...['asOf', 'dryRun'].map((name) =>
      send('POST', `/v1/stores/carts/revert?all=true&to=1&${name}=${nothing}`),
    ),
    send('POST', `/v1/stores/carts/restore?ifAbsent=${nothing}`, { keys: [] }),
  ])
  expect(answers.filter(({ status }) => status !== 400)).toEqual([])
  expect((await get(`${keys}/guarded`)).status).toBe(404)
})

test('a null is refused where it could stand for a lost value', async () => {
  const grant = { store: 'carts', prefix: null }
  expect((await send('POST', '/v1/tokens', { name: 'wide', stores: [grant] })).status).toBe(400)
  const operations = [{ op: 'set', store: 'carts', key: 'lost', text: null, json: null }]
  expect((await send('POST', '/v1/batch', { operations })).json['results']).toMatchObject([{ status: 400 }])
})
