// How mirrors and watches behave when time passes and clusters fail, in virtual time.

import { setTimeout as sleep } from 'node:timers/promises'
import { describe, expect, it } from 'vitest'
import { z } from 'zod'
import { connect, type Entry, type Mirror, op, SchemaError, type WatchEvent } from '../../../src/sdk/index.ts'
import { type Cluster, simulate } from '../../../src/testing/index.ts'

const single = { nodes: 1 }
const prefix = 'flags/'

function textsOf(mirror: Mirror<Entry>): Record<string, string> {
  return Object.fromEntries([...mirror].map(([key, entry]) => [key, entry.text()]))
}

function setEvent(key: number): Uint8Array {
  return Buffer.from(`event: set\ndata: {"key":"${key}","revision":1,"value":"","contentType":"a/b"}\n\n`)
}

/** Opens a mirror, and records its errors and its contents after each change. */
async function openRecordedMirror(
  cluster: Cluster,
  { token, maxBytes }: { token?: string | (() => string); maxBytes?: number } = {},
) {
  const errors: unknown[] = []
  const shown: Record<string, string>[] = []
  const store = cluster.client('reader', { token: token ?? cluster.token }).store('default')
  const mirror = await store.mirror({ prefix, maxBytes, onError: (error) => errors.push(error) })
  mirror.subscribe(() => shown.push(textsOf(mirror)))
  return { mirror, errors, shown }
}

describe("the age of a mirror, which says how stale the client's local copy of keys may be", () => {
  it("a mirror's age stays low in an idle cluster, but counts the time that the client's machine was suspended", () =>
    simulate(single, async (cluster) => {
      const { mirror } = await openRecordedMirror(cluster)
      for (let round = 0; round < 40; round += 1) {
        await sleep(500)
        expect(mirror.age).toBeLessThan(2100)
      }
      cluster.isolate('reader')
      await cluster.jump('1h')
      expect(mirror.age).toBeGreaterThanOrEqual(3_600_000)
    }))

  it("a mirror's age grows while its node is cut off from the leader", () =>
    simulate({}, async (cluster) => {
      const leader = await cluster.leader()
      const node = cluster.nodes.findIndex((id) => id !== leader)
      const endpoints = cluster.endpoints.slice(node, node + 1)
      const mirror = await connect({ endpoints, token: cluster.token }).store('default').mirror({ prefix })
      const writer = cluster.client('writer', { timeout: '30s' }).store('default')
      const others = cluster.nodes.filter((_, at) => at !== node)
      cluster.partition(cluster.nodes.slice(node, node + 1), [...others, 'writer'])
      const { revision } = await writer.set('flags/a', 'on')
      await sleep(9000)
      expect([mirror.size, mirror.age > 9000]).toEqual([0, true])
      cluster.heal()
      await mirror.waitFor(revision)
      await sleep(8000)
      expect([textsOf(mirror), mirror.age < 2100]).toEqual([{ a: 'on' }, true])
      await mirror.close()
    }))

  it("a mirror's age grows while its watch stream is stuck at an old revision, until the mirror reconnects", () =>
    simulate(single, async (cluster) => {
      let streams = 0
      // The first stream stays alive, but stops at its first revision.
      const stalling: typeof fetch = async (url, init) => {
        const response = await fetch(url, init)
        if (!String(url).includes('/watch') || ++streams > 1) return response
        const progress = new TextEncoder().encode('id: 0\nevent: progress\ndata: {}\n\n')
        const body = new ReadableStream({
          pull: async (stream) => stream.enqueue(await sleep(100, progress)),
        })
        return new Response(body, { headers: response.headers })
      }
      await using client = connect({ endpoints: cluster.endpoints, token: cluster.token, fetch: stalling })
      const mirror = await client.store('default').mirror({ prefix })
      await cluster.client().store('default').set('flags/a', 'on')
      await sleep(5000)
      expect([mirror.size, mirror.age > 5000]).toEqual([0, true])
      await sleep(5000)
      expect([textsOf(mirror), mirror.age < 5000]).toEqual([{ a: 'on' }, true])
    }))
})

