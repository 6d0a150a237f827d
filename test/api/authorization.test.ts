// Tests against which state a token is checked (safety rule 20), on a node that lags, has no leader, or loses
// grants during a request.

import { expect, test } from 'vitest'
import { eventually } from '../../src/testing/eventually.ts'
import { secrets } from '../support/bootstrap.ts'
import { type FakeNode, hashOf } from '../support/fake-node.ts'
import { listeningLogger } from '../support/http-client.ts'
import { addStore, fastPolling, mint, revoke, startApiFixture } from './api-fixture.ts'

const path = '/v1/stores/default/keys/x'
const newSecret = 'newcomer-secret-of-the-tests-0123456789'

function mintNewToken(node: FakeNode): Promise<void> {
  return mint(node, { name: 'newcomer', hash: hashOf(newSecret), principal: { type: 'admin' } })
}

test('a linearizable read checks its token only after the node has caught up with the leader (rule 20)', async () => {
  const { node, as } = await startApiFixture()
  expect((await as('GET', path)).status).toBe(404)
  expect(node.barriers).toBe(1)
  node.behind = () => revoke(node, 'admin')
  expect((await as('GET', path)).status).toBe(401)
  node.behind = () => mintNewToken(node)
  expect((await as('GET', path, { token: newSecret })).status).toBe(404)
})

test('a write with a token that the node knows is proposed without first catching up with the leader', async () => {
  const { node, as } = await startApiFixture()
  expect((await as('PUT', path, { body: 'x' })).status).toBe(201)
  expect((await as('DELETE', path)).status).toBe(200)
  expect(node.barriers).toBe(0)
})

test('a node catches up with the leader before it refuses a write for an unknown token, grant or store (rule 20)', async () => {
  const { node, as } = await startApiFixture()
  node.behind = () => mintNewToken(node)
  expect((await as('PUT', path, { token: newSecret, body: 'x' })).status).toBe(201)
  expect(node.barriers).toBe(1)
  node.behind = () => addStore(node, 'late')
  expect((await as('PUT', '/v1/stores/late/keys/x', { body: 'x' })).status).toBe(201)
  expect(node.barriers).toBe(2)
  expect((await as('PUT', path, { token: secrets.cart, body: 'x' })).status).toBe(403)
  expect(node.barriers).toBe(3)
  expect(node.executed).toHaveLength(2)
})

test('a write whose token is revoked before the write is applied is refused by the state machine (rule 20)', async () => {
  const { node, as } = await startApiFixture()
  expect(node.state.token(hashOf(secrets.cart))).toBeDefined()
  node.before = () => revoke(node, 'cart')
  const answer = await as('PUT', '/v1/stores/carts/keys/x', { token: secrets.cart, body: 'x' })
  expect(answer).toMatchObject({ status: 401, headers: { 'www-authenticate': 'Bearer' } })
  expect(answer.headers['server-timing']).toBeDefined()
})

test("a stale read is authorized from the node's local state, and its response is marked as stale", async () => {
  const { node, as } = await startApiFixture()
  await as('PUT', path, { body: 'old' })
  node.faults = { noLeader: true }
  for (const target of [path, '/v1/stores/default/keys', '/v1/stores/default', '/v1/stores', '/v1/me']) {
    const answer = await as('GET', `${target}?consistency=stale`)
    expect(answer).toMatchObject({ status: 200, headers: { 'trivet-stale': 'true' } })
  }
  expect(node.barriers).toBe(0)
  expect((await as('GET', `${path}x?consistency=stale`)).headers['trivet-stale']).toBe('true')
})

test('a node catches up with the leader before it refuses a stale read for an unknown token', async () => {
  const { node, as } = await startApiFixture()
  node.behind = () => mintNewToken(node)
  expect((await as('GET', `${path}?consistency=stale`, { token: newSecret })).status).toBe(404)
  node.faults = { noLeader: true }
  const headers = { 'trivet-timeout': '50ms' }
  const answer = await as('GET', `${path}?consistency=stale`, { token: secrets.nobody, headers })
  expect(answer).toMatchObject({ status: 503, headers: { 'trivet-error': 'no-leader' } })
})

