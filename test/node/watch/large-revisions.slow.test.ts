// Tests that the work which apply does for watchers is bounded, and that watchers still get every change once
// and in order (rules 22 and 24).

import { setImmediate as turn } from 'node:timers/promises'
import { describe, expect, it, onTestFinished, vi } from 'vitest'
import { Watcher } from '../../../src/node/watch/watcher.ts'
import { realClock } from '../../../src/runtime/clock.ts'
import type { Command } from '../../../src/store/model/commands.ts'
import { Random } from '../../../src/testing/simulator/random.ts'
import { transaction } from '../../store/random-logs/logs.ts'
import {
  bootstrapRecord,
  bytes,
  pausingClock,
  set,
  TestStates,
  tokens,
} from '../../support/state-fixtures.ts'
import { eventLines, type Reader, WatchFixture } from './watch-fixture.ts'

const admin = tokens.admin.hash

const deleteRange = (prefix: string): Command => ({
  type: 'deleteRange',
  token: admin,
  store: 'default',
  prefix: bytes(prefix),
})

const keysOf = (prefix: string, count: number) =>
  Array.from({ length: count }, (_, n) => `${prefix}${`${n}`.padStart(4, '0')}`)

const changesOf = (reader: Reader) => eventLines(reader).filter((line) => line !== 'progress')

/** Checks that the event ids never decrease, because a client resumes after the last id that it has seen. */
function expectIdsInOrder({ events }: Reader): void {
  const places = events.flatMap((event) =>
    'id' in event && event.id ? [event.id.revision * 1e6 + (event.id.n ?? 999_999)] : [],
  )
  expect(places).toEqual(places.toSorted((one, other) => one - other))
}

