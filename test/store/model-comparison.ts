// Compares every read of a state machine with the reference model.

import assert from 'node:assert/strict'
import { isDeepStrictEqual } from 'node:util'
import type { StateLevel } from '../../src/store/engine/level.ts'
import type { Change, ChangedRecord } from '../../src/store/model/change.ts'
import type { Item } from '../../src/store/model/items.ts'
import type { AppliedCommand, Outcome } from '../../src/store/model/outcomes.ts'
import type { StateMachine } from '../../src/store/state-machine.ts'
import { TestStates } from '../support/state-fixtures.ts'
import { expectHistoryMatchesModel } from './history/model-comparison.ts'
import type { Written } from './random-logs/logs.ts'
import { type ModelChange, text } from './reference/records.ts'
import type { Model } from './reference/state.ts'
import { isPastWallExpiry } from './reference/token-ends.ts'

/** Converts bytes to text, so that a `Buffer` and a `Uint8Array` with the same bytes compare as equal. */
function toComparable(value: unknown): unknown {
  if (value instanceof Uint8Array) return text(value)
  if (typeof value === 'bigint') return `${value}n`
  if (Array.isArray(value)) return value.map(toComparable)
  if (typeof value !== 'object' || value === null) return value
  return Object.fromEntries(Object.entries(value).map(([name, one]) => [name, toComparable(one)]))
}

function expectSame(found: unknown, expected: unknown, what: string): void {
  const left = toComparable(found)
  const right = toComparable(expected)
  if (isDeepStrictEqual(left, right)) return
  assert.deepEqual(left, right)
  assert.fail(what)
}

/** Compares the outcomes of one entry. */
export function expectSameOutcomes(
  applied: readonly AppliedCommand[],
  expected: readonly { readonly id: unknown; readonly outcome: Outcome }[],
): void {
  expectSame(
    // A purge's count is not compared, because it depends on what was trimmed, and the model knows only a
    // bound for trims.
    applied.map(({ id, outcome }) => ({
      id,
      outcome: outcome.type === 'purged' ? { ...outcome, purged: 0 } : outcome,
    })),
    expected,
    'the outcomes of an entry',
  )
}

function requireValue({ value }: ChangedRecord): Uint8Array {
  assert(value !== undefined, 'A change listener must receive the values')
  return value
}

/** Copies a change, so that it stays valid after its entry is gone. */
export function copyChange({ key, record, ...change }: Change): Change {
  const own = record === undefined ? {} : { record: { ...record, value: Buffer.from(requireValue(record)) } }
  return { ...change, key: Buffer.from(key), ...own }
}

/** Compares the changes by revision. Within a revision they may have any order, but are numbered from 1. */
function sameChanges(found: readonly Change[], expected: readonly ModelChange[]): void {
  const shape = found.map(({ record, key, n, ...change }) => ({
    ...change,
    key: text(key),
    ...(record === undefined ? {} : { value: text(requireValue(record)) }),
  }))
  const order = (left: { revision: number; store: number; key: string }, right: typeof left) =>
    left.revision - right.revision || left.store - right.store || (left.key < right.key ? -1 : 1)
  expectSame(shape.sort(order), expected.map(({ n, ...change }) => change).sort(order), 'the changes')
  expectSame(
    found.map(({ revision, n }) => [revision, n]),
    expected.map(({ revision, n }) => [revision, n]),
    'the numbers of the changes',
  )
}

/**
 * Applies a log entry by entry, and compares the outcomes, changes and final state with the reference model.
 * The results must be the same whether the rows stay in the overlay or are flushed to LevelDB.
 */
export async function expectLogMatchesModel(
  { entries, answers, model }: Written,
  level: StateLevel,
  keepsRowsInOverlay: boolean,
): Promise<void> {
  await using testStates = new TestStates()
  const changes: Change[] = []
  const { state } = await testStates.open(level, {
    flushEveryMs: keepsRowsInOverlay ? 60_000 : 0,
  })
  state.follow({
    onChanges: (some) => changes.push(...some.map(({ last, time, by, ...change }) => copyChange(change))),
  })
  for (const [at, one] of entries.entries()) expectSameOutcomes(await state.apply([one]), answers[at] ?? [])
  await expectMatchesModel(state, model)
  sameChanges(changes, model.changes)
  const { digest } = await state.verifyRows()
  expectSame(digest, state.digest.digest, 'the digest')
}

