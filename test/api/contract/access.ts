// The REST contract tests for authorization and for the order of checks.

import { describe, expect, test } from 'vitest'
import { bootstrapRecord, secrets } from '../../support/bootstrap.ts'
import { hashOf } from '../../support/fake-node.ts'
import type { ContractFixture } from './contract.ts'

export function describeAccess({ as, expectProblem }: ContractFixture): void {
  describe('a token', () => {
    test.each([
      ['no token', undefined, {}],
      ['an unknown token', secrets.nobody, {}],
      ['a hash instead of the secret', hashOf(secrets.admin), {}],
      ['another authorization scheme', undefined, { authorization: `Basic ${secrets.admin}` }],
      ['an empty token', undefined, { authorization: 'Bearer ' }],
    ])('a request without a valid bearer token gets 401: %s', async (_case, given, headers) => {
      for (const path of [
        '/v1/stores/default/keys/x',
        '/v1/stores/default',
        '/v1/stores',
        '/v1/me',
        '/v1/cluster',
      ]) {
        const answer = await as('GET', path, { token: given, headers })
        expectProblem(answer, 401, 'unauthenticated')
        expect(answer.headers['www-authenticate']).toBe('Bearer')
      }
      expectProblem(
        await as('PUT', '/v1/stores/small/keys/x', { token: given, headers, body: 'x' }),
        401,
        'unauthenticated',
      )
    })

    test("a token in the URL's query is ignored", async () => {
      const answer = await as('GET', `/v1/me?token=${secrets.admin}`, { token: undefined })
      expectProblem(answer, 401, 'unauthenticated')
    })

    test('the scheme of the Authorization header is case-insensitive', async () => {
      for (const scheme of ['bearer', 'BEARER', 'Bearer ']) {
        const headers = { authorization: `${scheme} ${secrets.cart}` }
        expect((await as('GET', '/v1/me', { token: undefined, headers })).status).toBe(200)
      }
    })

    test('a token has access to the stores that it has grants for, and to nothing else', async () => {
      const cases: [string, keyof typeof secrets, string, number][] = [
        ['PUT', 'cart', '/v1/stores/carts/keys/granted', 201],
        ['GET', 'cart', '/v1/stores/carts/keys/granted', 200],
        ['GET', 'cart', '/v1/stores/carts/keys', 200],
        ['GET', 'cart', '/v1/stores/default/keys/x', 403],
        ['GET', 'cart', '/v1/stores/default', 403],
        ['GET', 'cart', '/v1/stores/default/keys', 403],
        ['GET', 'cart', '/v1/stores/no-store/keys/x', 403],
        ['GET', 'cart', '/v1/stores/gone/keys/x', 404],
        ['PUT', 'cart', '/v1/stores/gone/keys/x', 404],
        ['GET', 'cart', '/v1/stores/gone/keys', 404],
        ['GET', 'cart', '/v1/stores/gone', 404],
        ['POST', 'cart', '/v1/cluster/leader', 403],
        ['GET', 'reader', '/v1/stores/carts/keys/granted', 200],
        ['PUT', 'reader', '/v1/stores/carts/keys/granted', 403],
        ['DELETE', 'reader', '/v1/stores/carts/keys/granted', 403],
        ['GET', 'monitor', '/v1/cluster', 200],
        ['GET', 'monitor', '/v1/stores', 403],
        ['GET', 'monitor', '/v1/stores/carts', 403],
        ['GET', 'monitor', '/v1/stores/carts/keys/granted', 403],
        ['GET', 'admin', '/v1/stores/no-store/keys/x', 404],
        ['GET', 'tenant', '/v1/cluster', 200],
      ]
      for (const [method, who, path, status] of cases) {
        const answer = await as(method, path, {
          token: secrets[who],
          body: method === 'PUT' ? 'x' : undefined,
        })
        expect(answer.status, `${method} ${path} as ${who}`).toBe(status)
      }
    })

    test('a token with a prefix grant accesses and lists only the keys under that prefix, compared by bytes', async () => {
      const cases: [string, string, number][] = [
        ['PUT', '/v1/stores/carts/keys/tenant%2F%C3%A4%2Fx', 201],
        ['GET', '/v1/stores/carts/keys/tenant/%C3%A4/x', 200],
        ['GET', '/v1/stores/carts/keys/tenant/%C3%A4', 404],
        ['GET', '/v1/stores/carts/keys/tenant/%C3%A5', 403],
        ['PUT', '/v1/stores/carts/keys/tenant', 403],
        ['GET', '/v1/stores/carts/keys?prefix=tenant/%C3%A4', 200],
        ['GET', '/v1/stores/carts/keys?prefix=tenant/%C3%A4%2Fx', 200],
        ['GET', '/v1/stores/carts/keys?prefix=tenant/', 403],
        ['GET', '/v1/stores/carts/keys', 403],
        ['GET', '/v1/stores/carts/keys?start=tenant/%C3%A4', 403],
      ]
      for (const [method, path, status] of cases) {
        const answer = await as(method, path, {
          token: secrets.tenant,
          body: method === 'PUT' ? 'x' : undefined,
        })
        expect(answer.status, `${method} ${path}`).toBe(status)
      }
    })

    test("GET /v1/me describes the request's token and its grants", async () => {
      expect((await as('GET', '/v1/me')).json).toEqual({
        time: expect.any(String),
        principal: { type: 'admin', name: 'admin' },
        grants: [],
      })
      expect((await as('GET', '/v1/me', { token: secrets.tenant })).json).toEqual({
        time: expect.any(String),
        principal: { type: 'component', name: 'tenant' },
        grants: [{ store: 'carts', access: 'read-write', prefix: 'tenant/ä' }],
      })
    })

    test('the list of stores shows a token only the stores that it may open, without key counts for a prefix grant', async () => {
      const all = (await as('GET', '/v1/stores')).json['stores'] as { name: string }[]
      expect(all.map(({ name }) => name).sort()).toEqual(['carts', 'default', 'pages', 'small'])
      expect((await as('GET', '/v1/stores', { token: secrets.tenant })).json).toEqual({
        stores: [{ name: 'carts', maxValueBytes: bootstrapRecord.valueBytes }],
      })
      expect((await as('GET', '/v1/stores/pages')).json).toMatchObject({ name: 'pages', keys: 7 })
      const opened = await as('GET', '/v1/stores/small', { token: secrets.cart })
      expect(opened.json).toMatchObject({ name: 'small', maxValueBytes: 10, keys: 1, bytes: 11 })
      expect(await as('HEAD', '/v1/stores/small', { token: secrets.cart })).toMatchObject({
        status: 200,
        text: '',
      })
    })
  })

  describe('the order of checks', () => {
    const everythingWrong = {
      body: 'longer than ten',
      headers: { 'if-match': 'nonsense', 'trivet-timeout': 'soon' },
    }

    test('a request with several errors gets the status that comes first in the order 401, 403, 404, 400, 413, 412', async () => {
      const wrong = { ...everythingWrong, token: undefined }
      expect((await as('PUT', '/v1/stores/gone/keys/%FF?x', wrong)).status).toBe(401)
      expect(
        (await as('PUT', '/v1/stores/default/keys/%FF?x', { ...wrong, token: secrets.cart })).status,
      ).toBe(403)
      expect((await as('PUT', '/v1/stores/gone/keys/%FF?x', { ...wrong, token: secrets.cart })).status).toBe(
        404,
      )
      expect((await as('PUT', '/v1/stores/small/keys/%FF?x', { ...wrong, token: secrets.cart })).status).toBe(
        400,
      )
      const later = { body: 'longer than ten', headers: { 'if-match': '"1"' }, token: secrets.cart }
      expect((await as('PUT', '/v1/stores/small/keys/new', later)).status).toBe(413)
      expect((await as('PUT', '/v1/stores/small/keys/new', { ...later, body: 'short' })).status).toBe(412)
    })
  })
}
