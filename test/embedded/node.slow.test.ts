// An embedded node offers the same store as a client over the network, with the same errors and the same
// grants.

import { mkdtemp, readFile, rm, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterAll, beforeAll, beforeEach, describe, expect, it } from 'vitest'
import { Node } from '../../src/embedded/index.ts'
import { loadPeerKey } from '../../src/node/libp2p/peer-key.ts'
import type { Store } from '../../src/sdk/index.ts'
import { checkOrder } from '../../src/testing/chaos/clients/ordered-writes.ts'
import { eventually } from '../../src/testing/eventually.ts'
import { Random } from '../../src/testing/simulator/random.ts'
import { scenarios } from '../sdk/scenarios/scenarios.ts'
import { freePorts } from '../support/ports.ts'

let directory: string
let config: string
let node: Node

beforeAll(async () => {
  directory = await mkdtemp(join(tmpdir(), 'trivet-embedded-'))
  config = join(directory, 'cluster.yml')
  const { peer } = await loadPeerKey(join(directory, 'n1'))
  const http = await freePorts(1)
  const p2p = await freePorts(1)
  await writeFile(
    config,
    `
cluster: embedded
nodes:
  n1: { http: "http://127.0.0.1:${http}", p2p: /ip4/127.0.0.1/tcp/${p2p}, peer: ${peer}, data: ./n1 }
stores:
  default: {}
  limited: { maxBytes: 1KiB }
  carts: { history: 1h }
  small: { maxValueBytes: 8 }
tokens:
  - { name: admin, admin: true, secret: "\${ADMIN_TOKEN}" }
  - { name: reader, stores: [{ store: default, access: read, prefix: a/ }], secret: "\${READER_TOKEN}" }
`,
  )
  const environment = { ADMIN_TOKEN: 'a'.repeat(40), READER_TOKEN: 'r'.repeat(40) }
  node = await Node.start({ config, node: 'n1', environment, timeout: '10s' })
  await node.ready()
})

afterAll(async () => {
  await node.stop()
  await rm(directory, { recursive: true })
})

