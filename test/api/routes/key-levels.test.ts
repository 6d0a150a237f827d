// Tests listings that group keys by a delimiter, and counts of keys, through REST.

import { expect, test } from 'vitest'
import { connect } from '../../../src/sdk/index.ts'
import { eventually } from '../../../src/testing/eventually.ts'
import { secrets } from '../../support/bootstrap.ts'
import { hashOf } from '../../support/fake-node.ts'
import { type ApiFixture, fastPolling, mint, startApiFixture } from '../api-fixture.ts'

const carts = '/v1/stores/carts'

async function put(
  { as }: ApiFixture,
  keys: readonly string[],
  { store = carts, token = String(secrets.admin), body = 'v' } = {},
): Promise<void> {
  for (const key of keys)
    expect((await as('PUT', `${store}/keys/${encodeURIComponent(key)}`, { token, body })).status).toBe(201)
}

// The test also checks that a cursor is rejected if the delimiters have changed.
test('a listing with a delimiter counts both keys and common prefixes toward its page limit', async () => {
  const fixture = await startApiFixture()
  await put(fixture, ['a', 'a/1', 'a/2', 'b:1', 'c'])
  const path = `${carts}/keys?limit=2&values=true&delimiter=/`
  const { json: first } = await fixture.as('GET', `${path}&delimiter=:`)
  expect(first).toMatchObject({ keys: [{ key: 'a', value: 'dg==' }], prefixes: ['a/'] })
  const { json: second } = await fixture.as('GET', `${path}&delimiter=:&cursor=${first['cursor']}`)
  expect(second).toEqual({ keys: [expect.objectContaining({ key: 'c' })], prefixes: ['b:'], revision: 5 })
  expect((await fixture.as('GET', `${path}&cursor=${first['cursor']}`)).json).toMatchObject({
    code: 'invalid-cursor',
  })
})

test.each(['keys', 'count'])(
  'a listing or count refuses a malformed delimiter, and a prefix that the token may not read: %s',
  async (route) => {
    const fixture = await startApiFixture()
    await put(fixture, ['tenant/ä/1', 'tenant/b/1'])
    for (const delimiter of ['', '%FF', 'x'.repeat(65), Array(9).fill('/').join('&delimiter=')])
      expect((await fixture.as('GET', `${carts}/${route}?delimiter=${delimiter}`)).status).toBe(400)
    const asTenant = (prefix: string) =>
      fixture.as('GET', `${carts}/${route}?delimiter=/&prefix=${prefix}`, { token: secrets.tenant })
    expect((await asTenant('tenant/')).status).toBe(403)
    expect((await asTenant('tenant/%C3%A4')).json['prefixes']).toHaveLength(1)
  },
)

test("a listing with a delimiter shows an app's user only their own keys, even if the user id contains the delimiter", async () => {
  const fixture = await startApiFixture()
  const store = '/v1/stores/self'
  for (const id of ['u1', 'u2']) {
    await mint(fixture.node, {
      name: id,
      hash: hashOf(id),
      principal: { type: 'app', app: 'todo', holder: { type: 'user', id } },
    })
    await put(fixture, ['key', `of-${id}`], { store, token: id })
  }
  const get = async (path: string) => (await fixture.as('GET', `${store}/${path}`, { token: 'u1' })).json
  expect(await get('keys?delimiter=u')).toMatchObject({ keys: [{ key: 'key' }], prefixes: ['of-u'] })
  expect(await get('count')).toMatchObject({ count: 2, bytes: 10 })
})

async function fillPages({ node }: ApiFixture): Promise<void> {
  // The keys are long, so that few keys fill many pages.
  const sets = Array.from(
    { length: 500 },
    (_, n) =>
      ({
        type: 'set',
        store: 'carts',
        key: Buffer.from(`${n}/`.padEnd(4000)),
        value: Buffer.alloc(n),
        contentType: 'text/plain',
      }) as const,
  )
  // biome-ignore lint/suspicious/noThenProperty: the field of the command
  await node.apply({ type: 'transaction', token: hashOf(secrets.admin), if: [], then: sets, else: [] })
}

/** Runs `between` after the first page of each scan. */
function afterFirstPage(
  { node: { state } }: ApiFixture,
  between: (signal: AbortSignal | undefined) => Promise<unknown>,
): void {
  const openRead = state.openRead.bind(state)
  state.openRead = async (...given) => {
    const read = await openRead(...given)
    let isFirst = true
    return {
      ...read,
      async *pages(options) {
        for await (const page of read.pages(options)) {
          yield page
          if (isFirst) await between(options?.signal)
          isFirst = false
        }
      },
    }
  }
}

test('a key count reflects one consistent revision, even if the keys are deleted while they are counted', async () => {
  const fixture = await startApiFixture()
  await fillPages(fixture)
  afterFirstPage(fixture, async () => {
    await fixture.as('DELETE', `${carts}/keys?all=true`)
    expect((await fixture.as('GET', `${carts}/keys`)).json['keys']).toEqual([])
  })
  await using client = connect({ endpoints: [fixture.api.address.url], token: secrets.admin, timeout: '20s' })
  expect(await client.store('carts').count({ delimiter: '/', limit: 1 })).toEqual({
    count: 500,
    bytes: 500 * 4000 + 250 * 499,
    revision: 1,
    prefixes: [{ prefix: '499/', count: 1, bytes: 4499 }],
  })
})

test.each(['application/json', 'application/x-ndjson'])(
  'a key count stops scanning when its client disconnects: Accept %s',
  async (accept) => {
    const fixture = await startApiFixture()
    await fillPages(fixture)
    const client = new AbortController()
    afterFirstPage(fixture, async (signal) => {
      client.abort()
      await eventually(() => expect(signal?.aborted).toBe(true), fastPolling)
    })
    const headers = { accept, authorization: `Bearer ${secrets.admin}` }
    await expect(
      fetch(`${fixture.api.address.url}${carts}/count`, { headers, signal: client.signal }).then((response) =>
        response.text(),
      ),
    ).rejects.toThrow()
    await eventually(() => expect(fixture.node.state.reads).toEqual({ open: 0, pages: 1 }), fastPolling)
  },
)
