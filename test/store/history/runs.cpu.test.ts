// Tests how unindexed changes are found by walking back from a later change of their key. The logs have few
// keys, so that the walks are long.

import * as fc from 'fast-check'
import { describe, expect, it } from 'vitest'
import { openLevel } from '../../../src/store/apply/open.ts'
import type { StateLevel } from '../../../src/store/engine/level.ts'
import type { Command } from '../../../src/store/model/commands.ts'
import type { ChangesQuery, HistoryPosition } from '../../../src/store/model/history.ts'
import { tableOf } from '../../../src/store/rows/row-keys.ts'
import { eventLines, WatchFixture } from '../../node/watch/watch-fixture.ts'
import {
  backends,
  bytes,
  del,
  dump,
  iterators,
  type Machine,
  memory,
  rows,
  set,
  TestStates,
  tokens,
} from '../../support/state-fixtures.ts'
import { expectLogMatchesModel } from '../model-comparison.ts'
import { write } from '../random-logs/logs.ts'
import {
  bootstrapRecord,
  hour,
  noLimit,
  purge,
  store,
  textAt,
  times,
  token,
  trim,
  update,
} from './fixtures.ts'
import { all } from './model-comparison.ts'

const key = fc.constantFrom('cart/a', 'cart/a', 'cart/a', 'cart/a\0', 'cart/b')
const author = fc.constantFrom(token, token, token, tokens.cart.hash)
const value = fc.tuple(fc.nat(), fc.constantFrom(1, 1, 300, 900)).map(([n, size]) => `${n}`.padEnd(size))
const expiry = fc.constantFrom({}, {}, {}, {}, { ttl: 30 })

const command: fc.Arbitrary<Command> = fc.oneof(
  {
    weight: 60,
    arbitrary: fc
      .tuple(key, value, author, expiry)
      .map(([key, value, token, ttl]) => set(key, value, { token, ...ttl })),
  },
  { weight: 3, arbitrary: key.map((key) => del(key)) },
  key.map((key) => purge(key)),
  key.map((key): Command => ({ type: 'touch', token, store, key: bytes(key), ttl: hour, conditions: [] })),
  fc.constant<Command>({ type: 'deleteRange', token, store, prefix: bytes('cart/a') }),
  fc
    .integer({ min: 5000, max: 60_000 })
    .map((maxBytes): Command => ({ type: 'trimHistory', store: 1, maxBytes })),
)

const hotLog = fc
  .array(fc.array(command, { minLength: 1, maxLength: 8, size: 'max' }), { minLength: 30, maxLength: 40 })
  .map((entries) =>
    write(
      [[update({ history: hour })], ...entries].map((list, n) => {
        const commands = list.map((one, at) => [10 * n + at + 1, one] as const)
        return {
          type: 'commands',
          timeOffset: 10 * n,
          batches: [{ commands, peer: 'hot', incarnation: 1, acked: 0, understood: 7 }],
        }
      }),
    ),
  )

async function countOf(level: StateLevel, table: string): Promise<number> {
  return (await rows(level)).filter(([key]) => tableOf(key) === table).length
}

/** Returns the revisions of all changes that match a query, over all pages. */
async function revisionsOf({ state }: Machine, query: Pick<ChangesQuery, 'key' | 'order' | 'limit' | 'by'>) {
  const revisions: number[] = []
  let after: HistoryPosition | undefined
  do {
    const page = await state.reads.readHistory({ ...query, type: 'changes', store, values: false, after })
    revisions.push(...page.changes.map(({ revision }) => revision))
    after = page.next
  } while (after !== undefined)
  return revisions
}

/**
 * Writes the key `cart/hot` at every `step`-th revision, each time in a separate entry, with the revision as
 * its value.
 */
async function writeHot(machine: Machine, count: number, step: number, byCart = -1): Promise<number[]> {
  const revisions = Array.from({ length: count }, (_, n) => (n + 1) * step)
  for (const revision of revisions) {
    const hot = set('cart/hot', `${revision}`, revision === byCart ? { token: tokens.cart.hash } : {})
    await machine.run(...times(step - 1, () => set('x', '', { store: 'other' })), hot)
  }
  return revisions
}