/**
 * Compares everything that can be read with the reference model. In the history, only every `step`-th
 * revision is read.
 */
export async function expectMatchesModel(state: StateMachine, model: Model, step = 3): Promise<void> {
  expectSame(state.revision, model.revision, 'the revision')
  expectSame(
    state.catalog.audit({ limit: 1000 }).entries.map(({ details, store, ...entry }) => entry),
    model.audit.entries,
    'the audit log',
  )
  await expectHistoryMatchesModel(state, model, step)
  const contents = model.contents()
  const named = contents.filter(({ app }) => app === undefined)
  expectSame(
    state.catalog.stores().map(({ name, number, keys, bytes }) => ({ name, number, keys, bytes })),
    named.map(({ name, number, keys, bytes }) => ({ name, number, keys, bytes })),
    'the stores and their counts',
  )
  const apps = contents.flatMap(({ app, keys, bytes }) =>
    app === undefined ? [] : [{ id: app, keys, bytes }],
  )
  expectSame(
    state.catalog.apps().map(({ id, keys, bytes }) => ({ id, keys, bytes })),
    apps.sort((left, right) => (left.id < right.id ? -1 : 1)),
    'the apps and their counts',
  )
  expectSame(
    state.garbage.droppedStoreNumbers(),
    [...model.dropped()].sort((left, right) => left - right),
    'the dropped stores',
  )
  const byHash = (left: { hash: string }, right: { hash: string }) => (left.hash < right.hash ? -1 : 1)
  const listed = model.liveTokens().filter(({ login, replaced }) => !(login && replaced))
  expectSame([...state.catalog.tokens()].sort(byHash), listed.sort(byHash), 'the tokens')
  for (const token of model.liveTokens())
    expectSame(
      state.catalog.token(token.hash),
      isPastWallExpiry(model, token) ? undefined : token,
      'the token of a secret',
    )
  expectSame(
    (await state.catalog.leases({ limit: 1000 })).map(({ id, owner, team, ttl, expires }) => [
      id,
      { owner, team, ttl, expires },
    ]),
    [...model.leases].sort(([left], [right]) => (left < right ? -1 : 1)),
    'the leases',
  )
  const endOfTime = Number.MAX_SAFE_INTEGER
  for (const now of [model.time, endOfTime]) {
    const found = await state.garbage.findExpiredItems(now, 1000)
    const expected = model.due(now, 1000)
    // A hidden record stays due until its row is removed.
    if (state.garbage.tombstoneCount === 0)
      expectSame(found.records, expected.records, 'the records that are due')
    expectSame([...found.tokens].sort(), [...expected.tokens].sort(), 'the tokens that are due')
  }
  const size = { limit: 1000, maxBytes: 1 << 20 } as const
  for (const { app, name, records } of contents) {
    // An empty prefix selects the keys of all users and bots in an app's store.
    const store = app === undefined ? name : { app, prefix: new Uint8Array() }
    const page = await state.reads.list({ store, ...size })
    expectSame(
      page.items.map(({ key, ...rest }) => [key, rest]),
      records,
      `the records of ${name}`,
    )
    // Small pages take the code path of long reads.
    for (const limit of [1000, 2]) {
      const read = await state.reads.openRead([{ store }], { ...size, limit })
      expectSame(read.revision, model.revision, 'the revision of a consistent read')
      const items: Item[] = []
      for await (const some of read.pages()) items.push(...some)
      await read.close()
      expectSame(items, page.items, `the records of ${name}, read consistently`)
    }
    const keys = [...page.items.map(({ key }) => key), Buffer.from('absent')]
    expectSame(await state.reads.getAll(store, keys), [...page.items, undefined], `each record of ${name}`)
  }
  // Callers go on to verify the rows in LevelDB, and no read flushes them.
  await state.flush()
}
