// Reads the history of one store page by page: its events in order, each with the value that it wrote.
//
// Batches may be written between two pages. A batch removes only the oldest part of the history. Everything else reads the same at any
// time, because a record that is replaced moves into the history in the same batch.

import type { StateLevel } from '../rows/level.ts'
import { pastValueKey } from '../rows/past-keys.ts'
import { decodeRecord, StateDamagedError } from '../rows/record.ts'
import { historyTables, recordKey } from '../rows/rows.ts'
import { firstPage, readMeta } from '../snapshots/verify.ts'
import { type ChangeEvent, type ChangePosition, isAfter } from './change.ts'
import {
  decodeChunk,
  decodeHeader,
  type HistoryHeader,
  headerKey,
  type KeptEvent,
  rangeOf,
  replacedKey,
} from './history-rows.ts'

/** The events that are wanted. */
export type HistoryQuery = {
  readonly after: ChangePosition
  readonly store: number
  readonly matches: (key: Uint8Array) => boolean
  /** Whether events come with their values. */
  readonly values: boolean
}

/** Some events, and the last revision whose events have all been read. The reader may empty the list. */
export type HistoryPage = { readonly events: ChangeEvent[]; readonly through: number }

/** The history up to one revision. */
export type HistoryReader = {
  /** Every event after this revision, up to `through`, is kept. */
  readonly since: number
  readonly through: number
  /**
   * Events after a position. The position must not lie before `since`. A page may be empty if no event matches for long. Throws
   * `HistoryGoneError` if events were removed before they were read.
   */
  readonly pages: (query: HistoryQuery) => AsyncIterable<HistoryPage>
}

/** The next events to read are no longer kept. */
export class HistoryGoneError extends Error {
  override readonly name = 'HistoryGoneError'
}

/** Values are read together up to so many bytes. A larger value is read alone. */
const valueBytes = 1024 * 1024

/** Runs a read of the state machine. If the read finds damage, the state machine ends. */
type GuardedRead = <T>(read: () => Promise<T>) => Promise<T>

/** The last revision whose replaced value could not be read. No key needs that value, so the history just begins after it. */
export type HistoryLoss = {
  through: number
  /** The same for single stores, whose own history had the value and was trimmed. */
  readonly ofStores: Map<number, number>
}

/** Rejects with `StateDamagedError` if rows are damaged. */
export async function openHistory(
  level: StateLevel,
  reading: GuardedRead,
  loss: HistoryLoss,
  store = 0,
): Promise<HistoryReader> {
  return level.lock.read(async () => {
    const { revision } = await readMeta(level)
    const header = await readHeader(level)
    return {
      // Before the first batch, LevelDB still has the header from before it was opened (see `loadHistory`).
      since:
        header?.through === revision
          ? Math.max(header.since, loss.through, loss.ofStores.get(store) ?? 0)
          : revision,
      through: revision,
      pages: (query) => guarded(read(level, revision, query, loss), reading),
    }
  })
}

async function readHeader(level: StateLevel): Promise<HistoryHeader | undefined> {
  const row = await level.get(headerKey)
  return row === undefined ? undefined : decodeHeader(row)
}

/** Throws unless every event after this revision is still kept. Call it in the same turn in which events or values are read. */
async function checkKept(level: StateLevel, revision: number): Promise<void> {
  const header = await readHeader(level)
  if (header === undefined || header.since <= revision) return
  throw new HistoryGoneError(`The changes after revision ${revision} are not kept any more.`)
}

async function* read(
  level: StateLevel,
  through: number,
  query: HistoryQuery,
  loss: HistoryLoss,
): AsyncGenerator<HistoryPage, void> {
  const { after } = query
  const range = rangeOf(historyTables.events, after.revision, through)
  // If the caller has only a part of a revision, the rest of that revision must still be kept.
  let whole = after.n === undefined ? after.revision : after.revision - 1
  let next: { readonly gt: Uint8Array } | { readonly gte: Uint8Array } = range
  for (;;) {
    const rows = await level.lock.read(async () => {
      await checkKept(level, whole)
      return firstPage(level, { lt: range.lt, ...next })
    })
    const end = rows.at(-1)
    if (end === undefined) break
    next = { gt: end[0] }
    const wanted: KeptEvent[] = []
    for (const event of rows.flatMap(([key, value]) => decodeChunk(key, value))) {
      if (event.last) whole = event.revision
      const isWanted = event.store === query.store && isAfter(event, after) && query.matches(event.key)
      if (isWanted) wanted.push(event)
    }
    for (const some of portions(wanted, query.values)) {
      const events = query.values ? await withValues(level, some, loss) : some.map(withoutValue)
      const last = some.at(-1)
      // A portion may end within a revision. Then that revision has not been read completely.
      yield { events, through: last === undefined || some === wanted ? whole : lastWhole(last) }
    }
  }
  yield { events: [], through }
}

