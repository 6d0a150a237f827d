// Tests what the watches of one node receive: every change once, in order, and finally the reason why the
// watch has ended.

import { setImmediate as turn } from 'node:timers/promises'
import { describe, expect, it } from 'vitest'
import { realClock } from '../../../src/runtime/clock.ts'
import type { Command } from '../../../src/store/model/commands.ts'
import { eventually } from '../../../src/testing/eventually.ts'
import { threadCpuMs } from '../../support/cpu-time.ts'
import { bootstrapRecord, bytes, del, set, TestStates, tokens } from '../../support/state-fixtures.ts'
import { eventLines, type Reader, WatchFixture } from './watch-fixture.ts'

describe('a watch stream', () => {
  it('a new watch gets a progress event at once, so that it can resume before its first change', async () => {
    await using testStates = new TestStates()
    const fixture = await WatchFixture.make(testStates)
    await fixture.machine.run(set('a', '1'))
    const reader = fixture.watch()
    await reader.read()
    expect(reader.events).toEqual([{ type: 'progress', id: { revision: 1 }, revision: 1 }])
  })

  it('a watch delivers the changes made between its opening and its first read', async () => {
    await using testStates = new TestStates()
    const fixture = await WatchFixture.make(testStates)
    const reader = fixture.watch()
    await fixture.machine.run(set('a', '1'))
    await fixture.machine.run(set('a', '2'), del('a'))
    await reader.upTo(3)
    expect(eventLines(reader)).toEqual(['set a 1', 'set a 2', 'delete a', 'progress'])
  })

  it('a watch reads its snapshot only after the expired keys have been removed', async () => {
    await using testStates = new TestStates()
    const removeExpiredKeys = async (): Promise<void> => void (await fixture.machine.run(del('expired')))
    const fixture = await WatchFixture.make(testStates, { removeExpiredRows: removeExpiredKeys })
    await fixture.machine.run(set('expired', '1'), set('kept', '1'))
    const reader = await fixture.watch({ start: { type: 'snapshot' } }).upTo(2)
    expect(eventLines(reader)).toEqual(['set kept 1', 'progress'])
  })

  it('a watch delivers no event twice when it switches from the disk to live events', async () => {
    await using testStates = new TestStates()
    const fixture = await WatchFixture.make(testStates, { flushEveryMs: 0 })
    const release = fixture.level.hang()
    const opened = fixture.level.writtenBatchCount
    await fixture.machine.run(set('a', '1'))
    // Wait until the first batch is being written.
    await eventually(() => expect(fixture.level.writtenBatchCount).toBeGreaterThan(opened), { pauseMs: 1 })
    await turn(undefined)
    await fixture.machine.run(set('a', '2'))
    const reader = fixture.watch({ start: { type: 'after', position: { revision: 0 } } })
    const reading = reader.upTo(3)
    await fixture.machine.run(set('a', '3'))
    release()
    await reading
    await fixture.machine.run(set('a', '4'))
    await reader.until(({ types }) => types.filter((type) => type === 'set').length > 3)
    expect(eventLines(reader)).toEqual(['set a 1', 'set a 2', 'set a 3', 'progress', 'set a 4'])
  })

  it('a watch whose start position is compacted delivers no change before it ends', async () => {
    await using testStates = new TestStates()
    const fixture = await WatchFixture.make(testStates, { watchLog: { ageMs: 1, bytes: 1 }, flushEveryMs: 0 })
    for (let n = 1; n <= 3; n++) await fixture.machine.run(set('a', `${n}`))
    const release = fixture.level.hang()
    const reader = fixture.watch({ start: { type: 'after', position: { revision: 1 } } })
    await fixture.machine.run(set('a', '4'))
    const reading = reader.until(() => false)
    await turn(undefined)
    await fixture.machine.run(set('a', '5'))
    release()
    await reading
    expect(reader.types).toEqual(['compacted'])
  })

  it('the values that a watch delivers do not keep their whole log entry in memory', async () => {
    await using testStates = new TestStates()
    const fixture = await WatchFixture.make(testStates)
    const reader = fixture.watch()
    await reader.read()
    const value = Buffer.alloc(900, 'v')
    await fixture.machine.run(set('a', value), set('b', value))
    await reader.until(({ events }) => events.length >= 3)
    for (const event of reader.events) {
      if (event.type !== 'set') continue
      expect(event.record.value?.buffer.byteLength).toBeLessThan(1000 + Buffer.poolSize)
    }
  })

  it('a watch gets a progress event every five seconds, after its pending events', async () => {
    await using testStates = new TestStates()
    const fixture = await WatchFixture.make(testStates)
    const reader = fixture.watch({ prefixes: [bytes('mine/')] })
    await reader.read()
    await fixture.machine.run(set('mine/a', '1'), set('other', '1'))
    for (let second = 0; second < 5; second++) {
      fixture.now += 1000
      fixture.hub.tick({ hasLeader: true })
    }
    await reader.until(({ events }) => events.length >= 3)
    expect(reader.events.slice(1)).toMatchObject([
      { type: 'set', revision: 1 },
      { type: 'progress', id: { revision: 2 } },
    ])
  })

  it('a watch is released when its reader aborts', async () => {
    await using testStates = new TestStates()
    const fixture = await WatchFixture.make(testStates)
    const gone = new AbortController()
    const reader = fixture.watch({}, gone.signal)
    await reader.read()
    expect(fixture.hub.size).toBe(1)
    const reading = reader.read()
    gone.abort()
    await reading
    expect([reader.ended, fixture.hub.size, reader.types]).toEqual([true, 0, ['progress']])
  })

  it('ends a slow watch with lagged when the queued events of all watches exceed their limit', async () => {
    await using testStates = new TestStates()
    const fixture = await WatchFixture.make(testStates, { totalBytes: 3500 })
    const crowd = Array.from({ length: 50 }, () => fixture.watch({ keys: [Buffer.from('a')] }))
    const slow = fixture.watch({ keys: [Buffer.from('b')] })
    for (const reader of [...crowd, slow]) await reader.read()
    for (const [n, key] of ['a', 'b', 'b'].entries())
      await fixture.machine.run(set(key, Buffer.alloc(1000, n)))
    for (const reader of [...crowd, slow]) await reader.read()
    expect(slow.types).toEqual(['progress', 'lagged'])
    for (const reader of crowd) expect(reader.types).toEqual(['progress', 'set'])
    expect(fixture.hub.queues.at(-1)).toMatchObject({ queue: 'watch events', size: 0 })
  })

  it("a token can still open a watch after another token has used up the node's limit of watches", async () => {
    await using testStates = new TestStates()
    const fixture = await WatchFixture.make(testStates, { maxWatchers: 20 })
    const other = { name: 'other', hash: 'o'.repeat(43), principal: { type: 'admin' } } as const
    await fixture.machine.run({ type: 'mintToken', token: tokens.admin.hash, minted: other })
    for (let n = 0; n < 20; n++) await fixture.watch().read()
    expect(() => fixture.watch()).toThrow(expect.objectContaining({ code: 'overloaded' }))
    await fixture.watch({ token: other.hash }).read()
    expect(fixture.hub.size).toBe(21)
  })

  it('limits the watches of one logged-in user across all its secrets, without affecting other users', async () => {
    await using testStates = new TestStates()
    const fixture = await WatchFixture.make(testStates, { maxWatchers: 20 })
    const grants = [{ store: 'default', access: 'read' }] as const
    const minted = {
      name: 'users',
      hash: 'u'.repeat(43),
      principal: { type: 'component', grants, mint: true },
    } as const
    await fixture.machine.run({ type: 'mintToken', token: tokens.admin.hash, minted })
    const [first = '', second = '', bob = ''] = ['a1', 'a2', 'b1'].map((id) => id.padEnd(43, '_'))
    for (const hash of [first, second, bob])
      await fixture.machine.run({
        type: 'logIn',
        token: minted.hash,
        name: hash.slice(0, 1),
        hash,
        grants,
        ttl: 60_000,
        share: 100,
      })
    for (const token of [first, second, bob]) await fixture.watch({ token }).read()
    expect(() => fixture.watch({ token: first })).toThrow(
      expect.objectContaining({ code: 'overloaded', limit: 2 }),
    )
    const atOnce = [fixture.watch({ token: bob }), fixture.watch({ token: bob })]
    for (const stream of atOnce) await stream.read()
    expect(atOnce.map(({ types }) => types.includes('closing'))).toEqual([false, true])
  })

  it("another team (tenant) can still open a watch after the users of one app have used up the node's limit of watches", async () => {
    await using testStates = new TestStates()
    const fixture = await WatchFixture.make(testStates, { maxWatchers: 40 })
    const [ann = '', bob = '', eve = ''] = ['a', 'b', 'e'].map((id) => id.repeat(43))
    for (const hash of [ann, bob, eve]) {
      const principal = { type: 'app', app: 'todo', holder: { type: 'user', id: hash } } as const
      await fixture.machine.run({
        type: 'mintToken',
        token: tokens.admin.hash,
        minted: { name: hash, hash, principal },
      })
    }
    for (const token of [...Array(40).fill(ann), bob]) await fixture.watch({ token, store: 'self' }).read()
    expect(() => fixture.watch({ token: eve, store: 'self' })).toThrow(
      expect.objectContaining({ code: 'overloaded' }),
    )
    await fixture.watch().read()
    expect(fixture.hub.size).toBe(42)
  })

  it('ends a watch with lagged if its reader is too slow, without delaying other watches (rule 25)', async () => {
    await using testStates = new TestStates()
    const fixture = await WatchFixture.make(testStates, { outboxBytes: 10_000 })
    const slow = fixture.watch()
    const dead = fixture.watch()
    const quick = fixture.watch()
    for (const reader of [slow, dead, quick]) await reader.read()
    for (let n = 0; n < 20; n++) {
      await fixture.machine.run(set('a', Buffer.alloc(1000, `${n}`)))
      await quick.read()
    }
    expect(quick.types.filter((type) => type === 'set')).toHaveLength(20)
    await slow.until(() => false)
    expect(slow.types).toEqual(['progress', 'lagged'])
    expect(fixture.hub.size).toBe(2)
    expect(fixture.hub.queues).toMatchObject([
      { queue: 'watchers', size: 2 },
      { queue: 'watch outbox', size: 0 },
      { queue: 'watch events', size: 0 },
    ])
  })

  it('a watch delivers a value larger than its backlog limit, and continues', async () => {
    await using testStates = new TestStates()
    const fixture = await WatchFixture.make(testStates, { outboxBytes: 500 })
    const reader = fixture.watch()
    await reader.read()
    await fixture.machine.run(set('large', Buffer.alloc(1000)), set('small', 'a'))
    await reader.until(({ types }) => types.length === 3)
    expect(reader.types).toEqual(['progress', 'set', 'set'])
  })

  it('a watch ends when the state is lost, closed or replaced, and cannot start without a state', async () => {
    await using testStates = new TestStates()
    const fixture = await WatchFixture.make(testStates)
    const reader = fixture.watch()
    const unread = fixture.watch()
    await reader.read()
    await fixture.machine.run(set('a', '1'))
    fixture.hub.setState(undefined)
    await reader.until(() => false)
    await unread.until(() => false)
    expect(eventLines(reader)).toEqual(['progress', 'set a 1', 'closing'])
    expect(eventLines(unread)).toEqual(['closing'])
    expect(() => fixture.watch()).toThrow(expect.objectContaining({ code: 'not-ready' }))
    fixture.hub.close()
    expect(() => fixture.watch()).toThrow(expect.objectContaining({ code: 'shutting-down' }))
  })

  it('a watch ends after ten seconds without a leader, because its token cannot be verified (rule 20)', async () => {
    await using testStates = new TestStates()
    const fixture = await WatchFixture.make(testStates)
    const reader = fixture.watch()
    await reader.read()
    for (let second = 0; second < 10; second++) {
      fixture.now += 1000
      fixture.hub.tick({ hasLeader: second < 1 })
    }
    expect(reader.ended).toBe(false)
    fixture.now += 1000
    fixture.hub.tick({ hasLeader: false })
    await reader.until(() => false)
    expect(reader.types.at(-1)).toBe('closing')
  })

  it('keeps no LevelDB snapshot open for a reader that takes more than ten minutes', async () => {
    await using testStates = new TestStates()
    const fixture = await WatchFixture.make(testStates)
    await fixture.machine.run(...Array.from({ length: 2500 }, (_, n) => set(`key-${n}`, '')))
    const reader = fixture.watch({ start: { type: 'snapshot' } })
    await reader.read()
    fixture.now += 600_000
    await reader.until(() => false)
    expect([reader.events.length, reader.types.at(-1)]).toEqual([251, 'lagged'])
  })

  it("refuses a watch beyond the node's limit of streams, until one is closed (rule 25)", async () => {
    await using testStates = new TestStates()
    const fixture = await WatchFixture.make(testStates, { maxWatchers: 1 })
    const reader = fixture.watch()
    await reader.read()
    expect(() => fixture.watch()).toThrow(expect.objectContaining({ code: 'overloaded', limit: 1 }))
    await reader.close()
    fixture.watch()
  })

  it("refuses a watch unless the token's grants cover its whole range", async () => {
    await using testStates = new TestStates()
    const fixture = await WatchFixture.make(testStates)
    const token = tokens.cart.hash
    const refused = (code: string) => expect.objectContaining({ code })
    expect(() => fixture.watch({ token: 'nobody' })).toThrow(refused('unauthenticated'))
    expect(() => fixture.watch({ token: tokens.monitor.hash })).toThrow(refused('access-denied'))
    expect(() => fixture.watch({ token, store: 'gone' })).toThrow(refused('no-such-store'))
    expect(() => fixture.watch({ start: { type: 'after', position: { revision: 1 } } })).toThrow(
      refused('invalid-request'),
    )
    fixture.watch({ token, store: 'sessions' })
  })
})