describe('a revision that changes many keys', () => {
  it('a resumed watch reads the latest revision to its end, even if that revision takes several pages', async () => {
    await using testStates = new TestStates()
    const fixture = await WatchFixture.make(testStates, {
      bootstrapRecord: { ...bootstrapRecord, valueBytes: 600_000 },
    })
    const { revision } = fixture.machine.state
    const record = { store: 'default', value: new Uint8Array(600_000), contentType: 'text/plain' }
    const sets = keysOf('k', 3).map((key) => ({ type: 'set', key: bytes(key), ...record }) as const)
    await fixture.machine.run({ ...transaction([], sets), token: admin })
    expect(fixture.machine.state.revision).toBe(revision + 1)
    const reader = await fixture
      .watch({ start: { type: 'after', position: { revision } } })
      .upTo(revision + 1)
    expect(changesOf(reader).length).toBe(sets.length)
  })

  it.each([
    [5000, 5000],
    [2500, 125],
    [100, 10],
  ])(
    'pushes only a limited number of events to watchers from memory, and they read the rest from disk: limit %i, %i pushed',
    async (maxDeliveries, count) => {
      await using testStates = new TestStates()
      const fixture = await WatchFixture.make(testStates, { maxDeliveries })
      const keys = keysOf('k', 500)
      await fixture.machine.run(...keys.map((key) => set(key, 'v')))
      const readers = Array.from({ length: 10 }, () => fixture.watch())
      for (const reader of readers) await reader.read()
      const publish = vi.spyOn(Watcher.prototype, 'publish')
      onTestFinished(() => publish.mockRestore())
      await fixture.machine.run(deleteRange('k'))
      expect(publish).toHaveBeenCalledTimes(count)
      for (const reader of readers) await reader.until(({ events }) => events.length > keys.length)
      await fixture.machine.run(set('after', 'v'))
      for (const reader of readers) {
        await reader.until(({ types }) => types.at(-1) === 'set')
        expect(changesOf(reader)).toEqual([...keys.map((key) => `delete ${key}`), 'set after v'])
      }
    },
  )

  it('the state machine tells its listeners how many changes to expect from a transaction, and 0 for a single write', async () => {
    await using testStates = new TestStates()
    const { machine } = await WatchFixture.make(testStates)
    await machine.run(...keysOf('k', 3).map((key) => set(key, 'v')))
    const counts: number[] = []
    machine.state.follow({ onChanges: (_, expected) => counts.push(expected) })
    const deletes = keysOf('k', 2).map(
      (key) => ({ type: 'delete', store: 'default', key: bytes(key) }) as const,
    )
    await machine.run({ ...transaction([], deletes), token: admin }, set('after', 'v'))
    expect(counts).toEqual([2, 0])
  })

  it('watchers read a large revision one page at a time, and other work runs between the pages', async () => {
    await using testStates = new TestStates()
    const fixture = await WatchFixture.make(testStates, { maxDeliveries: 1 })
    await fixture.machine.run(...keysOf('k', 50).map((key) => set(key, 'v')))
    const readers = Array.from({ length: 10 }, () => fixture.watch())
    for (const reader of readers) await reader.read()
    await fixture.machine.run(deleteRange('k'))
    let turns = 0
    const servedAt: number[] = []
    const reading = readers.map((reader) =>
      reader.until(() => changesOf(reader).length === 50).then(() => servedAt.push(turns)),
    )
    for (; servedAt.length < readers.length; turns++) await turn()
    await Promise.all(reading)
    for (const [n, at] of servedAt.slice(1).entries())
      expect(at - (servedAt[n] ?? 0)).toBeGreaterThanOrEqual(8)
  })

  it('a watcher gets all changes of a revision in order, even if they exceed the size of its event queue', async () => {
    await using testStates = new TestStates()
    const fixture = await WatchFixture.make(testStates, { outboxBytes: 4096 })
    const keys = keysOf('k'.repeat(400), 3000)
    await fixture.machine.run(...keys.map((key) => set(key, 'v')))
    const reader = fixture.watch()
    await reader.read()
    await fixture.machine.run(deleteRange('k'))
    // Read so slowly that a progress event is due with every page.
    await reader.until(({ events }) => {
      fixture.now += 5000
      return events.length > keys.length
    })
    await reader.upTo(3001)
    expect(changesOf(reader)).toEqual(keys.map((key) => `delete ${key}`))
    expectIdsInOrder(reader)
  })

  it('sends no more events to a watcher whose token is revoked while it lags behind', async () => {
    await using testStates = new TestStates()
    const fixture = await WatchFixture.make(testStates, { maxDeliveries: 1 })
    await fixture.machine.run(...keysOf('k', 50).map((key) => set(key, 'v')))
    const hash = 'w'.repeat(43)
    const principal = { type: 'component', grants: [{ store: 'default', access: 'read' }] } as const
    await fixture.machine.run({
      type: 'mintToken',
      token: admin,
      minted: { name: 'watcher', hash, principal },
    })
    const reader = fixture.watch({ token: hash })
    await reader.read()
    await fixture.machine.run(deleteRange('k'))
    await fixture.machine.run({ type: 'revokeToken', token: admin, name: 'watcher' })
    await reader.until(() => false)
    expect(reader.types).toEqual(['progress', 'revoked'])
  })

  it('sends no further page to a watcher whose token is revoked while it reads the watch log', async () => {
    await using testStates = new TestStates()
    const fixture = await WatchFixture.make(testStates, { maxDeliveries: 1 })
    const reader = fixture.watch({ token: tokens.cart.hash })
    await reader.read()
    await fixture.machine.run(set('k0', 'v'), set('k1', 'v'), deleteRange('k'))
    await fixture.machine.run(...keysOf('k', 1100).map((key) => set(key, 'v'.repeat(1024))))
    await reader.until(({ events }) => events.length > 5)
    const { length } = reader.events
    expect(length).toBeLessThan(1100)
    await fixture.machine.run({ type: 'revokeToken', token: admin, name: tokens.cart.name })
    await reader.until(() => false)
    expect(reader.types.slice(length)).toEqual(['revoked'])
  })

  it('delivers every change to a watcher that falls behind again while it reads the watch log', async () => {
    await using testStates = new TestStates()
    const fixture = await WatchFixture.make(testStates, { maxDeliveries: 2 })
    const keys = ['a', 'b'].flatMap((prefix) => keysOf(prefix, 5))
    await fixture.machine.run(...keys.map((key) => set(key, 'v')))
    const reader = fixture.watch()
    await reader.read()
    await fixture.machine.run(deleteRange('a'))
    await reader.until(() => changesOf(reader).length > 2)
    await fixture.machine.run(deleteRange('b'), set('after', 'v'))
    await reader.until(({ types }) => types.includes('set'))
    expect(changesOf(reader)).toEqual([...keys.map((key) => `delete ${key}`), 'set after v'])
    expectIdsInOrder(reader)
  })

  it.each([1, 2, 3, 4, 5, 6])(
    'delivers large revisions and other writes in order to watchers of any speed, with seed %i',
    async (seed) => {
      await using testStates = new TestStates()
      const random = new Random(seed)
      let now = 0
      // This clock makes apply pause wherever it can, so that streams run in the middle of a revision.
      const clock = { ...realClock, monotonic: () => (now += 10) }
      const fixture = await WatchFixture.make(testStates, {
        clock,
        maxDeliveries: 1 + random.below(400),
        flushEveryMs: 0,
      })
      const prefixes = ['', 'a', 'b', 'a00']
      const readers = prefixes.map((prefix) => fixture.watch({ prefixes: [bytes(prefix)] }))
      const reading = readers.map(async (reader, pace) => {
        while (!reader.ended && !changesOf(reader).at(-1)?.endsWith(' end')) {
          await reader.read()
          for (let turns = random.below(1 + 20 * pace); turns > 0; turns--) await turn()
        }
      })
      const expected: string[] = []
      for (let round = 0; round < 4; round++) {
        const prefix = random.happens(0.5) ? 'a' : 'b'
        const keys = keysOf(prefix, 1 + random.below(400))
        await fixture.machine.run(...keys.map((key) => set(key, `${round}`)), deleteRange(prefix))
        expected.push(...keys.map((key) => `set ${key} ${round}`), ...keys.map((key) => `delete ${key}`))
      }
      await fixture.machine.run(set('a00', 'end'), set('b', 'end'))
      expected.push('set a00 end', 'set b end')
      await Promise.all(reading)
      for (const [at, reader] of readers.entries()) {
        const wanted = expected.filter((line) => line.split(' ')[1]?.startsWith(prefixes[at] ?? ''))
        await reader.until(() => changesOf(reader).length >= wanted.length)
        expect(changesOf(reader)).toEqual(wanted)
        expectIdsInOrder(reader)
      }
    },
  )
})

