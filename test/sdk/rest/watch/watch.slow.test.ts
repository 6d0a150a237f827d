// Watching a store: in order, each change once, across broken streams, other nodes and lost history.

import { beforeEach, describe, expect, it } from 'vitest'
import {
  type Client,
  connect,
  type Store,
  type WatchEvent,
  type WatchOptions,
} from '../../../../src/sdk/index.ts'
import { eventually } from '../../../../src/testing/eventually.ts'
import { type FakeApi, fakeCluster, inHours } from '../../../support/fake-cluster.ts'
import type { FaultProxy, SeenRequest } from '../../../support/fault-proxy.ts'

let api: FakeApi
let servers: FaultProxy[]
let client: Client
let store: Store

beforeEach(async () => {
  const cluster = await fakeCluster(2)
  ;({ api, client, store } = cluster)
  servers = [cluster.first, ...cluster.others]
})

const streams = () => servers.flatMap(({ watches }) => [...watches])
const isWatch = ({ path }: SeenRequest): boolean => path.includes('/watch')

const fastPolling = { pauseMs: 2 }

/** Reads a watch in the background. `received` has a short text for each event except `progress`. */
class WatchReader {
  readonly received: string[] = []
  readonly events: WatchEvent[] = []
  readonly aborter = new AbortController()
  readonly end: Promise<unknown>

  constructor(options: WatchOptions = {}, from: Store = store) {
    this.end = this.#read(from.watch({ ...options, signal: this.aborter.signal })).catch(
      (error: unknown) => error,
    )
  }

  async #read(events: AsyncIterable<WatchEvent>): Promise<void> {
    for await (const event of events) {
      this.events.push(event)
      if (event.type === 'progress') continue
      if (event.type === 'reset') this.received.push('reset')
      else
        this.received.push(
          event.type === 'set' ? `${event.key}=${new TextDecoder().decode(event.value)}` : `-${event.key}`,
        )
    }
  }

  /** Waits for the watch's first `progress` event. */
  async caughtUp(): Promise<this> {
    await eventually(
      () => expect(this.events.some(({ type }) => type === 'progress')).toBe(true),
      fastPolling,
    )
    return this
  }

  async expectReceived(...received: readonly string[]): Promise<void> {
    await eventually(() => expect(this.received).toEqual(received), fastPolling)
  }
}

function cutAll(event?: string): void {
  for (const stream of streams()) stream.end(event)
}