describe('a revision of several changes', () => {
  const three: Command = {
    type: 'transaction',
    token: tokens.admin.hash,
    if: [],
    // biome-ignore lint/suspicious/noThenProperty: the contract's name for it; no array can be called.
    then: ['a', 'b', 'c'].map((key) => ({
      type: 'set',
      store: 'default',
      key: bytes(key),
      value: bytes(`new ${key}`),
      contentType: 'text/plain',
    })),
    else: [],
  }

  it('delivers a transaction change by change, and resumes a watch in the middle of it', async () => {
    await using testStates = new TestStates()
    const fixture = await WatchFixture.make(testStates)
    await fixture.machine.run(set('b', 'old'))
    const live = fixture.watch()
    await live.read()
    await fixture.machine.run(three)
    await live.until(({ types }) => types.length > 3)
    const ids = live.events
      .slice(1)
      .map((event) => 'id' in event && [event.id, 'last' in event && event.last])
    expect(ids).toEqual([
      [{ revision: 2, n: 1 }, false],
      [{ revision: 2, n: 2 }, false],
      [{ revision: 2, n: 3 }, true],
    ])
    // Resume like a stream that was cut after its first event.
    const again = await fixture.watch({ start: { type: 'after', position: { revision: 2, n: 1 } } }).upTo(2)
    expect(eventLines(again)).toEqual(['set b new b', 'set c new c', 'progress'])
    const whole = await fixture.watch({ start: { type: 'after', position: { revision: 1 } } }).upTo(2)
    expect(eventLines(whole)).toEqual(['set a new a', 'set b new b', 'set c new c', 'progress'])
  })

  it('marks the end of a transaction with a progress event for a watcher that sees only its earlier changes', async () => {
    await using testStates = new TestStates()
    const fixture = await WatchFixture.make(testStates)
    const readers = [['a', 'b'], ['a', 'c'], ['d']].map((keys) => fixture.watch({ keys: keys.map(bytes) }))
    for (const reader of readers) await reader.read()
    await fixture.machine.run(three)
    fixture.hub.close()
    for (const reader of readers) await reader.until(() => false)
    expect(readers.map(({ types }) => types.slice(1).join(' '))).toEqual([
      'set set progress closing',
      'set set closing',
      'closing',
    ])
  })

  it('reports the expiry of several keys as expire events of one revision', async () => {
    await using testStates = new TestStates()
    const fixture = await WatchFixture.make(testStates)
    const reader = fixture.watch({ store: 'sessions' })
    await reader.read()
    await fixture.machine.run(set('x', '1', { store: 'sessions' }), set('y', '2', { store: 'sessions' }))
    const due = await fixture.machine.state.garbage.findExpiredItems(bootstrapRecord.bootstrappedAt + 1e6, 10)
    await fixture.machine.runAt(bootstrapRecord.bootstrappedAt + 1e6, { type: 'expire', ...due })
    await reader.until(({ types }) => types.filter((type) => type === 'expire').length === 2)
    expect(eventLines(reader)).toEqual(['progress', 'set x 1', 'set y 2', 'expire x', 'expire y'])
    expect(reader.events.at(-1)).toMatchObject({ id: { revision: 3, n: 2 }, last: true })
  })
})