describe('a store with few keys and many changes', () => {
  it.each(backends.slice(1))(
    'gives a few hot keys the same history as the reference model, on $name (rule 32)',
    async ({ make }) => {
      const property = fc.property(hotLog, fc.boolean(), async (written, keepsRowsInOverlay) => {
        await using testStates = new TestStates()
        await expectLogMatchesModel(written, await (await make(testStates)).open(), keepsRowsInOverlay)
      })
      await fc.assert(property, { numRuns: 5, endOnFailure: true })
    },
  )

  it('a random log with history purges and trims gives the same rows however often the state is flushed (rule 32)', async () => {
    const property = fc.property(hotLog, fc.integer({ min: 1, max: 7 }), async ({ entries }, every) => {
      await using testStates = new TestStates()
      const dumps = []
      for (const flushEvery of [every, entries.length]) {
        const level = await memory()
        const { state } = await testStates.open(level, { flushEveryMs: hour })
        for (let at = 0; at < entries.length; at += flushEvery)
          await state.apply(entries.slice(at, at + flushEvery)).then(() => state.flush())
        dumps.push(await dump(level))
      }
      expect(dumps[0]).toEqual(dumps[1])
    })
    await fc.assert(property, { numRuns: 10, endOnFailure: true })
  })

  it("the history's index has a row for only about one in eight changes of a frequently written key", async () => {
    await using testStates = new TestStates()
    const level = await memory()
    const machine = await testStates.open(level, {
      bootstrapRecord: {
        ...bootstrapRecord,
        stores: [...bootstrapRecord.stores.slice(0, 1), { name: 'other' }],
      },
    })
    await writeHot(machine, 800, 8)
    await machine.state.flush()
    expect(await countOf(level, 'historyChanges')).toSatisfy((count: number) => count > 70 && count < 130)
  })

  it("lists and purges a key's history in several steps when the key has 1,500 changes", async () => {
    await using testStates = new TestStates()
    const machine = await testStates.open(await openLevel(await testStates.directory()), { bootstrapRecord })
    const { state } = machine
    const revisions = await writeHot(machine, 1500, 20, 29_000)
    const key = bytes('cart/hot')
    expect(await revisionsOf(machine, { key, order: 'oldest', limit: 1000 })).toEqual(revisions)
    expect(await revisionsOf(machine, { key, order: 'newest', limit: 333 })).toEqual(revisions.toReversed())
    expect(await revisionsOf(machine, { key, order: 'oldest', limit: 5, by: 'cart' })).toEqual([29_000])
    const { keys } = await state.reads.readHistory({
      type: 'changedKeys',
      store,
      by: 'cart',
      values: true,
      limit: 9,
    })
    expect(keys).toMatchObject([
      { before: { value: bytes('28980') }, last: { revision: 30_000 }, changedByOthers: true },
    ])

    const [first] = await machine.run(purge('cart/hot'))
    if (first?.type !== 'purged') throw new Error('The purge must be taken')
    expect(first.revision).toSatisfy((next: number) => next > 0 && next <= 1024 * 20)
    expect(await textAt(machine, 'cart/hot', first.revision)).toBe(`${first.revision}`)
    expect(await machine.run(purge('cart/hot', first.revision))).toMatchObject([
      { purged: 1499 - first.purged, revision: 0 },
    ])
    for (const revision of [20, first.revision, 29_999])
      await expect(textAt(machine, 'cart/hot', revision)).rejects.toMatchObject({ code: 'compacted' })
    expect(await revisionsOf(machine, { key, order: 'newest', limit: 1000 })).toEqual(revisions.toReversed())
    await state.verifyRows()
  })

  it('a search for changed keys among 70,000 keys returns an empty page with a cursor first, and the changes next', async () => {
    await using testStates = new TestStates()
    const machine = await testStates.open(await openLevel(await testStates.directory()), { bootstrapRecord })
    for (let n = 0; n < 70; n++) await machine.run(...times(1000, (at) => set(`k${100 + n}/${at}`, '')))
    await machine.run(set('k169/5', 'new'), del('k169/6'))
    const query = { type: 'changedKeys', store, from: { revision: 70_000 }, values: false, limit: 9 } as const
    const first = await machine.state.reads.readHistory(query)
    expect(first).toMatchObject({ keys: [], next: expect.any(Uint8Array) })
    const rest = await machine.state.reads.readHistory({ ...query, after: first.next })
    expect(rest).toMatchObject({
      keys: [{ key: bytes('k169/5') }, { key: bytes('k169/6') }],
      next: undefined,
    })
  })
})

