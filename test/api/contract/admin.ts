// The REST contract tests for the administration of stores, tokens of every kind, and apps.

import { randomBytes } from 'node:crypto'
import { describe, expect, test } from 'vitest'
import type { Answered, Asked } from '../../support/http-client.ts'

export type AdminTools = {
  /** Sends a request, by default as the admin. */
  readonly as: (method: string, path: string, asked?: Asked) => Promise<Answered>
  readonly expectProblem: (answer: Answered, status: number, code: string, field?: string) => void
}

let count = 0

/** Returns a name that no other test uses. */
function uniqueName(word: string): string {
  count += 1
  return `${word}-${count}`
}

export function describeAdministration({ as, expectProblem }: AdminTools): void {
  const headers = { 'content-type': 'application/json' }

  function post(path: string, body: unknown, asked: Asked = {}): Promise<Answered> {
    return as('POST', path, {
      ...asked,
      body: JSON.stringify(body),
      headers: { ...headers, ...asked.headers },
    })
  }

  async function mint(body: object, token?: string): Promise<string> {
    const answer = await post('/v1/tokens', body, token === undefined ? {} : { token })
    expect(answer, answer.text).toMatchObject({ status: 201 })
    return String(answer.json['secret'])
  }

  async function listed(name: string): Promise<unknown> {
    const { tokens } = (await as('GET', '/v1/tokens')).json as { tokens: { name: string }[] }
    return tokens.find((token) => token.name === name)
  }

  describe('stores', () => {
    test('a store can be created, used and dropped', async () => {
      const name = uniqueName('made')
      const created = await post('/v1/stores', { name, ttl: '90m', maxValueBytes: 10 })
      expect(created).toMatchObject({ status: 201, json: { name, ttl: '90m', maxValueBytes: 10 } })
      expect(created.headers['server-timing']).toMatch(/^forward;dur=/)
      expect(await as('GET', `/v1/stores/${name}`)).toMatchObject({
        status: 200,
        json: { name, ttl: '90m', maxValueBytes: 10, keys: 0, bytes: 0 },
      })
      expect((await as('PUT', `/v1/stores/${name}/keys/k`, { body: 'v' })).status).toBe(201)
      expectProblem(
        await as('PUT', `/v1/stores/${name}/keys/k`, { body: '12345678901' }),
        413,
        'value-too-large',
      )
      expect(await as('DELETE', `/v1/stores/${name}`)).toMatchObject({ status: 200, json: { name } })
      expectProblem(await as('GET', `/v1/stores/${name}/keys/k`), 404, 'no-such-store')
      expectProblem(await as('DELETE', `/v1/stores/${name}`), 404, 'no-such-store')
    })

    test('a store starts empty when it is recreated under the same name', async () => {
      const name = uniqueName('again')
      await post('/v1/stores', { name })
      await as('PUT', `/v1/stores/${name}/keys/k`, { body: 'v' })
      await as('DELETE', `/v1/stores/${name}`)
      expect((await post('/v1/stores', { name })).status).toBe(201)
      expectProblem(await as('GET', `/v1/stores/${name}/keys/k`), 404, 'no-such-key')
      expect((await as('GET', `/v1/stores/${name}`)).json).toMatchObject({ keys: 0 })
      await as('DELETE', `/v1/stores/${name}`)
    })

    test('the grants on a dropped store open a later store of its name only with keepGrants', async () => {
      const name = uniqueName('shop')
      await post('/v1/stores', { name })
      const minter = await mint({ name: `${name}-minter`, stores: [name], mint: true })
      const token = await mint({ name: `${name}-minted`, stores: [name] }, minter)
      for (let n = 10; n < 21; n++) await mint({ name: `${name}-reader-${n}`, stores: [name] })
      await as('DELETE', `/v1/stores/${name}`)
      const refused = await post('/v1/stores', { name, keepGrants: false })
      expectProblem(refused, 412, 'condition-failed', 'keepGrants')
      expect(refused.json['detail']).toMatch(
        /^The grants of shop-\d+-minter, .*-reader-18 and 2 more on the dropped/,
      )
      expectProblem(await as('GET', `/v1/stores/${name}`, { token }), 404, 'no-such-store')
      expect((await post('/v1/stores', { name, keepGrants: true })).status).toBe(201)
      expect((await as('GET', `/v1/stores/${name}`, { token })).status).toBe(200)
      await as('DELETE', `/v1/stores/${name}`)
    })

    test("a store's limit on values can rise up to the cluster's, and never falls", async () => {
      const name = uniqueName('growing')
      const patch = (maxValueBytes: unknown, path = `/v1/stores/${name}`) =>
        as('PATCH', path, { headers, body: JSON.stringify({ maxValueBytes }) })
      const put = (bytes: number) => as('PUT', `/v1/stores/${name}/keys/k`, { body: 'v'.repeat(bytes) })
      await post('/v1/stores', { name, maxValueBytes: 10 })
      for (const invalid of [9, 0, 10.5, '11', 4_194_305])
        expectProblem(await patch(invalid), 400, 'invalid-request', 'maxValueBytes')
      expectProblem(await patch(11, '/v1/apps/any'), 400, 'invalid-request', 'maxValueBytes')
      expect((await patch(11)).json).toEqual({ name, maxValueBytes: 11 })
      expect([(await put(11)).status, (await put(12)).status]).toEqual([201, 413])
      expect((await patch(null)).json).toEqual({ name, maxValueBytes: 4_194_304 })
      expect((await put(12)).status).toBe(200)
      expectProblem(await patch(4_194_303), 400, 'invalid-request', 'maxValueBytes')
      await as('DELETE', `/v1/stores/${name}`)
    })

    test('a store cannot be created twice, and the store default cannot be dropped', async () => {
      expectProblem(await post('/v1/stores', { name: 'carts' }), 409, 'store-exists')
      expectProblem(await as('DELETE', '/v1/stores/default'), 409, 'store-protected')
    })

    test.each([
      ['without a name', {}, 'name'],
      ['with a name in capitals', { name: 'Carts' }, 'name'],
      ['with a name that is too long', { name: 'a'.repeat(64) }, 'name'],
      ['with a number for a name', { name: 7 }, 'name'],
      ['with a ttl that is not a duration', { name: 'x', ttl: '1 hour' }, 'ttl'],
      ['with a ttl of zero', { name: 'x', ttl: '0s' }, 'ttl'],
      ['with a ttl of eleven years', { name: 'x', ttl: '4000d' }, 'ttl'],
      ['with a value limit of zero', { name: 'x', maxValueBytes: 0 }, 'maxValueBytes'],
      ["with a value limit above the cluster's", { name: 'x', maxValueBytes: 4_194_305 }, 'maxValueBytes'],
      ['with a fractional value limit', { name: 'x', maxValueBytes: 1.5 }, 'maxValueBytes'],
      ['with an unknown field', { name: 'x', shards: 3 }, 'shards'],
      ['from a body that is a list', [], 'body'],
      ['from a body that is null', null, 'body'],
    ])('a request to create a store gets 400 that names the invalid field: %s', async (_, body, field) => {
      expectProblem(await post('/v1/stores', body), 400, 'invalid-request', field)
    })
  })

  describe('tokens', () => {
    test("a minted token's secret is shown once, is never listed, and stops working when the token is revoked", async () => {
      const name = uniqueName('cart')
      const minted = await post('/v1/tokens', { name, stores: ['carts', { store: 'small', access: 'read' }] })
      expect(minted).toMatchObject({ status: 201, json: { name } })
      const secret = String(minted.json['secret'])
      expect(secret).toMatch(/^trv_[\w-]{43}$/)
      expect((await as('GET', '/v1/me', { token: secret })).json).toEqual({
        time: expect.any(String),
        principal: { type: 'component', name },
        grants: [
          { store: 'carts', access: 'read-write' },
          { store: 'small', access: 'read' },
        ],
      })
      const list = await as('GET', '/v1/tokens')
      expect(await listed(name)).toMatchObject({ name, principal: { type: 'component' } })
      expect(list.text).not.toContain(secret)
      expect(list.text).not.toMatch(/hash|secret":/)
      expect((await as('PUT', '/v1/stores/carts/keys/k', { token: secret, body: 'v' })).status).toBeLessThan(
        300,
      )
      expect(await as('DELETE', `/v1/tokens/${name}`)).toMatchObject({ status: 200, json: { name } })
      for (const path of ['/v1/me', '/v1/stores/carts/keys/k', '/v1/cluster', '/metrics']) {
        expectProblem(await as('GET', path, { token: secret }), 401, 'unauthenticated')
      }
      expect(await listed(name)).toBeUndefined()
      expectProblem(await as('DELETE', `/v1/tokens/${name}`), 404, 'not-found')
    })

    test('admin, monitor and app tokens can be minted, and each has its own permissions', async () => {
      const admin = uniqueName('root')
      const monitor = uniqueName('eye')
      const adminSecret = await mint({ name: admin, admin: true })
      expect((await as('GET', '/v1/tokens', { token: adminSecret })).status).toBe(200)
      await as('DELETE', `/v1/tokens/${admin}`)
      const monitorSecret = await mint({ name: monitor, monitor: true })
      expect((await as('GET', '/metrics', { token: monitorSecret })).status).toBe(200)
      expect((await as('GET', '/v1/stores', { token: monitorSecret })).status).toBe(403)
      for (const type of ['user', 'bot'] as const) {
        const name = uniqueName('todo')
        const secret = await mint({ name, app: 'com.example.todo', [type]: 'ann' })
        expect((await as('GET', '/v1/me', { token: secret })).json).toEqual({
          time: expect.any(String),
          principal: { type: 'app', app: 'com.example.todo', holder: { type, id: 'ann' }, name },
          grants: [{ store: 'self', access: 'read-write' }],
        })
        for (const path of ['/v1/stores/default', '/v1/stores/carts/keys/k', '/v1/tokens', '/metrics']) {
          expectProblem(await as('GET', path, { token: secret }), 403, 'access-denied')
        }
      }
    })

    test('an admin token can be revoked, unless it is the last admin token', async () => {
      const name = uniqueName('root')
      const secret = await mint({ name, admin: true })
      expect((await as('DELETE', `/v1/tokens/${name}`, { token: secret })).status).toBe(200)
      const last = await as('DELETE', '/v1/tokens/admin')
      expectProblem(last, 403, 'access-denied')
      expect(last.json['detail']).toContain('last')
      expect((await as('GET', '/v1/me')).status).toBe(200)
    })

    test('a token with a TTL reports its expiry', async () => {
      const name = uniqueName('brief')
      const secret = await mint({ name, stores: ['carts'], ttl: '7d' })
      const { expires } = (await as('GET', '/v1/me', { token: secret })).json
      expect(Date.parse(String(expires))).toBeGreaterThan(0)
      expect(await listed(name)).toMatchObject({ expires })
    })

    test('a token can be minted with a secret that the client chooses, unless another token has that secret', async () => {
      const secret = `existing/${randomBytes(20).toString('hex')}+=`
      expect(await mint({ name: uniqueName('old'), stores: ['carts'], secret })).toBe(secret)
      expect((await as('GET', '/v1/me', { token: secret })).status).toBe(200)
      const duplicate = await post('/v1/tokens', { name: uniqueName('twin'), admin: true, secret })
      expectProblem(duplicate, 409, 'token-exists')
    })

    test('a secret that the client chooses is stored without its trailing line ending', async () => {
      const secret = randomBytes(20).toString('hex')
      expect(await mint({ name: uniqueName('file'), stores: ['carts'], secret: `${secret}\r\n` })).toBe(
        secret,
      )
      expect((await as('GET', '/v1/me', { token: secret })).status).toBe(200)
    })

    test('minting a token with an existing name gets 409', async () => {
      const answer = await post('/v1/tokens', { name: 'cart', stores: ['carts'] })
      expectProblem(answer, 409, 'token-exists')
    })

    test("a token's name may have any printable characters, which are percent-encoded in a path", async () => {
      const name = `A/B & C? ${uniqueName('100%')}`
      await mint({ name, stores: ['carts'] })
      const path = `/v1/tokens/${encodeURIComponent(name)}`
      expect(await as('DELETE', path)).toMatchObject({ status: 200, json: { name } })
    })

    test.each([
      ['without a name', { admin: true }, 'name'],
      ['with a name that is no valid path segment', { name: '..', admin: true }, 'name'],
      ['with a name that begins with a space', { name: ' a', admin: true }, 'name'],
      ['without a principal', { name: 'x' }, 'stores'],
      ['with two principals', { name: 'x', admin: true, stores: ['carts'] }, 'stores'],
      ['with admin set to false', { name: 'x', admin: false }, 'admin'],
      ['without a store', { name: 'x', stores: [] }, 'stores'],
      ['with an invalid store name', { name: 'x', stores: ['A'] }, 'stores.0'],
      ['with an invalid access', { name: 'x', stores: [{ store: 'a', access: 'write' }] }, 'stores.0'],
      ['of an app without a holder', { name: 'x', app: 'a' }, 'user'],
      ['of an app with two holders', { name: 'x', app: 'a', user: 'u', bot: 'b' }, 'bot'],
      ['of a user without an app', { name: 'x', stores: ['a'], user: 'u' }, 'user'],
      ['of a monitor that may mint', { name: 'x', monitor: true, mint: true }, 'mint'],
      ['of an app whose id has a space', { name: 'x', app: 'a b', user: 'u' }, 'app'],
      ['with a short secret', { name: 'x', admin: true, secret: 'x'.repeat(19) }, 'secret'],
      [
        'with a secret that no header can carry',
        { name: 'x', admin: true, secret: `${'x'.repeat(20)} y` },
        'secret',
      ],
      ['with an invalid ttl', { name: 'x', admin: true, ttl: 'soon' }, 'ttl'],
      ['with an unknown field', { name: 'x', admin: true, hash: 'h' }, 'hash'],
    ])('a request to mint a token gets 400 that names the invalid field: %s', async (_, body, field) => {
      const answer = await post('/v1/tokens', body)
      expect(answer).toMatchObject({ status: 400, headers: { 'trivet-error': 'invalid-request' } })
      expect(String(answer.json['field']).startsWith(field)).toBe(true)
    })

    test('a rotation gives a token a new secret, and the old secret stays valid for the given overlap', async () => {
      const name = uniqueName('turn')
      const first = await mint({ name, stores: ['carts'] })
      const rotated = await post(`/v1/tokens/${name}/rotate`, { overlap: '1h' })
      expect(rotated).toMatchObject({ status: 200, json: { name } })
      expect(Date.parse(String(rotated.json['expires']))).toBeGreaterThan(0)
      const second = String(rotated.json['secret'])
      for (const token of [first, second]) expect((await as('GET', '/v1/me', { token })).status).toBe(200)
      const third = await as('POST', `/v1/tokens/${name}/rotate`)
      expect(third).toMatchObject({ status: 200, json: { name } })
      expect(third.json['expires']).toBeUndefined()
      expectProblem(await as('GET', '/v1/me', { token: second }), 401, 'unauthenticated')
      const present = String(third.json['secret'])
      expect((await as('GET', '/v1/me', { token: present })).status).toBe(200)
      await as('DELETE', `/v1/tokens/${name}`)
      expectProblem(await as('GET', '/v1/me', { token: present }), 401, 'unauthenticated')
      expectProblem(await post('/v1/tokens/nobody-there/rotate', {}), 404, 'not-found')
      const misspelt = await post(`/v1/tokens/${name}/rotate`, { overlap: 'x' })
      expectProblem(misspelt, 400, 'invalid-request', 'overlap')
      expect(misspelt.json['detail']).toContain('A number and a unit')
    })

    test('a grant with an empty prefix is refused, because a lost value would open the whole store', async () => {
      const stores = [{ store: 'carts', prefix: '' }]
      const name = uniqueName('lost')
      expectProblem(await post('/v1/tokens', { name, stores }), 400, 'invalid-request', 'stores.0.prefix')
    })

    test("a rotation takes the client's secret, unless it is too short or in use", async () => {
      const name = uniqueName('turn')
      const path = `/v1/tokens/${name}/rotate`
      const first = await mint({ name, stores: ['carts'] })
      expectProblem(await post(path, { secret: 'x'.repeat(19) }), 400, 'invalid-request', 'secret')
      expectProblem(await post(path, { secret: first }), 409, 'token-exists')
      const secret = uniqueName('a-secret-of-the-client')
      expect(await post(path, { secret })).toMatchObject({ status: 200, json: { name, secret } })
      expect((await as('GET', '/v1/me', { token: secret })).status).toBe(200)
      expectProblem(await as('GET', '/v1/me', { token: first }), 401, 'unauthenticated')
    })

    test('a token that may mint tokens cannot grant more access than it has, and manages only the tokens that it minted', async () => {
      const name = uniqueName('minter')
      const minter = await mint({
        name,
        stores: [
          { store: 'carts', prefix: 'a/' },
          { store: 'small', access: 'read' },
        ],
        mint: true,
      })
      expect((await as('GET', '/v1/me', { token: minter })).json).toMatchObject({ principal: { mint: true } })
      const within = uniqueName('within')
      const secret = await mint({ name: within, stores: [{ store: 'carts', prefix: 'a/b' }] }, minter)
      expect(await listed(within)).toMatchObject({ mintedBy: name })
      for (const stores of [
        ['carts'],
        [{ store: 'carts', prefix: 'b' }],
        [{ store: 'small', access: 'read-write' }],
        ['default'],
      ]) {
        expectProblem(
          await post('/v1/tokens', { name: uniqueName('beyond'), stores }, { token: minter }),
          403,
          'access-denied',
        )
      }
      for (const kind of [{ admin: true }, { monitor: true }, { app: 'a', user: 'u' }]) {
        expectProblem(
          await post('/v1/tokens', { name: uniqueName('beyond'), ...kind }, { token: minter }),
          403,
          'access-denied',
        )
      }
      const mintedTokens = await as('GET', '/v1/tokens', { token: minter })
      expect((mintedTokens.json as { tokens: { name: string }[] }).tokens.map((token) => token.name)).toEqual(
        [within],
      )
      expectProblem(await as('DELETE', '/v1/tokens/reader', { token: minter }), 403, 'access-denied')
      expectProblem(await as('DELETE', '/v1/tokens/nobody-there', { token: minter }), 403, 'access-denied')
      expectProblem(
        await post('/v1/tokens', { name: 'x', stores: ['carts'] }, { token: secret }),
        403,
        'access-denied',
      )
      expect((await as('DELETE', `/v1/tokens/${within}`, { token: minter })).status).toBe(200)
      expectProblem(await as('GET', '/v1/me', { token: secret }), 401, 'unauthenticated')
    })

    test('revoking a token also revokes the tokens that it has minted', async () => {
      const name = uniqueName('minter')
      const minter = await mint({ name, stores: ['carts'], mint: true })
      const secret = await mint({ name: uniqueName('child'), stores: ['carts'] }, minter)
      await as('DELETE', `/v1/tokens/${name}`)
      expectProblem(await as('GET', '/v1/me', { token: secret }), 401, 'unauthenticated')
    })

    test('retrying a request to mint a token creates only one token, and does not show the secret again', async () => {
      const body = { name: uniqueName('once'), stores: ['carts'] }
      const asked = { headers: { 'idempotency-key': randomBytes(8).toString('hex') } }
      const first = await post('/v1/tokens', body, asked)
      const again = await post('/v1/tokens', body, asked)
      expect(again).toMatchObject({ status: 201, headers: { 'idempotency-replayed': 'true' } })
      expect(again.json).toEqual({ name: body.name })
      const secret = String(first.json['secret'])
      expect((await as('GET', '/v1/me', { token: secret })).status).toBe(200)
      const other = await post('/v1/tokens', { ...body, stores: ['small'] }, asked)
      expectProblem(other, 422, 'idempotency-key-reused')
    })

    test('a service token without the permission to mint tokens cannot manage tokens, apps or stores', async () => {
      const plain = await mint({ name: uniqueName('plain'), stores: ['carts'] })
      for (const [method, path] of [
        ['GET', '/v1/tokens'],
        ['POST', '/v1/tokens'],
        ['DELETE', '/v1/tokens/cart'],
        ['POST', '/v1/tokens/cart/rotate'],
        ['GET', '/v1/apps'],
        ['DELETE', '/v1/apps/a'],
        ['POST', '/v1/stores'],
        ['DELETE', '/v1/stores/carts'],
      ] as const) {
        expectProblem(await as(method, path, { token: plain }), 403, 'access-denied')
        expectProblem(await as(method, path, { token: undefined }), 401, 'unauthenticated')
      }
    })
  })

  test('a Mattermost app appears in the list of apps, and removing it revokes the tokens of all its users', async () => {
    const app = `com.example.${uniqueName('app')}`
    const secrets = [
      await mint({ name: uniqueName('user'), app, user: 'ann' }),
      await mint({ name: uniqueName('bot'), app, bot: 'bot' }),
    ]
    const { apps } = (await as('GET', '/v1/apps')).json as { apps: { id: string }[] }
    expect(apps.find(({ id }) => id === app)).toMatchObject({ id: app, keys: 0, bytes: 0 })
    expect(await as('DELETE', `/v1/apps/${app}`)).toMatchObject({ status: 200, json: { id: app } })
    for (const token of secrets) expectProblem(await as('GET', '/v1/me', { token }), 401, 'unauthenticated')
    expectProblem(await as('DELETE', `/v1/apps/${app}`), 404, 'not-found')
  })
}
