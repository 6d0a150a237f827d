// Tests backup and restore over HTTP on three nodes, including a body that is not a backup, and a body that
// breaks off.

import net from 'node:net'
import { afterAll, beforeAll, describe, expect, it } from 'vitest'
import { eventually } from '../../../src/testing/eventually.ts'
import { hashOf } from '../../support/fake-node.ts'
import type { Answered } from '../../support/http-client.ts'
import { ask } from '../../support/http-client.ts'
import { type RestCluster, startRestCluster } from '../../support/rest-cluster.ts'

const secret = 'admin-secret-of-the-tests-0123456789'
const other = 'other-secret-of-the-tests-0123456789'

function bootstrapRecordOf(admin: string) {
  return {
    stores: [{ name: 'default' }, { name: 'carts', ttl: 3_600_000 }],
    tokens: [
      { name: 'admin', hash: hashOf(admin), principal: { type: 'admin' } },
      { name: 'metrics', hash: hashOf(`${admin}-monitor`), principal: { type: 'monitor' } },
    ],
    valueBytes: 4096,
  } as const
}

function asAdmin(servers: RestCluster, admin: string) {
  return (method: string, path: string, body?: string | Uint8Array, headers = {}): Promise<Answered> =>
    ask(servers.next(), method, path, { token: admin, headers, body })
}

describe('backup and restore', () => {
  let source: RestCluster
  let target: RestCluster
  let backup: Buffer

  beforeAll(async () => {
    source = await startRestCluster({ seed: 4, bootstrapRecord: bootstrapRecordOf(secret) })
    target = await startRestCluster({ seed: 5, bootstrapRecord: bootstrapRecordOf(other) })
    const from = asAdmin(source, secret)
    for (let n = 0; n < 300; n++) {
      const store = n % 3 === 0 ? 'carts' : 'default'
      await from('PUT', `/v1/stores/${store}/keys/k${n}`, Buffer.alloc(n * 13, n), {
        'content-type': `x/y${n % 7}`,
      })
    }
    const answer = await from('GET', '/v1/backup')
    expect(answer).toMatchObject({ status: 200, headers: { 'content-type': 'application/octet-stream' } })
    backup = answer.body
  })
  afterAll(async () => {
    await source[Symbol.asyncDispose]()
    await target[Symbol.asyncDispose]()
  })

  async function rowsOf(servers: RestCluster, admin: string) {
    const as = asAdmin(servers, admin)
    const stores = await Promise.all(
      ['default', 'carts'].map((store) => as('GET', `/v1/stores/${store}/keys?values=true`)),
    )
    return stores.map(({ json }) => json['keys'])
  }

  const bytes = { 'content-type': 'application/octet-stream' }

  it('refuses a backup and a restore to a monitor token', async () => {
    const options = { token: `${secret}-monitor` }
    expect(await ask(source.next(), 'GET', '/v1/backup', options)).toMatchObject({ status: 403 })
    expect(await ask(source.next(), 'POST', '/v1/restore', { ...options, body: 'x' })).toMatchObject({
      status: 403,
    })
  })

  it('refuses a restore into a cluster that has keys', async () => {
    const answer = await asAdmin(source, secret)('POST', '/v1/restore', backup, bytes)
    expect(answer).toMatchObject({ status: 412, json: { code: 'condition-failed' } })
  })

  it('delivers the refusal of a restore to a client that is still uploading', async () => {
    async function* endless() {
      yield backup.subarray(0, -40)
      for (let sent = 0; sent < 1000; sent++) yield Buffer.alloc(1024 * 1024)
    }
    for (let round = 0; round < 5; round++) {
      const init: RequestInit & { duplex: 'half' } = {
        method: 'POST',
        headers: { authorization: `Bearer ${secret}` },
        body: ReadableStream.from(endless()),
        duplex: 'half',
      }
      const answer = await fetch(`${source.next()}/v1/restore`, init)
      expect(answer.status).toBe(412)
      expect(await answer.json()).toMatchObject({ code: 'condition-failed' })
    }
  })

  it('rejects an incomplete or invalid backup, and makes none of its keys visible', async () => {
    const to = asAdmin(target, other)
    const flipped = Buffer.from(backup)
    flipped.writeUInt8(flipped.readUInt8(backup.length >> 1) ^ 1, backup.length >> 1)
    for (const wrong of ['', 'nonsense', backup.subarray(0, backup.length - 1), flipped]) {
      const answer = await to('POST', '/v1/restore', wrong, bytes)
      expect(answer).toMatchObject({ status: 400, json: { code: 'invalid-request', field: 'body' } })
    }
    expect(await rowsOf(target, other)).toEqual([[], []])
  })

  it('discards a restore whose client disconnects midway, so that it can be retried at once', async () => {
    const url = new URL(target.next())
    const socket = net.connect(Number(url.port), url.hostname)
    socket.write(
      `POST /v1/restore HTTP/1.1\r\nHost: x\r\nAuthorization: Bearer ${other}\r\nContent-Length: ${backup.length}\r\n\r\n`,
    )
    socket.write(backup.subarray(0, backup.length - 40))
    const machine = () => target.cluster.node('n1').internals?.machine
    await eventually(() => expect(machine()?.garbage.restoreExpiresAt).toBeDefined())
    socket.destroy()
    await eventually(() => expect(machine()?.garbage.restoreExpiresAt).toBeUndefined())
    // The leader deletes the chunks that had arrived.
    await eventually(() => expect(machine()?.garbage.droppedStoreNumbers()).toEqual([]))
    expect(await rowsOf(target, other)).toEqual([[], []])
  })

  it('restores the same keys, values, types, revisions and expiries through any node', async () => {
    const answer = await asAdmin(target, other)('POST', '/v1/restore?withAdmins=true', backup, bytes)
    expect(answer).toMatchObject({
      status: 200,
      json: {
        revision: expect.toSatisfy((revision: number) => revision > 1e12),
        digest: expect.stringMatching(/^[0-9a-f]{32}$/),
      },
    })
    const audit = await ask(target.next(), 'GET', '/v1/audit?action=restore', { token: secret })
    expect(JSON.stringify(audit.json)).toContain(Object(answer.json).digest)
    for (const admin of [secret, other]) {
      for (let n = 0; n < 3; n++) expect(await rowsOf(target, admin)).toEqual(await rowsOf(source, secret))
    }
    const again = await asAdmin(target, other)('GET', '/v1/backup')
    expect(again.status).toBe(200)
  })
})

