// Tests the errors of requests that the node cannot carry out. Each error has a code, and reports the outcome
// accurately.

import { describe, expect, it, test } from 'vitest'
import { loadPeerKey } from '../../src/node/libp2p/peer-key.ts'
import { alarmFields, disputeAlarm } from '../../src/protocol/alarms.ts'
import { type ErrorCode, errorCodes, TrivetError } from '../../src/protocol/errors.ts'
import { eventually } from '../../src/testing/eventually.ts'
import { secrets } from '../support/bootstrap.ts'
import { temporaryDirectory } from '../support/cli-process.ts'
import { fastPolling, startApiFixture } from './api-fixture.ts'

const path = '/v1/stores/default/keys/x'

test('every error code is sent as a problem document with its HTTP status', async () => {
  const { node, as } = await startApiFixture()
  for (const code of errorCodes) {
    node.faults = { refuse: new TrivetError(code, 'as the test wants it', { limit: 7, field: 'f' }) }
    const { status, title, retryable } = node.faults.refuse ?? {}
    const answer = await as('PUT', path, { body: 'x' })
    expect(answer.status, code).toBe(status)
    expect(answer.headers['trivet-error']).toBe(code)
    expect(answer.json).toEqual({
      type: `urn:trivet:${code}`,
      title,
      status,
      detail: 'as the test wants it',
      code,
      retryable,
      field: 'f',
      limit: 7,
    })
    const asksToWait: ErrorCode[] = ['overloaded', 'no-leader', 'not-ready', 'shutting-down', 'storage-full']
    expect(answer.headers['retry-after'] !== undefined, code).toBe(asksToWait.includes(code))
  }
})

test('a write without a leader fails at its deadline, with an error that says it had no effect', async () => {
  const { node, as } = await startApiFixture()
  node.faults = { noLeader: true }
  const execute = node.execute.bind(node)
  const waits: number[] = []
  node.execute = (command, options) => {
    waits.push(options.deadline - performance.now())
    return execute(command, options)
  }
  const began = performance.now()
  const answer = await as('PUT', path, { body: 'x', headers: { 'trivet-timeout': '60ms' } })
  expect(answer).toMatchObject({ status: 503, json: { code: 'no-leader', retryable: true } })
  expect(answer.headers['retry-after']).toBe('1')
  expect(performance.now() - began).toBeGreaterThanOrEqual(55)
  expect(waits).toEqual([expect.toSatisfy((ms: number) => ms <= 60)])
})

test('a write that may have taken effect gets 504 with the code outcome-unknown', async () => {
  const { node, as } = await startApiFixture()
  node.faults = { outcomeUnknown: true }
  const answer = await as('PUT', path, { body: 'x' })
  expect(answer).toMatchObject({ status: 504, json: { code: 'outcome-unknown', retryable: false } })
  node.faults = {}
  expect(await as('GET', path)).toMatchObject({ text: 'x' })
})

test('a node that is not ready answers 503 not-ready, instead of rejecting the token as invalid', async () => {
  const { node, as } = await startApiFixture()
  node.state.setMachine(undefined)
  node.faults = { refuse: new TrivetError('not-ready', 'n1 waits for n3') }
  expect(await as('GET', '/v1/cluster')).toMatchObject({ status: 503, json: { code: 'not-ready' } })
})

