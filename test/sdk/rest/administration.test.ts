// The administrative calls of a client: stores, tokens and apps.

import { inspect } from 'node:util'
import { expect, it } from 'vitest'
import { connect } from '../../../src/sdk/index.ts'
import { AppClient } from '../../../src/sdk/mattermost.ts'
import { fakeStore, inHours } from '../../support/fake-cluster.ts'

const { api, server, client } = await fakeStore()

const sent = () =>
  server.seen.map(({ method, path, body }) => ({
    what: `${method} ${path}`,
    body: body.length === 0 ? undefined : JSON.parse(body.toString()),
  }))

const me = (token: string) => connect({ endpoints: [api.url], token }).me()

it('creates and drops stores', async () => {
  await client.createStore({ name: 'carts', ttl: 3_600_000, maxValueBytes: 65_536 })
  await client.createStore({ name: 'plain' })
  await client.dropStore('plain')
  expect(sent()).toEqual([
    { what: 'POST /v1/stores', body: { name: 'carts', ttl: '1h', maxValueBytes: 65_536 } },
    { what: 'POST /v1/stores', body: { name: 'plain' } },
    { what: 'DELETE /v1/stores/plain', body: undefined },
  ])
  expect(await client.stores()).toMatchObject([
    { name: 'default' },
    { name: 'carts', ttl: '1h', maxValueBytes: 65_536 },
  ])
})

it('mintToken creates one token and returns its secret, even if the first response is lost', async () => {
  const on = ({ path }: { readonly path: string }): boolean => path === '/v1/tokens'
  server.faults.push({ type: 'cutAfter', on })
  const stores = ['carts', { store: 'logs', access: 'read', prefix: 'a/' }] as const
  const { name, secret, expires } = await client.mintToken({ name: 'cart', stores, mint: true, ttl: '1d' })
  expect([name, secret]).toEqual(['cart', expect.stringMatching(/^trv_[\w-]{43}$/)])
  expect(expires).toEqual(inHours(24))
  const request = { what: 'POST /v1/tokens', body: { name: 'cart', stores, mint: true, ttl: '1d', secret } }
  expect(sent()).toEqual([request, request])
  expect((await me(secret)).principal.name).toBe('cart')
})

it('mintToken sends a secret that the caller has chosen, for admin, monitor and app tokens', async () => {
  const secret = 'a-secret-of-twenty-characters-and-more'
  await client.mintToken({ name: 'a', admin: true, secret: `a${secret}` })
  await client.mintToken({ name: 'm', monitor: true, secret: `m${secret}`, ttl: 'none' })
  await client.mintToken({ name: 'u', app: 'wiki', user: 'u'.repeat(26), secret })
  expect(sent().map(({ body }) => body)).toEqual([
    { name: 'a', admin: true, secret: `a${secret}` },
    { name: 'm', monitor: true, secret: `m${secret}` },
    { name: 'u', app: 'wiki', user: 'u'.repeat(26), secret },
  ])
})

it('revokes and rotates tokens', async () => {
  await api.client.mintToken({ name: 'web', stores: ['default'] })
  await expect(client.revokeToken('a/b')).rejects.toMatchObject({ outcome: 'none' })
  const rotated = await client.rotateToken('web', { overlap: '1h' })
  expect(rotated).toEqual({ name: 'web', secret: expect.any(String), expires: inHours(1) })
  expect((await me(rotated.secret)).principal.name).toBe('web')
  expect(sent()).toEqual([
    { what: 'DELETE /v1/tokens/a%2Fb', body: undefined },
    { what: 'POST /v1/tokens/web/rotate', body: { overlap: '1h', secret: rotated.secret } },
  ])
  await client.revokeToken('web')
  expect((await client.tokens()).map(({ name }) => name)).not.toContain('web')
})

it('takes an overlap of zero for none, and names the field of an invalid overlap', async () => {
  await client.mintToken({ name: 'till', stores: ['default'] })
  for (const overlap of ['0s', 0, Object(globalThis).Temporal.Duration.from('PT0S')])
    expect((await client.rotateToken('till', { overlap })).expires).toBeUndefined()
  await expect(client.rotateToken('till', { overlap: 'soon' })).rejects.toMatchObject({ field: 'overlap' })
})

const isRotation = ({ path }: { readonly path: string }): boolean => path.endsWith('/rotate')

it('rotates a token once and returns its secret, even if the first response is lost', async () => {
  await client.mintToken({ name: 'web', stores: ['default'] })
  server.faults.push({ type: 'cutAfter', on: isRotation })
  const { secret, ...rotated } = await client.rotateToken('web', { overlap: '1h', ttl: '1d' })
  expect(rotated).toEqual({ name: 'web', expires: inHours(1), tokenExpires: inHours(24) })
  expect((await me(secret)).principal.name).toBe('web')
  expect((await client.tokens()).filter(({ name }) => name === 'web')).toHaveLength(2)
})

it("keeps the new secret of the caller's own token on the error, and out of logs, if the response is lost", async () => {
  const { secret: token } = await client.mintToken({ name: 'own', admin: true })
  server.faults.push({ type: 'cutAfter', on: isRotation })
  await using own = connect({ endpoints: [server.url], token })
  const error = await own.rotateToken('own').catch((reason) => reason)
  expect(error.code).toBe('outcome-unknown')
  expect((await me(error.secret)).principal.name).toBe('own')
  expect(inspect(error) + JSON.stringify(error)).not.toContain(error.secret)
})

it('lists tokens and apps, and removes an app', async () => {
  expect(await client.tokens()).toContainEqual({ name: 'admin', principal: { type: 'admin' }, grants: [] })
  const { secret } = await client.mintToken({ name: 'bot', app: 'jira', bot: 'b'.repeat(26) })
  await AppClient.asBot({ mattermost_site_url: api.url, bot_access_token: secret }).kvSet('', 'k', 1)
  expect(await client.apps()).toContainEqual({ id: 'jira', keys: 1, bytes: expect.any(Number) })
  await client.removeApp('jira')
  expect((await client.apps()).map(({ id }) => id)).not.toContain('jira')
})
