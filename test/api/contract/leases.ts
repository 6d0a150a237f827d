// The REST contract tests for the settings of stores, for quotas and for leases.

// biome-ignore-all lint/suspicious/noThenProperty: the contract's name for it; a body is never awaited.

import { describe, expect, onTestFinished, test } from 'vitest'
import type { Asked } from '../../support/http-client.ts'
import type { ContractFixture } from './contract.ts'

export function describeLeases({ as, put, expectProblem }: ContractFixture): void {
  const send = (method: string, path: string, body: unknown, asked: Asked = {}) =>
    as(method, path, {
      ...asked,
      body: JSON.stringify(body),
      headers: { 'content-type': 'application/json', ...asked.headers },
    })
  const store = 'limited'
  const path = `/v1/stores/${store}`
  const create = async (settings = {}) => {
    onTestFinished(async () => void (await as('DELETE', path)))
    return send('POST', '/v1/stores', { name: store, ...settings })
  }
  const mint = async (name: string, principal: object) => {
    onTestFinished(async () => void (await as('DELETE', `/v1/tokens/${name}`)))
    return { token: String((await send('POST', '/v1/tokens', { name, ...principal })).json['secret']) }
  }
  const grant = async (asked: Asked = {}) => {
    const lease = String((await send('POST', '/v1/leases', { ttl: '1h' }, asked)).json['lease'])
    onTestFinished(async () => void (await as('DELETE', `/v1/leases/${lease}`)))
    return lease
  }
  const keysOf = async (lease: string, asked: Asked = {}) =>
    (await as('GET', `/v1/leases/${lease}`, asked)).json['keys']

  describe('settings and quotas', () => {
    test('a PATCH of a store changes only the given settings, and an invalid PATCH changes none', async () => {
      expect((await create({ history: '24h', maxKeys: 5, ttl: '1h' })).json).toMatchObject({
        history: '1d',
        maxKeys: 5,
      })
      const settings = { name: store, history: '1d', maxKeys: 6, maxBytes: 2 ** 40 }
      expect((await send('PATCH', path, { ttl: null, maxKeys: 6, maxBytes: 2 ** 40 })).json).toEqual(settings)
      for (const body of [
        { maxKeys: 0 },
        { maxBytes: 2 ** 48 },
        { history: '0s' },
        { history: 7 },
        { maxValueBytes: 1 },
        {},
      ])
        expectProblem(await send('PATCH', path, body), 400, 'invalid-request', Object.keys(body)[0] ?? 'body')
      expectProblem(
        await send('PATCH', path, { maxKeys: null }, await mint('user', { stores: [store] })),
        403,
        'access-denied',
      )
      expectProblem(await send('PATCH', '/v1/stores/none', { maxKeys: 1 }), 404, 'no-such-store')
      expect((await as('GET', path)).json).toMatchObject(settings)
    })

    test('a store over its quota refuses only writes that grow it (rule 33)', async () => {
      await create()
      for (const key of 'abc') await put(`${path}/keys/${key}`, '99')
      await send('PATCH', path, { maxKeys: 2, maxBytes: 3 })
      expect((await as('GET', '/metrics')).text).toContain(
        'trivet_quota_usage_ratio{store="limited",quota="maxKeys"} 1.5',
      )
      const refused = await as('PUT', `${path}/keys/d`)
      expectProblem(refused, 409, 'quota-exceeded', 'maxKeys')
      expect(refused.json).toMatchObject({ limit: 2, retryable: false })
      expectProblem(await as('POST', `${path}/keys/a/increment`), 409, 'quota-exceeded', 'maxBytes')
      const move = (key: string, from: string) => [
        { op: 'set', store, key, text: '1' },
        { op: 'delete', store, key: from },
      ]
      expect((await send('POST', '/v1/transactions', { then: move('d', 'a') })).json).toMatchObject({
        succeeded: true,
      })
      expect((await send('POST', '/v1/batch', { operations: move('e', 'b') })).json['results']).toMatchObject(
        [{ code: 'quota-exceeded' }, { deleted: true }],
      )
      await put(`${path}/keys/c`, '9')
    })

    test("the users of a Mattermost app share the app's quota, but cannot use each other's leases", async () => {
      const ann = await mint('q-ann', { app: 'q', user: 'ann' })
      const bob = await mint('q-bob', { app: 'q', user: 'bob' })
      onTestFinished(async () => void (await as('DELETE', '/v1/apps/q')))
      expect((await send('PATCH', '/v1/apps/q', { maxKeys: 1 })).json).toEqual({ id: 'q', maxKeys: 1 })
      const lease = await grant(ann)
      await as('PUT', `/v1/stores/self/keys/k?lease=${lease}`, ann)
      expect([await keysOf(lease, ann), await keysOf(lease, bob)]).toEqual([
        [{ store: 'self', key: 'k' }],
        undefined,
      ])
      const refused = await send('POST', '/plugins/com.mattermost.apps/api/v1/kv/k', 1, bob)
      expect(refused).toMatchObject({ status: 409, text: expect.stringContaining('quota of 1 keys') })
    })
  })

  describe('a lease', () => {
    test('revoking a lease deletes all of its keys in one revision, whichever kind of write attached each key (rule 34)', async () => {
      await create({ ttl: '1h' })
      const lease = await grant()
      await put(`${path}/keys/a?lease=${lease}`, new Uint8Array(1024 * 1024))
      await as('POST', `${path}/keys/b/increment?lease=${lease}`)
      await put(`${path}/keys/c`, 'v')
      await as('POST', `${path}/keys/c/touch?lease=${lease}`)
      const sets = (keys: string) => [...keys].map((key) => ({ op: 'set', store, key, text: 'v', lease }))
      await send('POST', '/v1/batch', { operations: sets('dx') })
      await send('POST', '/v1/transactions', { then: sets('ey') })
      await put(`${path}/keys/d?ttl=keep`, 'kept')
      await as('POST', `${path}/keys/x/touch?ttl=none`)
      const revision = await put(`${path}/keys/y`, 'detached')
      expect(await keysOf(lease)).toEqual([...'abcde'].map((key) => ({ store, key })))
      expect((await as('GET', `${path}/keys/a`)).headers).toMatchObject({ 'trivet-leased': 'true' })
      expect((await as('GET', `${path}/keys?end=x`)).json['keys']).toMatchObject(
        Array(5).fill({ leased: true }),
      )
      expect((await as('POST', `/v1/leases/${lease}/renew`)).json).toEqual({
        lease,
        expires: expect.any(String),
      })
      expect((await as('DELETE', `/v1/leases/${lease}`)).json).toEqual({
        lease,
        revision: revision + 1,
        deleted: 5,
      })
      expectProblem(await as('PUT', `${path}/keys/a?lease=${lease}`), 404, 'no-such-lease', 'lease')
      for (const query of ['lease=', 'lease=1', `lease=${lease}&ttl=keep`, `lease=${lease}&ttl=1s`])
        expectProblem(await as('PUT', `${path}/keys/a?${query}`), 400, 'invalid-request', 'lease')
      expect((await as('GET', `${path}/keys`)).json['keys']).toMatchObject([{ key: 'x' }, { key: 'y' }])
    })

    test('a token that has lost a grant can still renew its lease, and delete the keys of that lease by revoking it', async () => {
      await create()
      const user = await mint('user', { stores: [store] })
      const lease = await grant(user)
      await as('PUT', `${path}/keys/k?lease=${lease}`, user)
      await send('PATCH', '/v1/tokens/user', { stores: ['default'] })
      expectProblem(await as('DELETE', `${path}/keys/k`, user), 403, 'access-denied')
      expect((await as('POST', `/v1/leases/${lease}/renew`, user)).status).toBe(200)
      expect((await as('DELETE', `/v1/leases/${lease}`, user)).json).toMatchObject({ deleted: 1 })
      expect((await as('GET', `${path}/keys`)).json['keys']).toEqual([])
    })

    test('a token keeps its leases after a rotation, but a new token of the same name does not inherit them', async () => {
      await create()
      const owner = await mint('owner', { stores: [store] })
      const other = await mint('other', { stores: [store] })
      const lease = await grant(owner)
      const uses = [
        ['PUT', `${path}/keys/k?lease=${lease}`],
        ['POST', `/v1/leases/${lease}/renew`],
        ['GET', `/v1/leases/${lease}`],
      ] as const
      for (const [method, url] of [...uses, ['DELETE', `/v1/leases/${lease}`] as const])
        expectProblem(await as(method, url, other), 403, 'access-denied', 'lease')
      expect((await as('GET', '/v1/leases', other)).json).toEqual({ leases: [] })
      const token = String((await send('POST', '/v1/tokens/owner/rotate', {})).json['secret'])
      for (const [method, url] of uses) expect((await as(method, url, { token })).status).toBeLessThan(300)
      await as('DELETE', '/v1/tokens/owner')
      const reader = await mint('owner', { stores: [{ store, access: 'read', prefix: 'x' }] })
      expect(await keysOf(lease)).toEqual([{ store, key: 'k' }])
      for (const method of ['GET', 'DELETE'])
        expectProblem(await as(method, `/v1/leases/${lease}`, reader), 403, 'access-denied', 'lease')
      expect((await as('GET', '/v1/leases', reader)).json).toEqual({ leases: [] })
      expectProblem(await send('POST', '/v1/leases', { ttl: '1h' }, reader), 403, 'access-denied')
      const { revision } = (await as('DELETE', `/v1/leases/${lease}`)).json
      expect((await as('GET', '/v1/audit?action=lease-revoke&limit=1')).json['entries']).toMatchObject([
        { token: 'admin', revision, details: { lease, owner: 'owner', deleted: 1 } },
      ])
    })

    test('retrying a request to create a lease creates only one, and leases are listed in pages', async () => {
      const retried = { headers: { 'idempotency-key': 'one-lease' } }
      const [low, high] = [await grant(retried), await grant()].sort()
      expect([low, high]).toContain(await grant(retried))
      expect((await as('GET', '/v1/leases?limit=1')).json).toMatchObject({
        leases: [{ lease: low, owner: 'admin', ttl: '1h' }],
        cursor: low,
      })
      expect((await as('GET', `/v1/leases?limit=1&cursor=${low}`)).json).toEqual({
        leases: [expect.objectContaining({ lease: high })],
      })
    })
  })
}
