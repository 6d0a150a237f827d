// Compares every read of a store's history with the reference model.

import assert from 'node:assert/strict'
import type {
  ChangedKeysQuery,
  ChangesQuery,
  HistoryPoint,
  HistoryPosition,
  ValueVersion,
} from '../../../src/store/model/history.ts'
import type { ItemOrMetadata } from '../../../src/store/model/items.ts'
import type { Namespace } from '../../../src/store/model/namespaces.ts'
import { logTimeOf, wallTimeOf } from '../../../src/store/model/times.ts'
import type { StateMachine } from '../../../src/store/state-machine.ts'
import type { HistoryModel, PastChange, PastRecord } from '../reference/history.ts'
import { text } from '../reference/records.ts'
import type { Model } from '../reference/state.ts'

type StoreFixture = {
  readonly state: StateMachine
  readonly store: Namespace
  readonly number: number
  readonly past: HistoryModel
  readonly records: ReadonlyMap<string, PastRecord>
  readonly since: number
  /** The changes after the revision `since`, which the history must still have. */
  readonly kept: readonly PastChange[]
}

const bytesOf = (key: string) => Buffer.from(key, 'latin1')

/** Compares the history of each store with the model. Only every `step`-th revision is read. */
export async function expectHistoryMatchesModel(state: StateMachine, model: Model, step = 3): Promise<void> {
  for (const { number, app, definition, dropped, records } of model.stores) {
    if (dropped) continue
    const store = app === undefined ? definition.name : { app, prefix: new Uint8Array() }
    const reach = state.catalog.store(store)?.reach
    assert.equal(reach === undefined, definition.history === undefined)
    if (reach === undefined) continue
    const past = model.historyOf(number)
    const begin = past.begins.at(-1)?.revision ?? 0
    const since = reach.revision
    assert(since === begin || (since > begin && since <= past.trimmable), 'the reach')
    const kept = past.changes.filter(({ revision }) => revision > since)
    const fixture = { state, store, number, past, records, since, kept }
    const { offsets } = state.clocks
    // A wall time that the clocks have shown twice means the later moment, which lies in the history.
    const isEarlier = logTimeOf(wallTimeOf(reach.time - 1, offsets), offsets) < reach.time
    const earlier = { time: wallTimeOf(reach.time - 1, offsets) }
    const isAudited =
      state.catalog.audit({ action: 'store-create', store: definition.name }).entries.length > 0
    const isComplete = since === 0 || (since === past.createdAt && isAudited)
    if (isComplete && isEarlier && reach.time - 1 < model.time) await compareAt(fixture, earlier, true)
    for (const at of [{ revision: since - 1 }, ...(isComplete || !isEarlier ? [] : [earlier])])
      await assert.rejects(state.reads.readHistory({ type: 'get', store, at, keys: [] }), {
        code: 'compacted',
        revision: since,
      })
    for (let revision = since; revision <= model.revision; revision += step)
      await compareAt(fixture, { revision }, revision % 2 === 0)
    for (const time of new Set(kept.flatMap(({ time }) => [time - 1, time]))) {
      const at = { time: wallTimeOf(time, offsets) }
      if (time >= reach.time && logTimeOf(at.time, offsets) < model.time)
        await compareAt(fixture, at, time % 2 === 0)
    }
    const middle = kept[kept.length >> 1]
    await compareChanges(fixture, {})
    await compareChanges(fixture, {
      prefix: bytesOf('c'),
      by: 'admin',
      to: middle && { revision: middle.revision },
    })
    await compareChanges(fixture, { key: bytesOf(middle?.key ?? '') })
    for (const query of [{}, { by: 'admin' }, { by: 'cart' }, { deleted: true }])
      await compareChangedKeys(fixture, query, kept[kept.length >> 2]?.revision ?? since)
    await compareEvents(fixture, model)
  }
}

function describeVersion(
  key: string,
  record: PastRecord | ValueVersion | ItemOrMetadata | undefined,
  past?: HistoryModel,
): string {
  if (record === undefined) return 'none'
  const { revision, contentType, expires, value } = record
  const isPurged =
    typeof value === 'string'
      ? past?.isPurged(key, { ...record, value })
      : 'purged' in record && record.purged
  const shown = value instanceof Uint8Array ? text(value) : isPurged ? 'purged' : value
  return `${key} ${revision} ${contentType} ${expires} ${shown}`
}