describe("a mirror, which is a client's local copy of keys", () => {
  it('a mirror shows all changes of a transaction together, even if the transaction also writes outside its prefix', () =>
    simulate({ ...single, stores: ['more'] }, async (cluster) => {
      const client = cluster.client()
      const { shown } = await openRecordedMirror(cluster)
      const flags = (value: string) => [
        op.set('default', 'flags/a', value),
        op.set('default', 'flags/b', value),
      ]
      await client
        .transaction()
        .onSuccess(...flags('1'), op.set('default', 'other', ''))
        .commit()
      await sleep(50)
      expect(shown).toEqual([{ a: '1', b: '1' }])
      await client
        .transaction()
        .onSuccess(...flags('2'), op.set('more', 'other', ''))
        .commit()
      await sleep(50)
      expect(shown.slice(1)).toEqual([{ a: '2', b: '2' }])
    }))

  it('mirror.waitFor(revision) resolves promptly even if that revision changed no mirrored key', () =>
    simulate(single, async (cluster) => {
      const { mirror } = await openRecordedMirror(cluster)
      const { revision } = await cluster.client().store('default').set('other', '')
      await mirror.waitFor(revision, { signal: AbortSignal.timeout(300) })
      const later = mirror.waitFor(revision + 1, { signal: AbortSignal.timeout(3000) })
      await expect(later).rejects.toMatchObject({ name: 'TimeoutError' })
      const closed = expect(mirror.waitFor(revision + 1)).rejects.toMatchObject({ code: 'invalid-store' })
      await mirror.close()
      await closed
    }))

  it('a mirror drops a key only when the cluster has expired it, and never during an outage', () =>
    simulate(single, async (cluster) => {
      const store = cluster.client().store('default')
      await store.setMany(['a', 'b'].map((key) => ({ key: prefix + key, value: 'on', ttl: '2s' })))
      const { mirror, errors } = await openRecordedMirror(cluster)
      const types: string[] = []
      mirror.subscribe((changes) => types.push(...changes.map(({ type, key }) => `${type} ${key}`)))
      await store.touch('flags/b', { ttl: '10s' })
      await sleep(4000)
      expect(types).toEqual(['expire a'])
      await cluster.kill('n1')
      await sleep(30_000)
      expect([textsOf(mirror), mirror.age > 30_000]).toEqual([{ b: 'on' }, true])
      await cluster.restart('n1')
      await sleep(10_000)
      expect([types, errors]).toEqual([['expire a', 'expire b'], []])
    }))

  it('a mirror reports a revoked token once, and resumes when it gets a valid token', () =>
    simulate(
      { ...single, tokens: [{ name: 'web', stores: [{ store: 'default', access: 'read', prefix }] }] },
      async (cluster) => {
        const admin = cluster.client()
        let secret = cluster.tokens['web'] ?? ''
        const { mirror, errors, shown } = await openRecordedMirror(cluster, { token: () => secret })
        ;({ secret } = await admin.rotateToken('web', { overlap: '1s' }))
        await sleep(4000)
        await mirror.waitFor((await admin.store('default').set('flags/a', '1')).revision)
        expect([errors, mirror.age < 7000]).toEqual([[], true])
        await admin.revokeToken('web')
        await admin.store('default').set('flags/a', '2')
        await sleep(20_000)
        expect([errors, mirror.age > 20_000]).toMatchObject([[{ code: 'unauthenticated' }], true])
        ;({ secret } = await admin.mintToken({ name: 'next', stores: ['default'] }))
        await sleep(5000)
        expect(shown).toEqual([{ a: '1' }, { a: '2' }])
      },
    ))

  it('a mirror stops updating while the mirrored data exceeds maxBytes, and resumes when the data fits again', () =>
    simulate(single, async (cluster) => {
      const store = cluster.client().store('default')
      const maxBytes = 2 * (200 + 'flags/a'.length + 10)
      await store.setMany(['a', 'b'].map((key) => [prefix + key, '0123456789']))
      await expect(openRecordedMirror(cluster, { maxBytes: maxBytes - 1 })).rejects.toMatchObject({
        code: 'result-too-large',
      })
      const { mirror, errors, shown } = await openRecordedMirror(cluster, { maxBytes })
      // Only the state after a transaction counts.
      const move = [op.set(store, 'flags/c', '0123456789'), op.delete(store, 'flags/a')]
      await cluster
        .client()
        .transaction()
        .onSuccess(...move)
        .commit()
      await store.set('flags/b', '0123456789!')
      await sleep(20_000)
      expect(errors).toMatchObject([{ field: 'maxBytes', limit: maxBytes, actual: maxBytes + 1 }])
      expect([shown, mirror.age > 20_000]).toEqual([[{ b: '0123456789', c: '0123456789' }], true])
      await mirror.waitFor((await store.delete('flags/c')).revision)
      expect(shown.slice(1)).toEqual([{ b: '0123456789!' }])
    }))

  it("a mirror keeps a key's last valid value when a new value fails the schema, and reports the error", () =>
    simulate({ ...single, stores: ['app'] }, async (cluster) => {
      const client = cluster.client()
      const store = client.store('app')
      await store.setMany([
        ['a', '1'],
        ['b', '2'],
        ['never', '{'],
      ])
      const errors: unknown[] = []
      const schema = z.number().refine((value) => sleep(100, value > 0))
      const mirror = await store.mirror({ schema, onError: (error) => errors.push(error) })
      await mirror.waitFor(
        (
          await store.setMany([
            ['a', '-1'],
            ['b', '3'],
          ])
        ).revision,
      )
      expect(Object.fromEntries(mirror)).toEqual({ a: 1, b: 3 })
      expect(errors.splice(0)).toMatchObject([{ key: 'never' }, { key: 'a' }])
      await client.dropStore('app')
      await sleep(1000)
      cluster.isolate('client')
      const other = cluster.client('other')
      await other.createStore({ name: 'app' })
      const { revision } = await other.store('app').set('a', '"text"')
      cluster.heal()
      await mirror.waitFor(revision)
      expect(Object.fromEntries(mirror)).toEqual({ a: 1 })
      expect(errors).toMatchObject([{ code: 'no-such-store' }, expect.any(SchemaError)])
    }))

  it('reloads a store that was dropped and created again while the mirror was cut off', () =>
    simulate({ ...single, stores: ['app'] }, async (cluster) => {
      const client = cluster.client()
      await client.store('app').set('old', '')
      const mirror = await cluster.client('reader').store('app').mirror()
      cluster.isolate('reader')
      await sleep(15_000)
      await client.dropStore('app')
      await client.createStore({ name: 'app' })
      const { revision } = await client.store('app').set('new', '')
      cluster.heal()
      await mirror.waitFor(revision)
      expect(textsOf(mirror)).toEqual({ new: '' })
    }))

  it('a mirror keeps its keys when the cluster is replaced by an empty one, and updates them once a backup is restored', () =>
    simulate(single, async (cluster) => {
      const store = cluster.client().store('default')
      const headers = { authorization: `Bearer ${cluster.token}`, 'content-type': 'application/octet-stream' }
      await store.setMany([
        ['flags/same', '1'],
        ['flags/changed', '1'],
      ])
      const body = await (await fetch(`${cluster.endpoints[0]}/v1/backup`, { headers })).arrayBuffer()
      await store.setMany([
        ['flags/changed', '2'],
        ['flags/lost', '2'],
      ])
      // The first watch gets a forged revision of 1000, so the real cluster then looks like one that has lost
      // its data.
      let isLost = false
      const earlier: typeof fetch = async (url, init) => {
        if (isLost || !String(url).includes('/watch')) return fetch(url, init)
        const sets = await Array.fromAsync(store.entries(), ({ value, ...metadata }) => ({
          ...metadata,
          value: Buffer.from(value).toString('base64'),
        }))
        const events = sets.map((set) => `event: set\ndata: ${JSON.stringify(set)}\n\n`)
        isLost = true
        await store.deleteRange({ all: true })
        return new Response(`${events.join('')}id: 1000\nevent: progress\ndata: {}\n\n`)
      }
      await using client = connect({ endpoints: cluster.endpoints, token: cluster.token, fetch: earlier })
      const errors: unknown[] = []
      const mirror = await client.store('default').mirror({ prefix, onError: (error) => errors.push(error) })
      const calls: string[][] = []
      mirror.subscribe((changes) => calls.push(changes.map(({ type, key }) => `${type} ${key}`)))
      await sleep(20_000)
      expect([mirror.revision, mirror.size, mirror.age > 20_000]).toEqual([1000, 3, true])
      expect(errors).toMatchObject([{ message: expect.stringContaining('restore it') }])
      await fetch(`${cluster.endpoints[0]}/v1/restore`, { method: 'POST', headers, body })
      await sleep(4000)
      expect(calls).toEqual([['set changed', 'delete lost']])
      expect([textsOf(mirror), mirror.revision > 1000, mirror.age < 2100]).toEqual([
        { same: '1', changed: '1' },
        true,
        true,
      ])
    }))

  it('survives a listener that throws, and stops when its client is closed', () =>
    simulate(single, async (cluster) => {
      const store = cluster.client().store('default')
      const client = cluster.client('reader')
      const errors: unknown[] = []
      const mirror = await client.store('default').mirror({ onError: (error) => errors.push(error) })
      const unsubscribe = mirror.subscribe(() => {
        throw new Error('boom')
      })
      await mirror.waitFor((await store.set('a', '1')).revision)
      unsubscribe()
      await mirror.waitFor((await store.set('a', '2')).revision)
      await client.close()
      await store.set('a', '3')
      await sleep(10_000)
      expect([textsOf(mirror), errors, mirror.age > 10_000]).toEqual([{ a: '2' }, [new Error('boom')], true])
    }))

  it('passes the rejection of an async listener to onError', () =>
    simulate(single, async (cluster) => {
      const { mirror, errors } = await openRecordedMirror(cluster)
      mirror.subscribe(() => Promise.reject('the reload failed'))
      await cluster.client().store('default').set('flags/a', '1')
      await sleep(1000)
      expect(errors).toEqual(['the reload failed'])
    }))

  it('with rejectInvalid, a value that fails the schema fails the initial load, but does not stop a running mirror', () =>
    simulate(single, async (cluster) => {
      const store = cluster.client().store('default')
      const start = () => store.mirror({ schema: z.number(), rejectInvalid: true, onError() {} })
      await store.set('percent', '100')
      const running = await start()
      await running.waitFor((await store.set('percent', 'all')).revision)
      expect(running.get('percent')).toBe(100)
      await expect(start()).rejects.toThrow(SchemaError)
    }))

  it.for([
    { proxy: 'buffers', events: 0, ends: false },
    { proxy: 'cuts', events: 2, ends: true },
  ])(
    "a mirror's initial load times out if a proxy withholds part of the stream: the proxy $proxy the stream",
    async ({ events, ends }) => {
      await simulate(single, async (cluster) => {
        const body = () =>
          new ReadableStream({
            start(stream) {
              for (let at = 0; at < events; at++) stream.enqueue(setEvent(at))
              if (ends) stream.close()
            },
          })
        await using client = connect({
          endpoints: cluster.endpoints,
          fetch: async () => new Response(body()),
        })
        const stalled = {
          code: 'deadline-exceeded',
          limit: 30_000,
          message: expect.stringContaining('proxy'),
        }
        await expect(client.store('default').mirror()).rejects.toMatchObject(stalled)
        const errors: unknown[] = []
        const patient = client.store('default').mirror({ wait: '1m', onError: (error) => errors.push(error) })
        await expect(patient).rejects.toMatchObject({ limit: 60_000 })
        expect(errors).toMatchObject([stalled])
      })
    },
  )

  it('the initial load does not time out as long as keys keep arriving', () =>
    simulate(single, async (cluster) => {
      async function* slowly() {
        for (let at = 0; at < 8; at++) yield await sleep(10_000, setEvent(at))
        yield Buffer.from('id: 1\nevent: progress\ndata: {}\n\n')
      }
      const fetch = async () => new Response(ReadableStream.from(slowly()))
      await using client = connect({ endpoints: cluster.endpoints, fetch })
      expect((await client.store('default').mirror()).size).toBe(8)
    }))

  it('with the option `wait`, the initial load keeps retrying through an outage, and reports the outage to onError', () =>
    simulate(single, async (cluster) => {
      const store = cluster.client().store('default')
      await store.set('a', '1')
      await cluster.kill('n1')
      const errors: unknown[] = []
      const opening = store.mirror({ wait: Number.POSITIVE_INFINITY, onError: (error) => errors.push(error) })
      await expect(store.mirror({ wait: '40s', onError() {} })).rejects.toMatchObject({ field: 'wait' })
      cluster.heal()
      expect([textsOf(await opening), errors.length]).toEqual([{ a: '1' }, 1])
    }))

  it('opening a mirror fails for a missing store, invalid options, an aborted signal or a frozen node', () =>
    simulate(single, async (cluster) => {
      const client = cluster.client()
      await expect(client.store('missing').mirror()).rejects.toMatchObject({ code: 'no-such-store' })
      const store = client.store('default')
      await expect(store.mirror({ maxBytes: Number.NaN })).rejects.toMatchObject({ field: 'maxBytes' })
      await expect(store.mirror({ schema: Object(z.boolean) })).rejects.toMatchObject({ field: 'schema' })
      cluster.pause('n1')
      await expect(store.mirror({ signal: AbortSignal.timeout(100) })).rejects.toMatchObject({
        name: 'TimeoutError',
      })
      await expect(store.mirror()).rejects.toMatchObject({ code: 'deadline-exceeded' })
    }))
})

