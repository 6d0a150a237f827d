// The service enforces its rules by itself, whatever a protocol has checked or forgotten.

import { hash } from 'node:crypto'
import { expect, onTestFinished, test, vi } from 'vitest'
import type { Call } from '../../src/service/permit.ts'
import { createService } from '../../src/service/service.ts'
import { bootstrapRecord, secrets } from '../support/bootstrap.ts'
import { FakeNode, hashOf } from '../support/fake-node.ts'

const denied = { code: 'access-denied' }
const carts = { store: 'carts', access: 'read' } as const

async function start() {
  const node = await FakeNode.start(bootstrapRecord)
  onTestFinished(() => node.close())
  const service = createService({ node, limits: { keyBytes: 4096, valueBytes: 100 } })
  const authorize = (as: keyof typeof secrets, call: Pick<Call, 'mode' | 'target'>) =>
    service.auth.authorize({ ...call, tokenHash: hashOf(secrets[as]), deadline: performance.now() + 10_000 })
  return { node, authorize, ...service }
}

test('a write is authorized from local state, and the node catches up with the leader only before it denies the write (rule 20)', async () => {
  const { node, authorize, auth } = await start()
  const permit = await authorize('cart', { mode: 'write', target: carts })
  expect(node.barriers).toBe(0)
  await expect(authorize('monitor', { mode: 'write', target: carts })).rejects.toMatchObject(denied)
  expect(node.barriers).toBe(1)
  const fault = new Error('the state cannot be read')
  const failing = () => {
    throw fault
  }
  await expect(auth.retryAfterBarrier(permit, failing)).rejects.toBe(fault)
  expect(node.barriers).toBe(1)
})

test("reads reserve memory by the cluster's current limit on values, even if the node's setting is lower", async () => {
  const { node, authorize, auth } = await start()
  const permit = await authorize('cart', { mode: 'read', target: carts })
  expect(permit).toMatchObject({ maxValueBytes: 100, maxStoredValueBytes: bootstrapRecord.valueBytes })
  await node.apply({ type: 'raiseValueLimit', valueBytes: 2 ** 23 })
  expect(auth.maxStoredValueBytesNow(permit)).toBe(2 ** 23)
})

test("a write above the store's limit catches up with the leader first, because the limit may have risen", async () => {
  const { node, authorize, writes, transactions } = await start()
  const permit = await authorize('admin', { mode: 'write', target: { store: 'small', access: 'read-write' } })
  const setOf = (bytes: number) =>
    ({
      type: 'set',
      store: 'small',
      key: Buffer.from('k'),
      value: Buffer.alloc(bytes),
      contentType: 'a/b',
    }) as const
  await node.apply({
    type: 'updateStore',
    token: permit.tokenHash,
    name: 'small',
    changes: { maxValueBytes: 11 },
  })
  expect((await writes.write(permit, { operation: setOf(11) })).outcome.type).toBe('set')
  const transaction = { conditions: [], onSuccess: [], onFailure: [setOf(12)] }
  await expect(transactions.prepare(permit, transaction, {})).rejects.toMatchObject({ limit: 11 })
  expect(node.barriers).toBe(2)
})

test("a request that is authorized to open a store still cannot use keys or admin calls outside its token's grants", async () => {
  const { node, authorize, reads, writes, admin } = await start()
  const permit = await authorize('tenant', { mode: 'read', target: carts })
  const key = Buffer.from('other')
  const { lastApplied } = node.state
  for (const call of [
    () => reads.get(permit, key, {}),
    () => reads.getMetadata(permit, [key]),
    () => reads.scan(permit, {}, { values: false }),
    () => reads.watch(permit, { prefixes: [], keys: [], start: { type: 'now' }, values: false }),
    () => writes.write(permit, { operation: { type: 'delete', store: 'carts', key } }),
    () => writes.deleteRange(permit, {}),
    () => admin.listTokens(permit),
    () => admin.dropStore({ permit, idempotency: undefined }, 'carts'),
    () => admin.promoteMember(permit, 'n2'),
    () => admin.removeMember(permit, 'n2', {}),
  ]) {
    await expect(call(), String(call)).rejects.toMatchObject(denied)
  }
  expect(node.state.lastApplied).toBe(lastApplied)
})

test('an authorization for a write cannot be reused for a read, because it was checked against possibly stale state (rule 19)', async () => {
  const { authorize, reads } = await start()
  const permit = await authorize('cart', { mode: 'write', target: carts })
  await expect(reads.get(permit, Buffer.from('k'), {})).rejects.toThrow('only a permit for reading')
})

test('a token without access to any store cannot create, renew or revoke a lease', async () => {
  const { node, authorize, leases } = await start()
  const change = { permit: await authorize('monitor', { mode: 'write' }), idempotency: undefined }
  const id = 'a'.repeat(32)
  for (const call of [
    () => leases.grant(change, '1m'),
    () => leases.renew(change, id),
    () => leases.revoke(change, id),
  ]) {
    await expect(call(), String(call)).rejects.toMatchObject(denied)
  }
  expect(node.executed).toEqual([])
})

test('the idempotency hashes of dropStore and grantLease requests stay fixed, so that retries are recognized across releases', async () => {
  const { node, authorize, admin, leases } = await start()
  const permit = await authorize('admin', { mode: 'write' })
  await admin.dropStore({ permit, idempotency: { type: 'key', key: 'a' } }, 'carts')
  await leases.grant({ permit, idempotency: { type: 'key', key: 'b' } }, '1m')
  expect(node.executed).toMatchObject(
    ['["dropStore","carts"]', '["grantLease",60000]'].map((request) => ({
      requestId: { digest: hash('sha256', request, 'buffer') },
    })),
  )
})

test('a watch of more than 64 keys and prefixes is refused', async () => {
  const { authorize, reads } = await start()
  const permit = await authorize('cart', { mode: 'read', target: carts })
  const keys = Array.from({ length: 64 }, (_, n) => Buffer.from(`${n}`))
  const query = { keys, prefixes: [Buffer.from('p')], start: { type: 'now' }, values: false } as const
  await expect(reads.watch(permit, query)).rejects.toMatchObject({
    code: 'invalid-request',
    limit: 64,
    actual: 65,
  })
})

test('a history read fails if its token is revoked while the read waits for memory (rule 20)', async () => {
  const { authorize, admin, history, budget } = await start()
  const change = { permit: await authorize('admin', { mode: 'write' }), idempotency: undefined }
  await admin.updateStore(change, 'carts', { history: '1h' })
  const permit = await authorize('cart', { mode: 'read', target: carts })
  const query = { order: 'newest', limit: 1, values: false } as const
  const reservation = budget.answers.reservation(permit.tokenHash)
  onTestFinished(() => reservation.close())
  await history.changes(permit, query, { reservation })
  vi.spyOn(reservation, 'tryResize').mockReturnValueOnce(false)
  vi.spyOn(reservation, 'resize').mockImplementationOnce(async () => {
    await admin.revokeToken(change, 'cart')
  })
  await expect(history.changes(permit, query, { reservation })).rejects.toMatchObject({
    code: 'unauthenticated',
  })
})
