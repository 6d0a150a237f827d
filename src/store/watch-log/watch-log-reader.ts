// Reads one store's events from the watch log, in order and page by page, each with the value that it wrote.
//
// The reader needs no snapshot, although LevelDB may be written between two pages. A write removes only the
// oldest part of the watch log. Every other event keeps its value: when a record is replaced, the same
// LevelDB batch moves the old record into the watch log.

import { TrivetError } from '../../protocol/errors.ts'
import type { StateLevel } from '../engine/level.ts'
import { firstPage } from '../engine/pages.ts'
import { type GuardedRead, guardEachStep } from '../engine/state-guard.ts'
import { type ChangeEvent, type ChangePosition, isAfter } from '../model/change.ts'
import { decodeRecord, StateCorruptError } from '../rows/record.ts'
import { recordKey, watchLogTables } from '../rows/row-keys.ts'
import { isPointer, revisionInPointer } from '../values/value-pointer.ts'
import type { WatchLogRevisionRange } from './watch-log.ts'
import { decodeChunk, rangeOf, readHeader, replacedRecordKey, type WatchLogEvent } from './watch-log-rows.ts'

/** Selects the events to read from the watch log. */
export type WatchLogQuery = {
  readonly after: ChangePosition
  readonly store: number
  readonly matches: (key: Uint8Array) => boolean
  /** Whether events come with their values. */
  readonly values: boolean
}

/**
 * A page of events. `through` is the last revision whose events have all been read. The consumer may empty
 * the list.
 */
export type WatchLogPage = { readonly events: ChangeEvent[]; readonly through: number }

/** Reads the watch log up to the revision `through`. */
export type WatchLogReader = WatchLogRevisionRange & {
  /**
   * Yields the events after a position, which must not be before `since`. A page is empty if none of its
   * events matches. Throws `WatchLogGoneError` if events were removed before they were read. Throws
   * `compacted` if a value was in the store's history and has been trimmed.
   */
  readonly pages: (query: WatchLogQuery) => AsyncIterable<WatchLogPage>
}

/** The watch log no longer has the events that the reader needs next. */
export class WatchLogGoneError extends Error {
  override readonly name = 'WatchLogGoneError'
}

/** Values are read in groups of up to this many bytes. A larger value is read alone. */
const maxGroupBytes = 1024 * 1024

/**
 * Tracks which past values the watch log can no longer provide. `lostThroughRevision` is the last revision
 * whose replaced value was unreadable. No current key needs that value, so nothing is repaired, and the watch
 * log simply begins after that revision.
 */
export type WatchLogLoss = {
  lostThroughRevision: number
  /** For each store number, the last revision whose value was trimmed from that store's history. */
  readonly trimmedThroughByStore: Map<number, number>
}

/** Identifies one version of a key: the key as it is stored, and the revision that wrote the version. */
export type WrittenVersion = { readonly key: Uint8Array; readonly revision: number }

export type WatchLogSource = {
  readonly level: StateLevel
  readonly guardRead: GuardedRead
  readonly loss: WatchLogLoss
  /**
   * Looks up replaced versions in their store's history. Returns their values in order, with undefined for a
   * version that the history lacks.
   */
  readonly findValuesInHistory: (
    store: number,
    versions: readonly WrittenVersion[],
  ) => Promise<readonly (Uint8Array | undefined)[]>
}

/**
 * Returns a reader of the watch log. Opening reads nothing from disk, because thousands of watchers may do so
 * at once.
 */
export function openWatchLog(
  source: WatchLogSource,
  { since, through }: WatchLogRevisionRange,
  store = 0,
): WatchLogReader {
  const { guardRead, loss } = source
  return {
    since: Math.max(since, loss.lostThroughRevision, loss.trimmedThroughByStore.get(store) ?? 0),
    through,
    pages: (query) => guardEachStep(readPages(source, through, query), guardRead),
  }
}