async function compareAt(
  { state, store, past, records }: StoreFixture,
  at: HistoryPoint,
  reverse: boolean,
): Promise<void> {
  const expected = new Map(
    past.at('time' in at ? { time: logTimeOf(at.time, state.clocks.offsets) } : at, records),
  )
  const listed: ItemOrMetadata[] = []
  const limit = 2 + (expected.size >> 2)
  for (let more = true; more;) {
    const page = await state.reads.readHistory({
      type: 'list',
      store,
      at,
      reverse,
      limit,
      maxBytes: 2 ** 20,
      after: listed.at(-1)?.key,
    })
    listed.push(...page.items)
    more = page.more
  }
  const purged = [...expected].filter((pair) => past.isPurged(...pair)).map(([key]) => key)
  for (const key of purged) {
    expected.delete(key)
    await assert.rejects(state.reads.readHistory({ type: 'get', store, at, keys: [bytesOf(key)] }), {
      code: 'compacted',
    })
  }
  assert.deepEqual(
    (reverse ? listed.reverse() : listed).map((item) => describeVersion(text(item.key), item)),
    [...expected].map((pair) => describeVersion(...pair)),
  )
  const keys = [...new Set(past.changes.map(({ key }) => key))].filter((key) => !purged.includes(key))
  const { items } = await state.reads.readHistory({ type: 'get', store, at, keys: keys.map(bytesOf) })
  assert.deepEqual(
    keys.map((key, n) => describeVersion(key, items[n])),
    keys.map((key) => describeVersion(key, expected.get(key))),
  )
}

async function compareChanges(
  { state, store, past, kept }: StoreFixture,
  query: Partial<ChangesQuery>,
): Promise<void> {
  const expected = kept
    .filter(({ key }) =>
      query.key ? key === text(query.key) : key.startsWith(text(query.prefix ?? bytesOf(''))),
    )
    .filter(
      ({ by, revision }) =>
        by === (query.by ?? by) && !(query.to && 'revision' in query.to && revision > query.to.revision),
    )
    .map(({ key, revision, type, time, by, before, after }) => [
      revision,
      type,
      time,
      by,
      describeVersion(key, before, past),
      describeVersion(key, after, past),
    ])
  const limit = 2 + (expected.length >> 3)
  for (const order of ['oldest', 'newest'] as const) {
    const found: unknown[][] = []
    let next: HistoryPosition | undefined
    do {
      const page = await state.reads.readHistory({
        ...query,
        type: 'changes',
        store,
        order,
        values: true,
        limit,
        after: next,
      })
      for (const { key, revision, type, time, by, before, after } of page.changes)
        found.push([
          revision,
          type,
          time,
          by,
          describeVersion(text(key), before),
          describeVersion(text(key), after),
        ])
      next = page.next
    } while (next !== undefined)
    if (order === 'newest') found.reverse()
    assert.deepEqual(
      found.map(([revision]) => revision),
      expected.map(([revision]) => revision),
    )
    assert.deepEqual(found.toSorted(), expected.toSorted())
  }
}

async function compareChangedKeys(
  fixture: StoreFixture,
  query: Partial<ChangedKeysQuery>,
  revision: number,
): Promise<void> {
  const { state, store, past, kept, records } = fixture
  const byKey = Map.groupBy(
    kept.filter((change) => change.revision > revision),
    ({ key }) => key,
  )
  const expected = [...byKey.keys()].sort().flatMap((key) => {
    const changes = byKey.get(key) ?? []
    const last = changes.at(-1)
    const first = query.deleted ? last : changes.find(({ by }) => by === (query.by ?? by))
    if (first === undefined || (query.deleted && first.type === 'set')) return []
    const byOthers = changes.some(
      ({ by, revision }) => query.by && by && by !== query.by && revision > first.revision,
    )
    const record = records.get(key)
    const current = (record?.expires ?? Number.POSITIVE_INFINITY) > state.time ? record?.revision : undefined
    return [[key, describeVersion(key, first.before, past), current, last?.revision, last?.by, byOthers]]
  })
  const found: unknown[][] = []
  const limit = 2 + (expected.length >> 1)
  let after: Uint8Array | undefined
  do {
    const page = await state.reads.readHistory({
      ...query,
      type: 'changedKeys',
      store,
      from: { revision },
      values: true,
      limit,
      after,
    })
    for (const { key, before, current, last, changedByOthers } of page.keys)
      found.push([
        text(key),
        describeVersion(text(key), before),
        current?.revision,
        last.revision,
        last.by,
        changedByOthers,
      ])
    after = page.next
  } while (after !== undefined)
  assert.deepEqual(found, expected)
}

/**
 * Checks that the node's watch log and the store's history give a resuming watcher the same events, as far
 * back as both reach.
 */
async function compareEvents({ state, number, since }: StoreFixture, model: Model): Promise<void> {
  const local = await state.reads.openWatchLog(number)
  const query = {
    store: number,
    after: { revision: Math.max(since, local.since) },
    matches: () => true,
    values: true,
  }
  const [fromWatchLog, fromHistory] = await Promise.all(
    [local.pages(query), state.reads.historyEvents(query, model.revision)].map(async (pages) =>
      (await all(pages))
        .flatMap(({ events }) => events)
        .map(({ key, record, ...event }) => ({
          ...event,
          ...record,
          key: text(key),
          value: record?.value && text(record.value),
        })),
    ),
  )
  assert.deepEqual(fromHistory, fromWatchLog)
}

export async function all<T>(source: AsyncIterable<T>): Promise<T[]> {
  const items: T[] = []
  for await (const item of source) items.push(item)
  return items
}