test('a node without a leader still authorizes a request for the cluster status, from its local state', async () => {
  const { node, as } = await startApiFixture()
  node.faults = { noLeader: true }
  expect((await as('GET', '/v1/cluster')).status).toBe(200)
  expect(node.barriers).toBe(0)
  const headers = { 'trivet-timeout': '50ms' }
  expect((await as('GET', '/v1/cluster', { token: secrets.nobody, headers })).status).toBe(401)
  node.faults = {}
  node.behind = () => mintNewToken(node)
  expect((await as('GET', '/v1/cluster', { token: newSecret })).status).toBe(200)
})

test('a request without a token gets 401 at once, without the node catching up with the leader', async () => {
  const { node, as } = await startApiFixture()
  expect((await as('GET', path, { token: undefined })).status).toBe(401)
  expect((await as('PUT', path, { token: undefined, body: 'x' })).status).toBe(401)
  expect(node.barriers).toBe(0)
})

test('a read with minRevision gets 401 if its token is revoked while the read waits for that revision', async () => {
  const { node, as } = await startApiFixture()
  await as('PUT', path, { body: 'one' })
  // Token commands take revisions too, so revision 4 is that of the second write.
  const read = as('GET', `${path}?consistency=stale&minRevision=4`, { token: secrets.admin })
  await eventually(() => expect(node.waiting).toBe(1), fastPolling)
  await mintNewToken(node)
  await revoke(node, 'admin')
  expect((await as('PUT', path, { token: newSecret, body: 'two' })).status).toBe(200)
  expect((await read).status).toBe(401)
})

test('a read with minRevision waits until the node has reached that revision', async () => {
  const { node, as } = await startApiFixture()
  await as('PUT', path, { body: 'one' })
  const read = as('GET', `${path}?minRevision=2`)
  await eventually(() => expect(node.waiting).toBe(1), fastPolling)
  await as('PUT', path, { body: 'two' })
  expect(await read).toMatchObject({ status: 200, text: 'two', headers: { 'trivet-revision': '2' } })
  const late = await as('GET', `${path}?minRevision=3`, { headers: { 'trivet-timeout': '20ms' } })
  expect(late).toMatchObject({ status: 504, headers: { 'trivet-error': 'deadline-exceeded' } })
})

test('the token is never logged', async () => {
  const logger = listeningLogger('debug')
  const { as } = await startApiFixture({ logger })
  await as('GET', path)
  await as('GET', path, { token: secrets.nobody })
  await as('PUT', path, { body: 'x' })
  const text = JSON.stringify(logger.lines)
  expect(logger.lines).toHaveLength(3)
  for (const secret of [secrets.admin, secrets.nobody]) {
    expect(text).not.toContain(secret)
    expect(text).not.toContain(hashOf(secret))
  }
})

test("a new token that reuses a revoked token's secret does not inherit the revoked token's grants", async () => {
  const { node, as } = await startApiFixture()
  const carts = '/v1/stores/carts/keys/x'
  expect((await as('PUT', carts, { token: secrets.cart, body: 'x' })).status).toBe(201)
  await revoke(node, 'cart')
  await mint(node, {
    name: 'cart',
    hash: hashOf(secrets.cart),
    principal: { type: 'component', grants: [{ store: 'default', access: 'read' }] },
  })
  expect((await as('GET', carts, { token: secrets.cart })).status).toBe(403)
  expect((await as('PUT', carts, { token: secrets.cart, body: 'x' })).status).toBe(403)
  expect((await as('GET', path, { token: secrets.cart })).status).toBe(404)
})

test('an unauthorized write never reaches the log', async () => {
  const { node, as } = await startApiFixture()
  for (const secret of [secrets.reader, secrets.tenant, secrets.monitor, secrets.nobody]) {
    const answer = await as('PUT', '/v1/stores/carts/keys/x', { token: secret, body: 'x' })
    expect([401, 403]).toContain(answer.status)
  }
  expect(node.executed).toEqual([])
})