/**
 * Throws unless the watch log still has every event after this revision. Call it under the same read lock as
 * the read of events or values.
 */
async function requireEventsAfter(level: StateLevel, revision: number): Promise<void> {
  const header = await readHeader(level)
  if (header === undefined || header.since <= revision) return
  throw new WatchLogGoneError(`The changes after revision ${revision} are not kept any more.`)
}

async function* readPages(
  source: WatchLogSource,
  through: number,
  query: WatchLogQuery,
): AsyncGenerator<WatchLogPage, void> {
  const { level } = source
  const { after } = query
  const range = rangeOf(watchLogTables.events, after.revision, through)
  // If the caller has received only a part of a revision, the watch log must still have the rest of that
  // revision.
  let lastCompleteRevision = after.n === undefined ? after.revision : after.revision - 1
  let lowerBound: { readonly gt: Uint8Array } | { readonly gte: Uint8Array } = range
  for (;;) {
    const rows = await level.lock.read(async () => {
      await requireEventsAfter(level, lastCompleteRevision)
      return firstPage(level, { lt: range.lt, ...lowerBound })
    })
    const lastRow = rows.at(-1)
    if (lastRow === undefined) break
    lowerBound = { gt: lastRow[0] }
    const matchingEvents: WatchLogEvent[] = []
    for (const event of rows.flatMap(([key, value]) => decodeChunk(key, value))) {
      if (event.last) lastCompleteRevision = event.revision
      const isWanted = event.store === query.store && isAfter(event, after) && query.matches(event.key)
      if (isWanted) matchingEvents.push(event)
    }
    for (const group of groupsByValueSize(matchingEvents, query.values)) {
      const events = query.values
        ? await withValues(source, group)
        : group.map((event) => withValue(event, undefined))
      const lastEvent = group.at(-1)
      // Report the last revision that was read completely. These events may end in the middle of a revision,
      // which then does not count.
      yield {
        events,
        through:
          lastEvent === undefined || group === matchingEvents
            ? lastCompleteRevision
            : lastCompleteRevisionOf(lastEvent),
      }
    }
  }
  yield { events: [], through }
}

function lastCompleteRevisionOf({ revision, last }: WatchLogEvent): number {
  return last ? revision : revision - 1
}

/**
 * Splits events into groups whose values fit into one read. Yields at least one group, so that a page without
 * events still reports progress.
 */
function* groupsByValueSize(
  events: readonly WatchLogEvent[],
  includesValues: boolean,
): Generator<readonly WatchLogEvent[], void> {
  const totalValueBytes = includesValues
    ? events.reduce((sum, { record }) => sum + (record?.size ?? 0), 0)
    : 0
  if (totalValueBytes <= maxGroupBytes) {
    yield events
    return
  }
  let group: WatchLogEvent[] = []
  let bytes = 0
  for (const event of events) {
    const size = event.record?.size ?? 0
    if (group.length > 0 && bytes + size > maxGroupBytes) {
      yield group
      group = []
      bytes = 0
    }
    group.push(event)
    bytes += size
  }
  yield group
}

async function withValues(source: WatchLogSource, events: readonly WatchLogEvent[]): Promise<ChangeEvent[]> {
  const valuesByEvent = await valuesOf(
    source,
    events.filter(({ record }) => record !== undefined && record.value === undefined),
  )
  return events.map((event) => withValue(event, event.record?.value ?? valuesByEvent.get(event)))
}

function withValue({ record, ...change }: WatchLogEvent, value: Uint8Array | undefined): ChangeEvent {
  return { ...change, record: record && { contentType: record.contentType, expires: record.expires, value } }
}

type ValuesByEvent = Map<WatchLogEvent, Uint8Array>

/**
 * Finds the value that each `set` event of one store wrote. The value is in the key's current record or, once
 * replaced, in the watch log or the store's history. The history is searched last, after the read lock is
 * released. Concurrent writes cannot hide a value from that search, because they only move values into the
 * history.
 */