describe('permission to watch', () => {
  const admin = tokens.admin.hash

  it('a watch ends as soon as this node applies the revocation of its token (rule 20)', async () => {
    await using testStates = new TestStates()
    const fixture = await WatchFixture.make(testStates)
    const token = tokens.cart.hash
    const revoked = fixture.watch({ token, store: 'default', prefixes: [bytes('cart/')] })
    const other = fixture.watch()
    for (const reader of [revoked, other]) await reader.read()
    await fixture.machine.run(set('cart/a', '1'))
    await revoked.read()
    await fixture.machine.run(
      set('cart/a', '2'),
      { type: 'revokeToken', token: admin, name: tokens.cart.name },
      set('cart/a', '3'),
    )
    await revoked.until(() => false)
    await other.until(({ types }) => types.filter((type) => type === 'set').length === 3)
    // After the revocation, the watch does not get the events that were still in its outbox.
    expect(eventLines(revoked)).toEqual(['progress', 'set cart/a 1', 'revoked'])
  })

  it('a watch ends when its store is dropped, even if a new store takes the name', async () => {
    await using testStates = new TestStates()
    const fixture = await WatchFixture.make(testStates)
    const reader = fixture.watch({ store: 'sessions' })
    await reader.read()
    await fixture.machine.run(
      set('x', '1', { store: 'sessions' }),
      { type: 'dropStore', token: admin, name: 'sessions' },
      { type: 'createStore', token: admin, definition: { name: 'sessions' } },
      set('x', '2', { store: 'sessions' }),
    )
    await reader.until(() => false)
    expect(eventLines(reader)).toEqual(['progress', 'set x 1', 'store-dropped'])
    const position = { revision: 0 }
    const again = await fixture.watch({ store: 'sessions', start: { type: 'after', position } }).upTo(4)
    expect(eventLines(again)).toEqual(['set x 2', 'progress'])
  })

  it('a watch ends if a new store has replaced its store before its first read', async () => {
    await using testStates = new TestStates()
    const fixture = await WatchFixture.make(testStates)
    const reader = fixture.watch({ store: 'sessions' })
    await fixture.machine.run(
      { type: 'dropStore', token: admin, name: 'sessions' },
      { type: 'createStore', token: admin, definition: { name: 'sessions' } },
    )
    await reader.read()
    expect(reader.types).toEqual(['store-dropped'])
  })

  it("the watch of an app's user sees only that user's keys, without their namespace prefix", async () => {
    await using testStates = new TestStates()
    const fixture = await WatchFixture.make(testStates)
    const mint = (id: string): Command => {
      const principal = { type: 'app', app: 'todo', holder: { type: 'user', id } } as const
      return { type: 'mintToken', token: admin, minted: { name: id, hash: id.padEnd(43, '_'), principal } }
    }
    const one = 'one'.padEnd(43, '_')
    const two = 'two'.padEnd(43, '_')
    await fixture.machine.run(mint('one'), mint('two'))
    const reader = fixture.watch({ token: one, store: 'self', prefixes: [bytes('p/')] })
    await reader.read()
    await fixture.machine.run(
      set('p/a', 'mine', { token: one, store: 'self' }),
      set('p/a', 'theirs', { token: two, store: 'self' }),
      set('q/a', 'mine', { token: one, store: 'self' }),
    )
    fixture.sendProgress()
    await reader.until(({ types }) => types.length > 2)
    expect(eventLines(reader)).toEqual(['progress', 'set p/a mine', 'progress'])
    const query = { token: two, store: 'self' }
    const history = await fixture
      .watch({ ...query, start: { type: 'after', position: { revision: 0 } } })
      .upTo(5)
    expect(eventLines(history)).toEqual(['set p/a theirs', 'progress'])
    const snapshot = await fixture.watch({ ...query, start: { type: 'snapshot' } }).upTo(5)
    expect(eventLines(snapshot).slice(0, 2)).toEqual(['set p/a theirs', 'progress'])
    await fixture.machine.run({ type: 'removeApp', token: admin, app: 'todo' })
    await reader.until(() => false)
    expect(reader.types.at(-1)).toBe('revoked')
  })
})

