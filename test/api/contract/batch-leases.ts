// The REST contract tests for the calls of leases as items of a batch.

import { describe, expect, test } from 'vitest'
import { secrets } from '../../support/bootstrap.ts'
import type { ContractFixture } from './contract.ts'
import { senders } from './operations.ts'

const grant = { op: 'grantLease', ttl: '1h' }
const renew = (lease: unknown) => ({ op: 'renewLease', lease })
const revoke = (lease: unknown) => ({ op: 'revokeLease', lease })

export function describeBatchLeases(fixture: ContractFixture): void {
  const { post, batch } = senders(fixture)

  describe('the leases of a batch', () => {
    test('creates, renews and revokes leases, each with its own result', async () => {
      const granted = await batch([grant, grant, { ...grant, ttl: '0s' }])
      expect(granted).toMatchObject([
        { status: 201, ttl: '1h' },
        { status: 201 },
        { status: 400, field: 'ttl' },
      ])
      const [one, other] = granted.map(({ lease }) => lease)
      await batch([{ op: 'set', store: 'default', key: 'leased-in-batch', text: '', lease: one }])
      expect(
        await batch([revoke(one), renew(other), renew('x'), { ...renew(other), ttl: '1s' }]),
      ).toMatchObject([
        { status: 200, lease: one, deleted: 1, revision: expect.any(Number) },
        { status: 200, lease: other, expires: expect.stringMatching(/Z$/) },
        { status: 400, field: 'lease' },
        { status: 400, field: 'ttl' },
      ])
      expect(await batch([renew(one), revoke(other)])).toMatchObject([
        { code: 'no-such-lease' },
        { status: 200 },
      ])
    })

    test('only a writer creates a lease, and only its owner renews it', async () => {
      const [{ lease } = {}] = await batch([grant], { token: secrets.cart })
      const statusesOf = async (token: string, items: readonly object[]) =>
        (await batch(items, { token })).map(({ status }) => status)
      expect(await statusesOf(secrets.reader, [grant, renew(lease), revoke(lease)])).toEqual([403, 403, 403])
      expect(await statusesOf(secrets.tenant, [renew(lease), revoke(lease)])).toEqual([403, 403])
      expect(await statusesOf(secrets.admin, [renew(lease), revoke(lease)])).toEqual([403, 200])
    })

    test('a retry in a batch returns the lease that its own route has created', async () => {
      const { json } = await post(
        '/v1/leases',
        { ttl: '1h' },
        { headers: { 'idempotency-key': 'one-lease' } },
      )
      expect(await batch([{ ...grant, idempotencyKey: 'one-lease' }])).toEqual([
        { status: 201, ...json, replayed: true },
      ])
      await batch([revoke(json['lease'])])
    })

    test('a batch that reads the past changes no lease', async () => {
      expect((await post('/v1/batch?at=1', { operations: [grant] })).json).toMatchObject({
        status: 400,
        field: 'at',
      })
    })
  })
}