// The test also checks that only an admin can mint a backup token.
it('a backup token may download backups and do nothing else, and still works after a restore', async () => {
  await using source = await startRestCluster({
    seed: 6,
    nodes: 1,
    bootstrapRecord: bootstrapRecordOf(secret),
  })
  const json = { 'content-type': 'application/json' }
  const mint = (by: string, token: object) =>
    asAdmin(source, by)('POST', '/v1/tokens', JSON.stringify(token), json)
  const minter = String(
    (await mint(secret, { name: 'minter', stores: ['default'], mint: true })).json['secret'],
  )
  expect(await mint(minter, { name: 'nightly', backup: true })).toMatchObject({ status: 403 })
  expect(await asAdmin(source, minter)('GET', '/v1/backup')).toMatchObject({ status: 403 })
  expect(await mint(secret, { name: 'nightly', backup: true, mint: true })).toMatchObject({ status: 400 })
  const nightly = String((await mint(secret, { name: 'nightly', backup: true })).json['secret'])
  const as = asAdmin(source, nightly)
  for (const path of ['/v1/stores', '/v1/stores/default/keys/a', '/v1/tokens', '/metrics'])
    expect(await as('GET', path), path).toMatchObject({ status: 403 })
  for (const path of [
    '/v1/restore',
    '/v1/tokens',
    '/v1/sessions',
    '/v1/batch',
    '/v1/stores',
    '/v1/cluster/leader',
  ])
    expect(await as('POST', path, '{}', json), path).toMatchObject({ status: 403 })
  expect((await as('GET', '/v1/me')).json).toMatchObject({ principal: { backup: true }, grants: [] })

  const metrics = async () => (await asAdmin(source, secret)('GET', '/metrics')).text
  expect(await metrics()).toMatch(/^trivet_last_backup_timestamp_seconds 0$/m)
  const { body } = await as('GET', '/v1/backup')
  expect(await metrics()).toMatch(/^trivet_last_backup_timestamp_seconds \d{10}/m)

  await using target = await startRestCluster({
    seed: 7,
    nodes: 1,
    bootstrapRecord: bootstrapRecordOf(other),
  })
  const restored = await asAdmin(target, other)('POST', '/v1/restore', body, {
    'content-type': 'application/octet-stream',
  })
  expect(restored.json).toMatchObject({ tokens: ['metrics', 'minter', 'nightly'], leftOutTokens: ['admin'] })
  expect(await asAdmin(target, secret)('GET', '/v1/me')).toMatchObject({ status: 401 })
  expect(await asAdmin(target, nightly)('GET', '/v1/backup')).toMatchObject({ status: 200 })
  await target.cluster.stop('n1')
  await target.cluster.start('n1')
  await eventually(() =>
    expect(target.cluster.node('n1').state.token(hashOf(nightly))?.principal).toMatchObject({ backup: true }),
  )
})
