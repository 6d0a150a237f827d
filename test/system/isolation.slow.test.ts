// Tests rows of the table "Isolation" in docs/concepts.md. Another client writes at a chosen moment
// in the middle of each call.

import { readFile } from 'node:fs/promises'
import { join } from 'node:path'
import { afterAll, beforeEach, describe, expect, it, onTestFinished } from 'vitest'
import { z } from 'zod'
import { connect, type Fetch } from '../../src/sdk/index.ts'
import { eventually } from '../../src/testing/eventually.ts'
import { trivetHere } from '../support/cli-in-process.ts'
import { temporaryDirectory } from '../support/cli-process.ts'
import { hashOf } from '../support/fake-node.ts'
import { RespClient } from '../support/resp-client.ts'
import { startRestCluster } from '../support/rest-cluster.ts'
import { serveRedis } from '../support/serve-node.ts'

const token = 'admin-secret-of-the-tests-0123456789'
const valueBytes = 1024

function start(nodes: number) {
  const tokens = [{ name: 'admin', hash: hashOf(token), principal: { type: 'admin' } as const }]
  const bootstrapRecord = { stores: [{ name: 'default' }], tokens, valueBytes }
  return startRestCluster({ seed: 1, nodes, bootstrapRecord, api: { threads: 0 } })
}

const servers = await start(1)
const endpoint = servers.next()
const connectTo = (url: string, options: { readonly fetch?: Fetch } = {}) =>
  connect({ endpoints: [url], token, timeout: '60s', ...options })
const client = connectTo(endpoint)
const rivalClient = connectTo(endpoint)
const store = client.store('default')
const rival = rivalClient.store('default')

beforeEach(async () => void (await rival.deleteRange({ all: true })))
afterAll(async () => {
  await Promise.all([client.close(), rivalClient.close()])
  await servers[Symbol.asyncDispose]()
})

const both = (text: string) => rival.setMany(['a', 'z'].map((key) => [key, text] as const))

/** Runs `transact`, with `interfere` between its read of `a` and its commit. Returns the number of runs. */
async function runsDespite(interfere: () => Promise<unknown>): Promise<number> {
  let runs = 0
  await client.transact(async (tx) => {
    await tx.getText(store, 'a')
    if (++runs === 1) await interfere()
    tx.set(store, 'z', 'written')
  })
  return runs
}

describe('strictly serializable calls', () => {
  it('transact runs again if a key changes that it has only read', async () => {
    await both('1')
    expect(await runsDespite(() => rival.set('a', '2'))).toBe(2)
  })

  it('a typed update runs again if its key changes', async () => {
    await both('1')
    await store.typed(z.number()).update('a', async (count = 0) => {
      if (count === 1) await rival.set('a', '10')
      return count + 1
    })
    expect(await store.getText('a')).toBe('11')
  })

  it('a transaction or script at a lagging node sees a write that was acknowledged before it began', async () => {
    await using three = await start(3)
    const { cluster, apis } = three
    const leader = await cluster.leader()
    const [lagging = '', other = ''] = cluster.ids.filter((id) => id !== leader)
    const clientOf = (id: string) => connectTo(`${apis[cluster.ids.indexOf(id)]?.address.url}`)
    await using writer = clientOf(leader)
    await using reader = clientOf(lagging)
    const limits = { keyBytes: 4096, valueBytes }
    const redis = await serveRedis(cluster.node(lagging), { limits, threads: 0 })
    onTestFinished(() => redis.close())
    const [multi, script] = [new RespClient(redis.port), new RespClient(redis.port)]
    for (const connection of [multi, script]) await connection.send(['AUTH', token])
    await multi.send(['MULTI'])
    await multi.send(['GET', 'a'])

    cluster.partition([lagging], [leader, other])
    await writer.store('default').set('a', 'new')
    const reads = Promise.all([
      reader.transact((tx) => tx.getText('default', 'a')),
      multi.send(['EXEC']),
      script.send(['EVAL', 'return redis.call("GET", KEYS[1])', '1', 'a']),
    ])
    await eventually('the loss of the leader', () => cluster.node(lagging).status?.leader === undefined)
    cluster.network.heal()
    for (const result of await reads) expect(String(result)).toContain('new')
  })
})

describe('snapshots', () => {
  const node = servers.cluster.node('n1')
  let interruptions = 0

  /** Changes `a` and `z` after the first part, and waits until LevelDB has that write. */
  async function* interrupted<Part>(parts: AsyncIterable<Part>): AsyncGenerator<Part, void> {
    for await (const part of parts) {
      yield part
      if (interruptions++ > 0) continue
      await both('new-text')
      // A backup begins with a flush.
      await Array.fromAsync(backup())
    }
  }

  const backup = node.backup.bind(node)
  const openRead = node.state.openRead.bind(node.state)

  beforeEach(async () => {
    interruptions = 0
    await both('old-text')
    // These keys push `z` to a later page.
    await rival.setMany(Array.from({ length: 1000 }, (_, number) => [`m${number}`, ''] as const))
    await rival.setMany(Array.from({ length: 1000 }, (_, number) => [`n${number}`, ''] as const))
    node.backup = () => interrupted(backup())
    node.state.openRead = async (...given) => {
      const read = await openRead(...given)
      return { ...read, pages: (options) => interrupted(read.pages(options)) }
    }
    return () => {
      node.backup = backup
      node.state.openRead = openRead
    }
  })

  it('entries shows no write that commits during the listing', async () => {
    const texts = (await Array.fromAsync(store.entries())).map((entry) => entry.text())
    expect([texts[0], texts.at(-1), await store.getText('z')]).toEqual(['old-text', 'old-text', 'new-text'])
    expect(interruptions).toBeGreaterThan(1)
  })

  it.each([
    ['export', btoa('old-text')],
    ['backup', 'old-text'],
  ])('trivet %s saves no write that commits meanwhile', async (command, oldValue) => {
    const file = join(await temporaryDirectory(), command)
    const env = { TRIVET_TOKEN: token }
    expect(await trivetHere([command, file, '--endpoint', endpoint], { env })).toMatchObject({ status: 0 })
    expect((await readFile(file, 'latin1')).split(oldValue).length - 1).toBe(2)
    expect(await store.getText('z')).toBe('new-text')
  })
})

describe('weaker calls', () => {
  it('pages without `at` can show half of a transaction', async () => {
    await both('before')
    const first = await store.list({ limit: 1 })
    await both('after')
    const second = await store.list({ cursor: first.cursor })
    expect([...first.entries, ...second.entries].map((entry) => entry.text())).toEqual(['before', 'after'])
  })

  it('transact commits although the result of a store.count in its function has changed', async () => {
    await client.transact(async (tx) => {
      const { count } = await store.count({ prefix: 'seat/' })
      await rival.set('seat/rival', '')
      if (count === 0) tx.set(store, 'seat/mine', '')
    })
    expect(await Array.fromAsync(store.getKeys())).toEqual(['seat/mine', 'seat/rival'])
  })

  it.each([
    ['lengthens a TTL in a store with history is no conflict', '2h', '1h', 1],
    ['shortens a TTL in a store with history is a conflict', '1m', '1h', 2],
    ['lengthens a TTL in a store without history is no conflict', '2h', null, 1],
    ['shortens a TTL in a store without history is no conflict', '1m', null, 1],
  ] as const)('a touch that %s', async (_, ttl, history, runs) => {
    await rivalClient.updateStore('default', { history })
    await rival.set('a', '1', { ttl: '1h' })
    expect(await runsDespite(() => rival.touch('a', { ttl }))).toBe(runs)
  })
})