describe('a watch', () => {
  it('delivers new changes of the watched keys', async () => {
    await store.set('a/0', 'before')
    const all = new WatchReader()
    const some = new WatchReader({ prefix: ['a/', 'b/'] })
    const one = new WatchReader({ key: 'c' })
    for (const reading of [all, some, one]) await reading.caughtUp()
    await store.set('a/1', 'x', { contentType: 'image/png', ttl: '7h' })
    await store.set('c', 'y')
    await store.delete('a/1')
    await all.expectReceived('a/1=x', 'c=y', '-a/1')
    await some.expectReceived('a/1=x', '-a/1')
    await one.expectReceived('c=y')
    expect(some.events.find(({ type }) => type === 'set')).toEqual({
      type: 'set',
      id: '2',
      key: 'a/1',
      value: new TextEncoder().encode('x'),
      revision: 2,
      contentType: 'image/png',
      expires: inHours(7),
      time: expect.any(Date),
      by: 'admin',
    })
    // Reopens the streams, because an idle stream reports its progress only after seconds, and a new stream
    // does so at once.
    cutAll('lagged')
    const farthest = (): unknown => all.events.filter(({ type }) => type === 'progress').at(-1)
    await eventually(
      async () => expect(await farthest()).toEqual({ type: 'progress', id: '4', revision: 4 }),
      fastPolling,
    )
  })

  it('a watch with the option `from` begins after the given revision or event id', async () => {
    await store.setMany(['a', 'b', 'c'].map((key) => [key, '1']))
    await store.set('d', '2')
    const whole = new WatchReader({ from: 0 })
    const part = new WatchReader({ from: '1.2' })
    const later = new WatchReader({ from: 1 })
    await whole.expectReceived('a=1', 'b=1', 'c=1', 'd=2')
    await part.expectReceived('c=1', 'd=2')
    await later.expectReceived('d=2')
  })

  it('starts with a snapshot on request, and continues without a gap', async () => {
    await store.set('a', '1')
    const mirror = await new WatchReader({ snapshot: true }).caughtUp()
    await store.set('a', '2')
    await mirror.expectReceived('a=1', 'a=2')
    expect(mirror.events[0]).not.toHaveProperty('id')
  })

  it('resumes on another node after its stream breaks for any reason', async () => {
    const watch = await new WatchReader().caughtUp()
    let n = 0
    for (const end of [undefined, 'closing', 'lagged']) {
      await store.set('k', String(++n))
      await eventually(() => expect(watch.received.length).toBe(n * 2 - 1), fastPolling)
      const [stream] = streams()
      cutAll(end)
      await store.set('k', `${n} meanwhile`)
      await eventually(() => expect(watch.received.length).toBe(n * 2), fastPolling)
      expect(streams()).not.toContain(stream)
    }
    expect(watch.received).toEqual([1, 2, 3].flatMap((i) => [`k=${i}`, `k=${i} meanwhile`]))
  })

  it('misses nothing when its stream breaks before the first event', async () => {
    const written = Promise.withResolvers<void>()
    servers[0]?.faults.push(
      { type: 'endWatch', after: 0 },
      { type: 'refuse', status: 503, code: 'no-leader' },
    )
    for (const server of servers) server.faults.push({ type: 'stalled', until: written.promise })
    const watch = new WatchReader()
    await eventually(() => expect(servers.flatMap(({ seen }) => seen).length).toBeGreaterThan(1), fastPolling)
    await api.store.set('k', 'meanwhile')
    written.resolve()
    await watch.expectReceived('k=meanwhile')
  })

  it('survives an outage of all nodes', async () => {
    const watch = await new WatchReader().caughtUp()
    await Promise.all(servers.map((server) => server.stop()))
    await Promise.all(servers.map((server) => server.listen()))
    await store.set('k', 'v')
    await watch.expectReceived('k=v')
  })

  it('a watch fails at its start with access-denied without a grant, and with deadline-exceeded if no node responds', async () => {
    const narrow = connect({ endpoints: [api.url], token: 'narrow' })
    expect(await new WatchReader({}, narrow.store('forbidden')).end).toMatchObject({ code: 'access-denied' })
    await Promise.all(servers.map((server) => server.stop()))
    const brief = connect({ endpoints: servers.map(({ url }) => url), token: 'secret', timeout: '100ms' })
    expect(await new WatchReader({}, brief.store('default')).end).toMatchObject({ code: 'deadline-exceeded' })
  })

  it('watch throws at once for invalid options, and for a closed handle', async () => {
    for (const options of [
      { from: -1 },
      { from: 'x' },
      { from: 3, snapshot: true },
      { key: new Array(65).fill('k') },
    ]) {
      expect(() => store.watch(options)).toThrow(expect.objectContaining({ code: 'invalid-request' }))
    }
    await store.close()
    expect(() => store.watch()).toThrow(expect.objectContaining({ code: 'invalid-store' }))
  })

  it('a watch sees a write that its client makes right after watch(), even if the write reaches the node first', async () => {
    await store.set('k', 'before')
    const writes: readonly (() => Promise<unknown>)[] = [
      () => store.set('k', ''),
      () => store.increment('n'),
      () => store.setMany([['k', '']]),
      () => store.delete('k'),
      () => store.deleteRange({ prefix: 'n' }),
    ]
    for (const write of writes) {
      // The watch is called before the write, but its request reaches the node after it.
      const until = Promise.withResolvers<void>()
      for (const server of servers) server.faults.push({ type: 'stalled', until: until.promise, on: isWatch })
      const events = store.watch()
      await write()
      until.resolve()
      for await (const event of events) {
        if (event.type === 'progress') continue
        expect(event).toMatchObject({ revision: api.revision })
        break
      }
      for (const server of servers) server.faults.length = 0
    }
    await eventually(() => expect(streams().length).toBe(0), fastPolling)
  })

  it('closes its stream if the caller closes the iterator or aborts the watch before reading any event', async () => {
    const open = (size: number): Promise<void> =>
      eventually(() => expect(streams().length).toBe(size), fastPolling)
    const left = store.watch()[Symbol.asyncIterator]()
    await open(1)
    await left.return?.()
    await open(0)
    const aborter = new AbortController()
    const aborted = store.watch({ signal: aborter.signal })
    await open(1)
    aborter.abort('enough')
    await open(0)
    await expect(aborted[Symbol.asyncIterator]().next()).rejects.toBe('enough')
  })

  it('yields a reset event and a new snapshot if the changes that it missed have been compacted', async () => {
    await store.set('a', '1')
    await store.set('b', '1')
    const watch = await new WatchReader({ snapshot: true }).caughtUp()
    await Promise.all(servers.map((server) => server.stop()))
    // The server forgets these changes before it can send them.
    await api.store.delete('a')
    await api.store.set('b', '2')
    const on = ({ path }: SeenRequest): boolean => path.includes('from=')
    for (const server of servers) server.faults.push({ type: 'endWatch', after: 0, last: 'compacted', on })
    await Promise.all(servers.map((server) => server.listen()))
    await watch.expectReceived('a=1', 'b=1', 'reset', 'b=2')
    await store.set('c', '3')
    await watch.expectReceived('a=1', 'b=1', 'reset', 'b=2', 'c=3')
  })

  it('yields a reset event and starts its initial snapshot again if the stream breaks during the snapshot', async () => {
    const fillsFrame = '1'.repeat(32 * 1024)
    await store.setMany(Object.entries({ a: '1', b: fillsFrame, c: '1' }))
    servers[0]?.faults.push({ type: 'endWatch', after: 1 })
    const watch = await new WatchReader({ snapshot: true }).caughtUp()
    await watch.expectReceived('a=1', `b=${fillsFrame}`, 'reset', 'a=1', `b=${fillsFrame}`, 'c=1')
  })

  it('a watch ends when its token is revoked or its store is dropped', async () => {
    for (const [event, code] of [
      ['revoked', 'unauthenticated'],
      ['store-dropped', 'no-such-store'],
    ] as const) {
      const watch = await new WatchReader().caughtUp()
      cutAll(event)
      expect(await watch.end).toMatchObject({ code })
    }
  })

  it('closes its stream when the caller exits the loop, the signal aborts, or the store handle or client is closed', async () => {
    const idle = (): Promise<void> => eventually(() => expect(streams().length).toBe(0), fastPolling)
    for await (const event of store.watch()) {
      expect(event.type).toBe('progress')
      break
    }
    await idle()
    const aborted = await new WatchReader().caughtUp()
    aborted.aborter.abort('enough')
    expect(await aborted.end).toBe('enough')
    await idle()
    const handle = await client.open('default')
    const closed = await new WatchReader({}, handle).caughtUp()
    await handle.close()
    expect(await closed.end).toMatchObject({ code: 'invalid-store' })
    await idle()
    const last = await new WatchReader().caughtUp()
    await client.close()
    expect(await last.end).toMatchObject({ code: 'invalid-store' })
    await idle()
  })
})