describe('a node that cannot serve closes the connection, so that a load balancer can pick another node', () => {
  const batch = JSON.stringify({ operations: [{ op: 'delete', store: 'default', key: 'x' }] })
  it.each([
    ['a GET on the fast path', `GET ${path}`, undefined, 503],
    ['a PUT on the fast path', `PUT ${path}`, 'x', 503],
    ['a DELETE', `DELETE ${path}`, undefined, 503],
    ['a listing', 'GET /v1/stores/default/keys', undefined, 503],
    ['a batch', 'POST /v1/batch', batch, 200],
  ])(
    'a node that is not ready closes the connection after it has refused a request: %s',
    async (_name, line, body, status) => {
      const { node, raw } = await startApiFixture()
      const client = await raw()
      const content =
        body === undefined ? '' : `Content-Type: application/json\r\nContent-Length: ${body.length}\r\n`
      const request = `${line} HTTP/1.1\r\nHost: x\r\nAuthorization: Bearer ${secrets.admin}\r\n${content}\r\n${body ?? ''}`
      node.faults = { refuse: new TrivetError('overloaded', 'busy') }
      client.say(request)
      await client.until(({ heard }) => heard.includes('busy'))
      expect(client.heard).toContain('Connection: keep-alive')
      client.heard = ''
      node.faults = { refuse: new TrivetError('not-ready', 'removed') }
      client.say(request)
      await client.until(({ socket }) => socket.readableEnded)
      expect(client.heard).toMatch(new RegExp(`^HTTP/1.1 ${status} .*Connection: close\r\n.*removed`, 'is'))
    },
  )
})

test('a bug gets 500 without a stack trace, which is logged under the request id', async () => {
  const { node, as, logger } = await startApiFixture()
  node.faults = { bug: new Error('secret of the house') }
  const answer = await as('PUT', path, { body: 'x' })
  expect(answer).toMatchObject({ status: 500, json: { code: 'internal' } })
  expect(answer.text).not.toMatch(/secret of the house|at /)
  const [line] = logger.lines.filter(({ level }) => level === 'error')
  expect(line?.fields).toMatchObject({
    request: answer.headers['trivet-request'],
    err: { message: 'secret of the house' },
  })
})

test('a PUT gets 413 with the size limit if the state machine refuses its value as too large', async () => {
  const { node, as } = await startApiFixture()
  node.faults = { outcome: { type: 'refused', code: 'value-too-large', limit: 3 } }
  expect(await as('PUT', path, { body: 'four' })).toMatchObject({ status: 413, json: { limit: 3 } })
})

test("a client's disconnect cancels its waiting read, and logs no failure", async () => {
  const { node, raw, logger } = await startApiFixture()
  const { promise, resolve } = Promise.withResolvers<AbortSignal | undefined>()
  node.barrier = (options) => {
    resolve(options.signal)
    return new Promise((_, reject) =>
      options.signal?.addEventListener('abort', () => reject(options.signal?.reason)),
    )
  }
  const client = await raw()
  client.say(`GET ${path} HTTP/1.1\r\nHost: x\r\nAuthorization: Bearer ${secrets.admin}\r\n\r\n`)
  const signal = await promise
  expect(signal?.aborted).toBe(false)
  client.close()
  await eventually(() => expect(signal?.aborted).toBe(true), fastPolling)
  expect(logger.lines.filter(({ level }) => level === 'error')).toEqual([])
})

test('a proposed write completes after its client disconnects', async () => {
  const { node, raw, as } = await startApiFixture()
  const { promise, resolve } = Promise.withResolvers<void>()
  const { execute } = node
  let proposed = false
  node.execute = async (command, options) => {
    proposed = true
    await promise
    return execute.call(node, command, options)
  }
  const client = await raw()
  client.say(
    `PUT ${path} HTTP/1.1\r\nHost: x\r\nAuthorization: Bearer ${secrets.admin}\r\nContent-Length: 1\r\n\r\nx`,
  )
  await eventually(() => expect(proposed).toBe(true), fastPolling)
  client.close()
  resolve()
  await eventually(async () => expect((await as('GET', path)).status).toBe(200), fastPolling)
})

test('a leader transfer needs no Content-Type, and GET /v1/cluster omits the leader while there is none', async () => {
  const { node, as } = await startApiFixture()
  const headers = { 'content-type': 'application/json' }
  expect(await as('POST', '/v1/cluster/leader', { body: '{"to":"n2"}', headers })).toMatchObject({
    status: 200,
    json: { leader: 'n2' },
  })
  expect(node.leader).toBe('n2')
  expect((await as('POST', '/v1/cluster/leader', { body: '{"to":"n1"}' })).status).toBe(200)
  node.faults = { noLeader: true }
  const { json } = await as('GET', '/v1/cluster')
  expect(json).not.toHaveProperty('leader')
  expect((json['members'] as object[])[1]).not.toHaveProperty('lag')
})