describe('a store of an embedded node', () => {
  beforeEach(async () => {
    const store = await node.open('default', { as: 'admin' })
    await store.deleteRange({ all: true })
  })

  for (const [name, run] of Object.entries(scenarios)) {
    it(`passes each test of the shared key-value test suite: ${name}`, async () => {
      const store = await node.open('default', { as: 'admin' })
      const other = await node.open('default', { as: 'admin' })
      await run({
        store,
        other,
        transaction: () => node.transaction({ as: 'admin' }),
        transact: (body) => node.transact(body, { as: 'admin' }),
      })
    })
  }

  it('applies the writes of a key in the order of their calls, from any handle (rule 18)', async () => {
    const store = await node.open('default', { as: 'admin' })
    const other = await node.open('default', { as: 'admin' })
    const writer = { transaction: () => node.transaction({ as: 'admin' }) }
    const burst = { random: new Random(1), prefix: 'burst/', callCount: 60, maxPauseMs: 1 }
    expect(await checkOrder(writer, store, burst)).toBeGreaterThan(40)
    const aborter = new AbortController()
    const settled = Promise.allSettled([
      other.setMany([['k', '10']]),
      store.set('k', 'never', { signal: aborter.signal }),
      store.increment('k'),
      other.set('k', '0', { ifAbsent: true }),
      store.increment('k'),
    ])
    aborter.abort('enough')
    expect(await settled).toMatchObject([
      { status: 'fulfilled' },
      { reason: 'enough' },
      { value: 11n },
      { reason: { code: 'condition-failed' } },
      { value: 12n },
    ])
  })

  it('batches many concurrent increments of one key into one commit, and applies them in call order (rule 18)', async () => {
    const store = await node.open('default', { as: 'admin' })
    const sums = Array.from({ length: 1100 }, () => store.increment('n'))
    // The first write goes alone, and the next 1,000 share a commit.
    await sums[1]
    expect(Number(await store.getText('n', { consistency: 'stale' }))).toBeGreaterThan(100)
    expect(await Promise.all(sums)).toEqual(sums.map((_, n) => BigInt(n + 1)))
  })

  it('proposes queued transactions and range deletes of one key together, in call order (rule 18)', async () => {
    const store = await node.open('default', { as: 'admin' })
    const rounds = Array.from({ length: 20 }, (_, n) =>
      Promise.all([store.deleteRange({ prefix: 'busy' }), store.incrementDetailed('busy', n)]),
    )
    await rounds[0]
    expect(Number(await store.getText('busy', { consistency: 'stale' }))).toBeGreaterThan(1)
    expect((await Promise.all(rounds)).map(([, { value }]) => Number(value))).toEqual([...rounds.keys()])
  })

  it('lets only an admin token read the audit log and the usage statistics of an embedded node', async () => {
    await (await node.open('default', { as: 'reader' })).get('a/1')
    expect((await node.audit({ as: 'admin', limit: 1 })).entries).toMatchObject([
      { token: 'admin', action: 'range-delete', time: expect.any(Date) },
    ])
    expect((await node.usage({ as: 'admin' })).tokens.map(({ token }) => token)).toContain('reader')
    for (const call of ['audit', 'usage'] as const)
      await expect(node[call]({ as: 'reader' })).rejects.toMatchObject({ code: 'access-denied' })
  })

  it("raises a store's limit on values, and passes keepGrants on", async () => {
    const admin = { as: 'admin' }
    await node.createStore({ name: 'growing', maxValueBytes: 1, keepGrants: true }, admin)
    expect((await node.audit({ ...admin, limit: 1 })).entries).toMatchObject([
      { details: { keepGrants: true } },
    ])
    const store = await node.open('growing', admin)
    await expect(store.set('k', 'ab')).rejects.toMatchObject({ code: 'value-too-large', limit: 1 })
    await node.updateStore('growing', { maxValueBytes: 2 }, admin)
    await store.set('k', 'ab')
    await expect(node.updateStore('growing', { maxValueBytes: 1 }, admin)).rejects.toMatchObject({
      field: 'maxValueBytes',
      limit: 2,
    })
  })

  it("refuses a write that exceeds the store's quota, and accepts the same write once an admin removes the quota", async () => {
    const admin = { as: 'admin' }
    const store = await node.open('limited', admin)
    const lease = await node.lease('1h', admin)
    const write = () => store.set('k', new Uint8Array(1024), { lease })
    await expect(write()).rejects.toMatchObject({ code: 'quota-exceeded', limit: 1024 })
    await expect(node.updateStore('limited', { maxBytes: null }, { as: 'reader' })).rejects.toMatchObject({
      code: 'access-denied',
    })
    await expect(node.createStore({ name: 'limited', maxKeys: 1 }, admin)).rejects.toMatchObject({
      code: 'store-exists',
    })
    await node.updateStore('limited', { maxBytes: null }, admin)
    await write()
    expect(await store.getEntry('k')).toMatchObject({ leased: true })
    expect([await lease.revoke(), await store.exists('k')]).toEqual([true, false])
  })

  it('lets a token list, inspect and revoke only its own leases', async () => {
    const admin = { as: 'admin' }
    const store = await node.open('default', admin)
    const lease = await node.lease('1h', admin)
    await store.set('leased', '', { lease })
    expect(await node.leases(admin)).toMatchObject([{ lease: lease.id, owner: 'admin', keyCount: 1 }])
    expect(await node.inspectLease(lease.id, admin)).toMatchObject({
      keys: [{ store: 'default', key: 'leased' }],
    })
    expect(await node.leases({ as: 'reader' })).toEqual([])
    for (const call of ['inspectLease', 'revokeLease'] as const)
      await expect(node[call](lease.id, { as: 'reader' })).rejects.toMatchObject({ code: 'access-denied' })
    expect(await node.revokeLease(lease.id, admin)).toEqual({ revision: expect.any(Number), deleted: 1 })
    await expect(node.inspectLease(lease.id, admin)).rejects.toMatchObject({ code: 'no-such-lease' })
  })

  it('restores a prefix from a backup, and then reverts that restore', async () => {
    const store = await node.open('carts', { as: 'admin' })
    const { revision: to } = await store.set('eu/until', 'newer')
    const backup = await readFile(new URL('../compatibility/fixtures/0.1.0.backup', import.meta.url))
    expect(await store.restore(backup, { prefix: 'eu/' })).toMatchObject({ created: 1, overwritten: 1 })
    expect(await store.get('eu/grüße')).toEqual(Uint8Array.of(0, 255, 10))
    expect(await store.revert({ prefix: 'eu/', to })).toMatchObject({ deleted: 1, overwritten: 1 })
    expect(await store.getText('eu/until')).toBe('newer')
    const { revision } = await store.setMany([
      ['eu/a', ''],
      ['us/a', ''],
    ])
    expect((await store.revert({ prefix: 'us/', to: revision - 1 })).skipped).toEqual({ outside: 1 })
    expect((await store.revert({ prefix: ['eu/', 'us/'], to: revision - 1 })).deleted).toBe(2)
  })

  it('grants a lock to 20 waiters in arrival order, even if the store allows only tiny values', async () => {
    const store = await node.open('small', { as: 'admin' })
    const count = async () => {
      let keys = 0
      for await (const _ of store.getKeys({ prefix: 'job/' })) keys += 1
      return keys
    }
    const held = await store.lock('job')
    const order: number[] = []
    const acquisitions = Array.from({ length: 20 }, async (_, index) => {
      await using _lock = await store.lock('job')
      order.push(index)
    })
    await eventually(async () => expect(await count()).toBeGreaterThan(20))
    await held.release()
    await Promise.all(acquisitions)
    expect([order, await count()]).toEqual([[...acquisitions.keys()], 0])
  })

  it('checks each call against the grants of the token with which the application opened the store', async () => {
    await expect(node.open('small', { as: 'reader' })).rejects.toMatchObject({ code: 'access-denied' })
    await expect(node.open('nowhere', { as: 'reader' })).rejects.toMatchObject({ code: 'access-denied' })
    await expect(node.open('nowhere', { as: 'admin' })).rejects.toMatchObject({ code: 'no-such-store' })
    await expect(node.open('default', { as: 'nobody' })).rejects.toMatchObject({ code: 'unauthenticated' })
    const store = await node.open('default', { as: 'reader' })
    expect(await store.get('a/1')).toBeUndefined()
    const uses = await Promise.allSettled([
      store.get('b'),
      store.get('b', { consistency: 'stale' }),
      store.set('a/1', ''),
      store.delete('a/1'),
      store.increment('a/1'),
      store.touch('a/1', { ttl: '1s' }),
      store.deleteRange({ prefix: 'a/' }),
      store.getMany(['a/1', 'b']),
      all(store.getKeys()),
      all(store.watch({ prefix: 'b' })),
    ])
    for (const use of uses) {
      expect(use).toMatchObject({ status: 'rejected', reason: { code: 'access-denied', status: 403 } })
    }
    expect(await all(store.getKeys({ prefix: 'a/' }))).toEqual([])
  })

  it('rejects oversized keys and values with the same error codes as REST', async () => {
    const small = await node.open('small', { as: 'admin' })
    await expect(small.set('k', '123456789')).rejects.toMatchObject({ code: 'value-too-large', limit: 8 })
    await expect(small.set('k'.repeat(4097), '')).rejects.toMatchObject({ code: 'invalid-key', limit: 4096 })
    await expect(all(small.getKeys({ prefix: 'k'.repeat(4097) }))).rejects.toMatchObject({
      code: 'invalid-request',
    })
    const large = node.transaction({ as: 'admin' })
    const { set } = { set: { op: 'set', store: 'small', key: 'k', contentType: 'a/b' } as const }
    await expect(large.onSuccess({ ...set, value: new Uint8Array(9) }).commit()).rejects.toMatchObject({
      code: 'value-too-large',
      index: 0,
    })
  })

  it('copies values on writes and reads, so that changing a buffer does not change the store', async () => {
    const store = await node.open('default', { as: 'admin' })
    const value = Uint8Array.of(1, 2, 3)
    const written = store.set('k', value)
    value.fill(0)
    await written
    const read = await store.get('k')
    read?.fill(9)
    expect(await store.get('k')).toEqual(Uint8Array.of(1, 2, 3))
  })

  it('fails calls after the handle is closed or the node stops', async () => {
    const store = await node.open('default', { as: 'admin' })
    await store.close()
    await expect(store.get('k')).rejects.toMatchObject({ code: 'invalid-store' })
    const kept: Store = await node.open('default', { as: 'admin' })
    const watching = all(kept.watch()).catch((error: unknown) => error)
    await node.stop()
    await node.stop()
    expect(await watching).toMatchObject({ code: 'invalid-store' })
    await expect(kept.get('k')).rejects.toMatchObject({ code: 'invalid-store' })
    await expect(node.open('default', { as: 'admin' })).rejects.toMatchObject({ code: 'invalid-store' })
    await expect(node.ready()).rejects.toMatchObject({ code: 'invalid-store' })
  })
})

it('rejects an unknown node id, and names the configured nodes', async () => {
  const environment = { ADMIN_TOKEN: 'a'.repeat(40), READER_TOKEN: 'r'.repeat(40) }
  await expect(Node.start({ config, node: 'n9', environment })).rejects.toThrow(
    /has no node n9; its nodes are n1/,
  )
})

it('refuses to start as restored from a snapshot if it is the only voter, and can then be started normally', async () => {
  const environment = { ADMIN_TOKEN: 'a'.repeat(40), READER_TOKEN: 'r'.repeat(40) }
  await node.stop()
  await expect(Node.start({ config, node: 'n1', environment, restored: true })).rejects.toThrow(
    'the only voter',
  )
  node = await Node.start({ config, node: 'n1', environment })
  await node.ready()
})

async function all<T>(items: AsyncIterable<T>): Promise<T[]> {
  const found: T[] = []
  for await (const item of items) found.push(item)
  return found
}