async function valuesOf(source: WatchLogSource, setEvents: readonly WatchLogEvent[]): Promise<ValuesByEvent> {
  const { level, loss } = source
  const valuesByEvent: ValuesByEvent = new Map()
  const [firstEvent] = setEvents
  if (firstEvent === undefined) return valuesByEvent
  const eventsWithoutValue = () => setEvents.filter((event) => !valuesByEvent.has(event))
  await level.lock.read(async () => {
    await requireEventsAfter(level, firstEvent.revision - 1)
    await findValuesInReplacedRecords(source, setEvents, valuesByEvent)
    await findValuesInCurrentRecords(level, eventsWithoutValue(), valuesByEvent)
  })
  const remainingEvents = eventsWithoutValue()
  const values = await source.findValuesInHistory(firstEvent.store, remainingEvents)
  for (const [at, event] of remainingEvents.entries()) {
    const value = values[at]
    if (value !== undefined) valuesByEvent.set(event, value)
  }
  const lastEventWithLostValue = eventsWithoutValue().at(-1)
  if (lastEventWithLostValue === undefined) return valuesByEvent
  loss.trimmedThroughByStore.set(
    lastEventWithLostValue.store,
    Math.max(
      loss.trimmedThroughByStore.get(lastEventWithLostValue.store) ?? 0,
      lastEventWithLostValue.revision,
    ),
  )
  const { revision } = lastEventWithLostValue
  throw new TrivetError('compacted', `The values up to revision ${revision} are not kept any more.`, {
    revision,
  })
}

async function findValuesInReplacedRecords(
  { level, loss }: WatchLogSource,
  setEvents: readonly WatchLogEvent[],
  valuesByEvent: ValuesByEvent,
): Promise<void> {
  try {
    const rows = await level.getMany(
      setEvents.map((event) => replacedRecordKey(event.revision, recordKeyOf(event))),
    )
    for (const [at, event] of setEvents.entries()) addValueIfMatching(event, rows[at], valuesByEvent)
  } catch (error) {
    if (!(error instanceof StateCorruptError)) throw error
    loss.lostThroughRevision = Math.max(loss.lostThroughRevision, setEvents.at(-1)?.revision ?? 0)
    throw new WatchLogGoneError(
      `The changes up to revision ${loss.lostThroughRevision} cannot be read any more.`,
    )
  }
}

/**
 * Finds the values that are still in the keys' current records. A large value is in a separate file, and its
 * row only points to it. Such a value is read only if the row has the event's revision, because a newer value
 * may be far larger.
 */
async function findValuesInCurrentRecords(
  level: StateLevel,
  setEvents: readonly WatchLogEvent[],
  valuesByEvent: ValuesByEvent,
): Promise<void> {
  const rowsOrPointers = await (level.stored ?? level).getMany(setEvents.map(recordKeyOf))
  const eventsWithLargeValues: WatchLogEvent[] = []
  for (const [at, event] of setEvents.entries()) {
    const row = rowsOrPointers[at]
    if (row === undefined || !isPointer(row)) addValueIfMatching(event, row, valuesByEvent)
    else if (revisionInPointer(recordKeyOf(event), row) === event.revision) eventsWithLargeValues.push(event)
  }
  const rows = await level.getMany(eventsWithLargeValues.map(recordKeyOf))
  for (const [at, event] of eventsWithLargeValues.entries())
    addValueIfMatching(event, rows[at], valuesByEvent)
}

function addValueIfMatching(
  event: WatchLogEvent,
  row: Uint8Array | undefined,
  valuesByEvent: ValuesByEvent,
): void {
  const record = row && decodeRecord(recordKeyOf(event), row)
  if (record?.revision === event.revision) valuesByEvent.set(event, record.value)
}

function recordKeyOf({ store, key }: WatchLogEvent): Buffer {
  return recordKey(store, key)
}