describe('several watches', () => {
  it('watches share one stream once they have caught up, and each gets only its own events', async () => {
    const readings = ['a', 'b', 'c', 'd'].map((key) => new WatchReader({ prefix: key }))
    await eventually(
      () =>
        expect(streams().map(({ query }) => query.getAll('prefix').sort())).toEqual([['a', 'b', 'c', 'd']]),
      fastPolling,
    )
    for (const key of ['a', 'b', 'c', 'd', 'e']) await store.set(`${key}1`, key)
    for (const [index, reading] of readings.entries()) {
      const key = 'abcd'[index] ?? ''
      await reading.expectReceived(`${key}1=${key}`)
    }
    cutAll()
    await store.set('b2', 'b')
    await readings[1]?.expectReceived('b1=b', 'b2=b')
  })

  it('a watch from an old revision gets every event, without causing duplicates for other watches', async () => {
    const early = await new WatchReader().caughtUp()
    for (let n = 1; n <= 20; n += 1) await store.set('k', String(n))
    const late = new WatchReader({ from: 10 })
    await eventually(() => expect(late.received.length).toBe(10), fastPolling)
    await eventually(() => expect(streams().length).toBe(1), fastPolling)
    for (let n = 21; n <= 30; n += 1) await store.set('k', String(n))
    const numbers = (from: number, to: number): string[] =>
      Array.from({ length: to - from + 1 }, (_, index) => `k=${from + index}`)
    await early.expectReceived(...numbers(1, 30))
    await late.expectReceived(...numbers(11, 30))
  })

  it('watches see each change once and in order, while streams are cut and readers come and go', async () => {
    const all = new WatchReader({ from: 0 })
    const readings: WatchReader[] = []
    for (let n = 0; n < 60; n += 1) {
      await store.setMany(['x', 'y'].map((key) => [`${key}${n}`, '']))
      if (n % 7 === 0) readings.push(new WatchReader({ prefix: n % 2 === 0 ? 'x' : 'y', from: 0 }))
      if (n % 11 === 0) cutAll(n % 2 === 0 ? undefined : 'lagged')
      if (n % 13 === 0) readings.shift()?.aborter.abort('enough')
    }
    const written = (...keys: readonly string[]): string[] =>
      Array.from({ length: 60 }, (_, n) => keys.map((key) => `${key}${n}=`)).flat()
    await all.expectReceived(...written('x', 'y'))
    for (const reading of readings) {
      await reading.caughtUp()
      const key = reading.received[0]?.[0] ?? ''
      await reading.expectReceived(...written(key))
    }
  })

  it('an unread watch does not delay the other watches, and misses no event', async () => {
    const quick = await new WatchReader().caughtUp()
    const slow = store.watch({ from: 0 })[Symbol.asyncIterator]()
    await slow.next()
    await eventually(() => expect(streams().length).toBe(1), fastPolling)
    const value = 'v'.repeat(1_000_000)
    for (let n = 0; n < 12; n += 1) await store.set(`k${n}`, value)
    await eventually(() => expect(quick.received.length).toBe(12), fastPolling)
    await store.set('last', '')
    const keys: string[] = []
    while (keys.at(-1) !== 'last') {
      const { value } = await slow.next()
      if (value?.type === 'set') keys.push(value.key)
    }
    expect(keys).toEqual([...Array.from({ length: 12 }, (_, n) => `k${n}`), 'last'])
    await slow.return?.()
  })
})