async function* guarded<T>(steps: AsyncGenerator<T, void>, reading: GuardedRead): AsyncGenerator<T, void> {
  try {
    for (;;) {
      const step = await reading(() => steps.next())
      if (step.done === true) return
      yield step.value
    }
  } finally {
    await steps.return()
  }
}

function lastWhole({ revision, last }: KeptEvent): number {
  return last ? revision : revision - 1
}

/** Returns at least one portion, so that a page without events still says how far the reading came. */
function* portions(events: readonly KeptEvent[], values: boolean): Generator<readonly KeptEvent[], void> {
  const total = values ? events.reduce((sum, { record }) => sum + (record?.size ?? 0), 0) : 0
  if (total <= valueBytes) {
    yield events
    return
  }
  let some: KeptEvent[] = []
  let bytes = 0
  for (const event of events) {
    const size = event.record?.size ?? 0
    if (some.length > 0 && bytes + size > valueBytes) {
      yield some
      some = []
      bytes = 0
    }
    some.push(event)
    bytes += size
  }
  yield some
}

async function withValues(
  level: StateLevel,
  events: readonly KeptEvent[],
  loss: HistoryLoss,
): Promise<ChangeEvent[]> {
  const sets = events.filter(({ record }) => record !== undefined && record.value === undefined)
  const [first] = sets
  const found =
    first === undefined
      ? new Map<KeptEvent, Uint8Array>()
      : await level.lock.read(async () => {
          await checkKept(level, first.revision - 1)
          return valuesOf(level, sets, loss)
        })
  return events.map((event) => {
    const { record, ...change } = event
    if (record === undefined) return { ...change, record }
    const { contentType, expires } = record
    return { ...change, record: { contentType, expires, value: record.value ?? found.get(event) } }
  })
}

/**
 * The value that each event wrote. It is in this history or in that of the store if the record was replaced, and otherwise in the record. The history is asked
 * first, because a later record of the key may be far larger than the event says.
 */
async function valuesOf(
  level: StateLevel,
  sets: readonly KeptEvent[],
  loss: HistoryLoss,
): Promise<Map<KeptEvent, Uint8Array>> {
  const lost = (): HistoryGoneError => {
    loss.through = Math.max(loss.through, sets.at(-1)?.revision ?? 0)
    return new HistoryGoneError(`The changes up to revision ${loss.through} cannot be read any more.`)
  }
  const replaced = await recordsOf(level, sets, (event) =>
    replacedKey(event.revision, locationOf(event)),
  ).catch((error: unknown) => {
    throw error instanceof StateDamagedError ? lost() : error
  })
  const found = new Map<KeptEvent, Uint8Array>()
  /** Returns the events whose values are still missing. */
  const take = (events: readonly KeptEvent[], records: typeof replaced) => {
    for (const [at, event] of events.entries()) {
      const record = records[at]
      if (record?.revision === event.revision) found.set(event, record.value)
    }
    return events.filter((event) => !found.has(event))
  }
  let missing = take(sets, replaced)
  missing = take(
    missing,
    await recordsOf(level, missing, (event) => pastValueKey(locationOf(event), event.revision)),
  )
  const last = take(missing, await recordsOf(level, missing, locationOf)).at(-1)
  if (last !== undefined) {
    loss.ofStores.set(last.store, Math.max(loss.ofStores.get(last.store) ?? 0, last.revision))
    throw new HistoryGoneError(`The changes up to revision ${last.revision} cannot be read any more.`)
  }
  return found
}

async function recordsOf(level: StateLevel, sets: readonly KeptEvent[], keyOf: (event: KeptEvent) => Buffer) {
  const rows = await level.getMany(sets.map(keyOf))
  return sets.map((event, at) => rows[at] && decodeRecord(locationOf(event), rows[at]))
}

function withoutValue(event: KeptEvent): ChangeEvent {
  const { record, ...change } = event
  if (record === undefined) return { ...change, record }
  return { ...change, record: { contentType: record.contentType, expires: record.expires, value: undefined } }
}

function locationOf({ store, key }: KeptEvent): Buffer {
  return recordKey(store, key)
}