describe('ten thousand watchers', () => {
  it('ten thousand watchers do not slow down changes that they do not match', async () => {
    await using testStates = new TestStates()
    const fixture = await WatchFixture.make(testStates)
    const readers = Array.from({ length: 10_000 }, (_, n) => fixture.watch({ keys: [bytes(`key-${n}`)] }))
    for (const reader of readers) await reader.read()
    expect(fixture.hub.size).toBe(10_000)
    const begun = threadCpuMs()
    for (let n = 0; n < 1000; n++) await fixture.machine.run(set(`key-${n}`, 'x'))
    expect(threadCpuMs() - begun).toBeLessThan(5000)
    for (const reader of readers.slice(0, 1000)) await reader.read()
    expect(readers.slice(0, 1000).every((reader, n) => eventLines(reader).at(-1) === `set key-${n} x`)).toBe(
      true,
    )
  })
})

describe('a multi-key command in progress', () => {
  it('a watch that opens during a range delete gets either all of the deletes or none', async () => {
    await using testStates = new TestStates()
    let now = 0
    let pause = async () => {}
    const clock = {
      ...realClock,
      // Every reading of this clock makes apply pause.
      monotonic: () => (now += 10),
      turn: async () => {
        await pause()
        await turn()
      },
    }
    const fixture = await WatchFixture.make(testStates, { clock })
    const before = fixture.watch()
    await before.read()
    const keys = Array.from({ length: 1000 }, (_, n) => `k${n}`)
    await fixture.machine.run(...keys.map((key) => set(key, 'v')))
    const begun: Reader[] = []
    pause = async () => {
      if (fixture.machine.state.isPublished) return
      fixture.sendProgress()
      begun.push(fixture.watch(), fixture.watch({ start: { type: 'after', position: { revision: 1001 } } }))
    }
    await fixture.machine.run({
      type: 'deleteRange',
      token: tokens.admin.hash,
      store: 'default',
      prefix: bytes('k'),
    })
    pause = async () => {}
    expect(begun.length).toBeGreaterThan(4)
    await fixture.machine.run(set('last', 'v'))
    fixture.sendProgress()
    await before.upTo(1002)
    const passed = before.events.flatMap((event) => ('revision' in event ? [event.revision] : []))
    expect(passed).toEqual(passed.toSorted((one, other) => one - other))
    expect(before.types.filter((type) => type === 'delete')).toHaveLength(1000)
    for (const [at, reader] of begun.entries()) {
      await reader.upTo(1002)
      expect(reader.types.filter((type) => type === 'delete')).toHaveLength(at % 2 === 0 ? 1000 : 0)
    }
  })
})