test('/readyz reports why a node is not ready, and that it is draining', async () => {
  const { node, as, api } = await startApiFixture()
  node.faults = { reasons: ['no leader is known', 'the disk is slow'] }
  const answer = await as('GET', '/readyz', { token: undefined })
  expect(answer).toMatchObject({
    status: 503,
    json: { code: 'not-ready', reasons: ['no leader is known', 'the disk is slow'] },
  })
  expect((await as('HEAD', '/readyz')).headers['trivet-error']).toBe('not-ready')
  expect((await as('GET', '/livez')).status).toBe(503)
  node.faults = {}
  api.drain()
  expect(await as('GET', '/readyz')).toMatchObject({ status: 503, json: { reasons: ['draining'] } })
  expect((await as('GET', '/livez')).status).toBe(200)
})

describe('a membership change', () => {
  it('refuses a membership change that puts the quorum at risk, unless it is forced', async () => {
    const { as, node } = await startApiFixture()
    node.faults.unhealthy = true
    const refused = await as('DELETE', '/v1/cluster/members/n2')
    expect(refused).toMatchObject({ status: 409, headers: { 'trivet-error': 'quorum-at-risk' } })
    expect(await as('DELETE', '/v1/cluster/members/n2?force=true')).toMatchObject({ status: 200 })
  })

  const dispute = disputeAlarm({ index: 7, members: ['n2'] })
  it.each([
    ['fields, whatever their text', alarmFields([{ ...dispute, text: 'other words' }])],
    ['the text of 0.8.0', { alarms: [dispute.text] }],
  ])(
    'removes or replaces a member in a dispute only with settleDispute, and a backup names the dispute: by %s',
    async (_, fields) => {
      const { as, node } = await startApiFixture()
      expect((await as('GET', '/v1/backup')).headers['trivet-dispute']).toBeUndefined()
      const status = node.cluster()
      const members = status.members.map((member) => ({
        ...member,
        ...(member.self ? fields : alarmFields([])),
      }))
      node.cluster = () => ({ ...status, members })
      const refusal = { status: 409, headers: { 'trivet-error': 'states-differ' } }
      const { peer } = await loadPeerKey(await temporaryDirectory())
      const member = { id: 'n2', http: 'http://n9:1', p2p: '/dns4/n9/tcp/1', peer, replaces: 'n2' }
      const request = { body: JSON.stringify(member), headers: { 'content-type': 'application/json' } }
      expect(await as('POST', '/v1/cluster/members?force=true', request)).toMatchObject(refusal)
      for (const id of ['n1', 'n2'])
        expect(await as('DELETE', `/v1/cluster/members/${id}?force=true`)).toMatchObject(refusal)
      expect(await as('GET', '/v1/backup')).toMatchObject({
        status: 200,
        headers: { 'trivet-dispute': 'n1, n2' },
      })
      expect(await as('DELETE', '/v1/cluster/members/n2?settleDispute=true')).toMatchObject({ status: 200 })
    },
  )

  it('refuses to remove the last voter, even with force', async () => {
    const { as } = await startApiFixture()
    await as('DELETE', '/v1/cluster/members/n2')
    const refused = await as('DELETE', '/v1/cluster/members/n1?force=true')
    expect(refused).toMatchObject({ status: 409, headers: { 'trivet-error': 'quorum-at-risk' } })
  })

  it('fails a membership change at its deadline if there is no leader', async () => {
    const { as, node } = await startApiFixture()
    node.faults.noLeader = true
    const refused = await as('DELETE', '/v1/cluster/members/n2', { headers: { 'trivet-timeout': '20ms' } })
    expect(refused).toMatchObject({ status: 503, headers: { 'trivet-error': 'no-leader' } })
  })
})