describe('streams that catch up on past changes', () => {
  async function turnsOf(work: Promise<unknown>, inTurn = () => {}): Promise<number> {
    let turns = 0
    let isDone = false
    const end = () => {
      isDone = true
    }
    for (work.then(end, end); !isDone; turns++) await turn().then(inTurn)
    await work
    return turns
  }

  const resumed = (fixture: WatchFixture, signal?: AbortSignal) =>
    fixture.watch({ start: { type: 'after', position: { revision: 0 } } }, signal)

  it('resumed streams that have missed only one change catch up in a few turns of the event loop each', async () => {
    await using testStates = new TestStates()
    const fixture = await WatchFixture.make(testStates)
    await fixture.machine.run(set('k', 'v'))
    const readers = Array.from({ length: 50 }, () => resumed(fixture))
    expect(await turnsOf(Promise.all(readers.map((reader) => reader.upTo(1))))).toBeLessThan(50 * 3)
  })

  it('resumed watches yield less often between pages of changes when the event loop is slow, so that they still catch up', async () => {
    await using testStates = new TestStates()
    const fixture = await WatchFixture.make(testStates)
    await fixture.machine.run(...keysOf('k', 100).map((key) => set(key, 'v')))
    const reading = turnsOf(Promise.all(Array.from({ length: 10 }, () => resumed(fixture).upTo(100))), () => {
      fixture.now += 20
    })
    expect(await reading).toBeLessThan(10 * 5)
  })

  it('resumed streams read no page while a range delete is applied, and continue afterwards', async () => {
    await using testStates = new TestStates()
    const { clock, blockNextPause } = pausingClock()
    const fixture = await WatchFixture.make(testStates, { clock })
    await fixture.machine.run(...keysOf('k', 40).map((key) => set(key, 'v')))
    await fixture.machine.run(...keysOf('l', 40).map((key) => set(key, 'v')))
    const reader = fixture.watch({
      start: { type: 'after', position: { revision: 0 } },
      isFlowControlled: true,
    })
    await reader.read()
    const pause = blockNextPause()
    const applying = fixture.machine.run(deleteRange('l'))
    const goOn = await pause
    const reading = reader.until(({ types }) => types.filter((type) => type === 'delete').length === 40)
    for (let turns = 0; turns < 100; turns++) await turn()
    const meanwhile = eventLines(reader)
    goOn()
    await Promise.all([applying, reading])
    expect([meanwhile, changesOf(reader).filter((line) => line !== 'reserve').length]).toEqual([
      ['reserve'],
      120,
    ])
  })

  /**
   * Creates a state with 40 expiring keys, and pauses it in the middle of a command that affects all of them.
   */
  async function pausedIn(testStates: TestStates, command: Command) {
    const { clock, blockNextPause } = pausingClock()
    const fixture = await WatchFixture.make(testStates, { clock })
    await fixture.machine.run(...keysOf('k', 40).map((key) => ({ ...set(key, 'v'), ttl: 1 })))
    await fixture.machine.state.flush()
    const pause = blockNextPause()
    const applying = fixture.machine.run(command)
    return { state: fixture.machine.state, applying, goOn: await pause }
  }

  it('streams that wait for a range delete to be applied stop waiting when the state is closed', async () => {
    await using testStates = new TestStates()
    const { state, applying, goOn } = await pausedIn(testStates, deleteRange('k'))
    const waiting = state.reads.waitForLargeCommand()
    const closing = state.close()
    goOn()
    await Promise.allSettled([applying, closing])
    expect(await Promise.race([waiting?.then(() => 'over'), turn()])).toBe('over')
  })

  it('lagging watches do not wait for a large batch of key expiries, because such batches may never end', async () => {
    await using testStates = new TestStates()
    const records = keysOf('k', 40).map((key, at) => ({ store: 1, key: bytes(key), revision: at + 1 }))
    const { state, applying, goOn } = await pausedIn(testStates, { type: 'expire', records, tokens: [] })
    const waiting = state.reads.waitForLargeCommand()
    goOn()
    await applying
    expect(waiting).toBeUndefined()
  })

  // Clients disconnect after a silence and reconnect. If their old streams stayed in the queue, it would only
  // grow.
  it('a resumed stream does not wait behind streams whose clients have disconnected', async () => {
    await using testStates = new TestStates()
    const fixture = await WatchFixture.make(testStates)
    await fixture.machine.run(...keysOf('k', 100).map((key) => set(key, 'v')))
    await fixture.machine.state.flush()
    const gone = new AbortController()
    for (let count = 0; count < 10; count++) void resumed(fixture, gone.signal).until(() => false)
    await turn()
    gone.abort()
    expect(await turnsOf(resumed(fixture).upTo(100))).toBeLessThan(25)
  })

  it('a resumed stream catches up even if another stream stalls or fails to read its page', async () => {
    await using testStates = new TestStates()
    const fixture = await WatchFixture.make(testStates)
    await fixture.machine.run(set('k', 'v'))
    await resumed(fixture).read()
    vi.spyOn(fixture.level, 'iterator').mockImplementationOnce(() => {
      throw new Error('No page')
    })
    await expect(resumed(fixture).read()).rejects.toThrow('No page')
    expect(changesOf(await resumed(fixture).upTo(1))).toEqual(['set k v'])
  })
})

