// The REST contract tests for the cluster and its members.

import { describe, expect, test } from 'vitest'
import { eventually } from '../../../src/testing/eventually.ts'
import { secrets } from '../../support/bootstrap.ts'
import type { ContractFixture } from './contract.ts'

export function describeCluster({ as, expectProblem }: ContractFixture): void {
  describe('the cluster', () => {
    test('GET /v1/cluster describes the term, the leader and the members to a monitor token', async () => {
      const answer = await as('GET', '/v1/cluster', { token: secrets.monitor })
      expect(answer.json).toMatchObject({ term: expect.any(Number), leader: expect.any(String) })
      const members = answer.json['members'] as { self: boolean }[]
      expect(members.filter(({ self }) => self)).toHaveLength(1)
    })

    test.each([
      [undefined, undefined, 400],
      ['', 'application/json', 400],
      ['{"to":', 'application/json', 400],
      ['[]', 'application/json', 400],
      ['{}', 'application/json', 400],
      ['{"to":5}', 'application/json', 400],
      ['{"to":""}', 'application/json', 400],
      ['{"to":"n1","now":true}', 'application/json', 400],
      ['{"to":"n1","__proto__":{}}', 'application/json', 400],
      ['{"to":"nobody"}', 'application/json', 400],
      ['to=n1', 'application/x-www-form-urlencoded', 415],
    ])(
      'a leader transfer with a malformed body or an unknown member is rejected: body %j, type %s, status %i',
      async (body, type, status) => {
        const headers: Record<string, string> = type === undefined ? {} : { 'content-type': type }
        const answer = await as('POST', '/v1/cluster/leader', { body, headers })
        expect(answer.status, answer.text).toBe(status)
      },
    )
  })

  describe('the members', () => {
    const newMember = {
      id: 'n9',
      http: 'http://127.0.0.1:7999',
      p2p: '/ip4/127.0.0.1/tcp/7998',
      peer: '12D3KooWJ6ghkpSQ5Gjy38sLbtBqSSFSM9yhYJKN6G9qEFRXXP4U',
    }
    const renewed = { ...newMember, peer: '12D3KooWFL5PZHmXux1X3SSRrnLd8q6zQ2qWxEkYa1AY46Pgc4m5' }
    const headers = { 'content-type': 'application/json' }
    const add = (body: object, query = '') =>
      as('POST', `/v1/cluster/members${query}`, { body: JSON.stringify(body), headers })
    const shown = async () => {
      const { json } = await as('GET', '/v1/cluster')
      return (json['members'] as Record<string, unknown>[]).find(({ id }) => id === newMember.id)
    }

    test('a member can be added as a learner, replaced by a node of the same name, and removed', async () => {
      expect(await add(newMember)).toMatchObject({ status: 202, json: { id: 'n9', peer: newMember.peer } })
      expect(await shown()).toMatchObject({ ...newMember, voter: false, role: expect.any(String) })
      expectProblem(await add(newMember), 409, 'member-exists', 'id')
      expectProblem(await add({ ...newMember, id: 'n8' }), 409, 'member-exists', 'peer')

      expect(await add({ ...renewed, replaces: 'n9' })).toMatchObject({ status: 202 })
      expect(await shown()).toMatchObject({ peer: renewed.peer, voter: false })

      const removed = await as('DELETE', '/v1/cluster/members/n9')
      expect(removed).toMatchObject({ status: 200, json: { id: 'n9' } })
      expect(await shown()).toBeUndefined()
      expectProblem(await as('DELETE', '/v1/cluster/members/n9'), 404, 'not-found', 'id')
      expectProblem(await add({ ...renewed, replaces: 'n9' }), 404, 'not-found', 'id')
    })

    test('a node that replaces a read replica is a read replica too, until an admin promotes it', async () => {
      // A read replica is refused until all members have reported their version.
      await eventually(async () => expect((await add({ ...newMember, readOnly: true })).status).toBe(202))
      expect(await add({ ...renewed, replaces: 'n9' })).toMatchObject({ status: 202 })
      await eventually(async () =>
        expect(await shown()).toMatchObject({ ...renewed, voter: false, readOnly: true }),
      )
      const promote = '/v1/cluster/members/n9/promote'
      expectProblem(await as('POST', promote, { token: secrets.monitor }), 403, 'access-denied')
      expect(await as('POST', promote)).toMatchObject({ status: 202, json: { id: 'n9' } })
      await eventually(async () => expect(await shown()).not.toHaveProperty('readOnly'))
      expect(await as('DELETE', '/v1/cluster/members/n9')).toMatchObject({ status: 200 })
      expectProblem(await as('POST', promote), 404, 'not-found', 'id')
    })

    test('only an admin token can add or remove a member', async () => {
      for (const token of [secrets.cart, secrets.monitor]) {
        const body = JSON.stringify(newMember)
        expectProblem(await as('POST', '/v1/cluster/members', { body, headers, token }), 403, 'access-denied')
        expectProblem(await as('DELETE', '/v1/cluster/members/n1', { token }), 403, 'access-denied')
      }
    })

    test.each([
      ['without a peer id', { ...newMember, peer: undefined }, 'peer'],
      ['with an invalid peer id', { ...newMember, peer: '12D3KooWnobody' }, 'peer'],
      ['with an invalid HTTP address', { ...newMember, http: '127.0.0.1:7999' }, 'http'],
      ['with an invalid multiaddr', { ...newMember, p2p: '127.0.0.1:7998' }, 'p2p'],
      ['with an invalid id', { ...newMember, id: 'N9' }, 'id'],
      ['with an unknown field', { ...newMember, voter: true }, 'voter'],
    ])('a request to add a member gets 400 that names the invalid field: %s', async (_, body, field) => {
      expectProblem(await add(body), 400, 'invalid-request', field)
    })

    test('rejects a member removal whose force parameter is neither true nor false', async () => {
      expectProblem(await as('DELETE', '/v1/cluster/members/n1?force=yes'), 400, 'invalid-request', 'force')
    })
  })
}