describe('a watcher that resumes on a store with history', () => {
  const writes = times(2000, (n) => set(`k${n % 100}`, `value ${n}.`))
  const expected = [...writes.map((_, n) => `set k${n % 100} value ${n}.`), 'progress']
  const fromStart = { start: { type: 'after', position: { revision: 0 } } } as const

  async function copiesOf(level: StateLevel, text: string): Promise<number> {
    const all = await level.lock.read(() => level.iterator().all())
    return all.filter(([, value]) => Buffer.from(value).includes(text)).length
  }

  it('gives a resuming watcher every value from the history with few disk seeks (rule 24)', async () => {
    await using testStates = new TestStates()
    const fixture = await WatchFixture.make(testStates, { bootstrapRecord })
    await fixture.machine.run(...writes)
    await fixture.restart()
    for (const n of [0, 500, 1999]) expect(await copiesOf(fixture.level, `value ${n}.`)).toBe(1)
    const opened = iterators(fixture.level)
    expect(eventLines(await fixture.watch(fromStart).upTo(2000))).toEqual(expected)
    expect(opened()).toBeLessThan(10)
  })

  it('gives a resuming watcher the values of many keys that are written round-robin, with few seeks', async () => {
    await using testStates = new TestStates()
    const level = await openLevel(await testStates.directory())
    const machine = await testStates.open(level, { bootstrapRecord })
    for (const round of [0, 1, 2])
      await machine.run(...times(1500, (n) => set(`k${n}`, `${round}`.padEnd(400))))
    const history = await machine.state.reads.openWatchLog(1)
    const opened = iterators(level)
    const pages = await all(
      history.pages({ store: 1, after: { revision: 1500 }, matches: () => true, values: true }),
    )
    const rounds = pages.flatMap(({ events }) => events.map(({ record }) => String(record?.value).trim()))
    expect(rounds).toEqual([...Array(1500).fill('1'), ...Array(1500).fill('2')])
    expect(opened()).toBeLessThan(40)
  })

  it("gives a resuming watcher each event's value, even if the key was overwritten much later or its range was deleted", async () => {
    await using testStates = new TestStates()
    const fixture = await WatchFixture.make(testStates, { bootstrapRecord })
    const filler = times(3000, (n) => set(`x${n % 9}`, 'x'.repeat(300)))
    await fixture.machine.run(set('a', '1'), set('ab', '2'), ...filler, set('a', '3'))
    await fixture.machine.run({ type: 'deleteRange', token, store, prefix: bytes('ab') })
    const reader = await fixture.watch({ ...fromStart, prefixes: [bytes('a')] }).upTo(3004)
    expect(eventLines(reader)).toEqual(['set a 1', 'set ab 2', 'set a 3', 'delete ab', 'progress'])
  })

  it('keeps an extra copy of overwritten values for watchers only while the store has a watcher on this node', async () => {
    await using testStates = new TestStates()
    const fixture = await WatchFixture.make(testStates, { bootstrapRecord })
    const other = await fixture.watch({ keys: [bytes('quiet')] }).upTo(0)
    await fixture.machine.run(...writes, update({ historyBytes: 1024 }))
    await trim(fixture.machine)
    const reader = await fixture.watch(fromStart).upTo(2001)
    expect(eventLines(reader)).toEqual(expected)
    await Promise.all([other.close(), reader.close()])
    await fixture.machine.run(set('k0', 'unwatched'))
    await fixture.machine.state.flush()
    expect(await copiesOf(fixture.level, 'unwatched')).toBe(1)
  })

  it.each([
    ['trimmed', [update({ history: hour })], 20_000],
    ['turned off', [update({ history: null })], noLimit],
  ])(
    'a resuming watcher gets a "compacted" error if the history no longer has its values (rule 24): history %s',
    async (_, commands, maxBytes) => {
      await using testStates = new TestStates()
      const fixture = await WatchFixture.make(testStates, { bootstrapRecord })
      await fixture.machine.run(...writes, ...commands)
      await fixture.machine.run({ type: 'trimHistory', store: 1, maxBytes })
      expect(eventLines(await fixture.watch(fromStart).upTo(2001))).toEqual(['compacted'])
    },
  )
})