it('wakes at most 64 streams per turn of the event loop after a change', async () => {
  await using testStates = new TestStates()
  const fixture = await WatchFixture.make(testStates)
  const readers = Array.from({ length: 300 }, () => fixture.watch())
  for (const reader of readers) await reader.read()
  let served = 0
  let most = 0
  for (const reader of readers) void reader.read().then(() => served++)
  const applying = fixture.machine.run(set('k', 'v'))
  for (let before = 0; before < readers.length; before = served) {
    await turn()
    most = Math.max(most, served - before)
  }
  await applying
  expect([most, new Set(readers.map((reader) => changesOf(reader).join()))]).toEqual([
    64,
    new Set(['set k v']),
  ])
})

it("rechecks a watch's permission when its own token is rotated, but not when other tokens or stores change", async () => {
  await using testStates = new TestStates()
  const fixture = await WatchFixture.make(testStates)
  for (let count = 0; count < 50; count++) await fixture.watch().read()
  const hash = 'w'.repeat(43)
  const next = 'x'.repeat(43)
  const principal = { type: 'component', grants: [{ store: 'default', access: 'read' }] } as const
  const checks = vi.spyOn(fixture.machine.state.catalog, 'token')
  await fixture.machine.run(
    { type: 'mintToken', token: admin, minted: { name: 'watcher', hash, principal } },
    { type: 'createStore', token: admin, definition: { name: 'brief' } },
    { type: 'dropStore', token: admin, name: 'brief' },
  )
  expect(checks).not.toHaveBeenCalled()
  const reader = fixture.watch({ token: hash })
  await reader.read()
  checks.mockClear()
  await fixture.machine.run({ type: 'rotateToken', token: admin, name: 'watcher', hash: next, overlap: 0 })
  expect(checks.mock.calls).toEqual([[hash]])
  await reader.until(() => false)
  expect(reader.types).toEqual(['progress', 'revoked'])
})