describe('a watch', () => {
  it.for([
    { reason: 'another watch has lost its grant', prefix: 'site/news/', drafts: ['access-denied'] },
    { reason: 'a proxy refuses its longer URL', prefix: 'site/', drafts: ['site/drafts/1'] },
  ])(
    'watches fall back to separate streams when the request for their shared stream is refused: $reason',
    async ({ prefix, drafts }) => {
      await simulate(single, async (cluster) => {
        const admin = cluster.client()
        const mint = async (name: string, prefix: string) =>
          (await admin.mintToken({ name, stores: [{ store: 'default', prefix }] })).secret
        let secret = await mint('editor', 'site/')
        let isStrict = false
        let shared = 0
        const proxy: typeof fetch = async (url, init) => {
          if (!/news.*drafts|drafts.*news/.test(String(url))) return fetch(url, init)
          shared += 1
          return isStrict ? new Response('', { status: 414 }) : fetch(url, init)
        }
        await using client = connect({ endpoints: cluster.endpoints, token: () => secret, fetch: proxy })
        const seen = { news: [] as string[], drafts: [] as string[] }
        for (const [name, keys] of Object.entries(seen)) {
          const read = async () => {
            for await (const event of client.store('default').watch({ prefix: `site/${name}/` }))
              if (event.type === 'set') keys.push(event.key)
          }
          read().catch((error: unknown) => keys.push(Object(error).code))
        }
        await sleep(1000)
        secret = await mint('next', prefix)
        isStrict = prefix === 'site/'
        await admin.revokeToken('editor')
        await admin.store('default').setMany(['news', 'drafts'].map((name) => [`site/${name}/1`, '']))
        await sleep(10_000)
        expect([seen, shared]).toEqual([{ news: ['site/news/1'], drafts }, 2])
      })
    },
  )

  it("a watch continues after its token expires only if the client's token function returns a new secret", () =>
    simulate(single, async (cluster) => {
      const admin = cluster.client()
      const mint = async (name: string) =>
        (await admin.mintToken({ name, stores: ['default'], ttl: '10s' })).secret
      let secret = await mint('first')
      const events: WatchEvent[] = []
      const watching = (async () => {
        for await (const event of cluster
          .client('tab', { token: () => secret })
          .store('default')
          .watch())
          events.push(event)
      })().catch((error: unknown) => error)
      await sleep(8000)
      secret = await mint('second')
      await sleep(6000)
      await admin.store('default').set('key', '')
      expect(await watching).toMatchObject({ code: 'unauthenticated' })
      expect(events.filter(({ type }) => type !== 'progress')).toMatchObject([{ key: 'key' }])
    }))
})
