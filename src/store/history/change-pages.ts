// Reads a store's changes in revision order, for the history of a key or prefix, and for watchers that resume
// from an old revision.

import { asBuffer } from '../../runtime/bytes.ts'
import type { KeyValuePair } from '../engine/level.ts'
import type { ChangeEvent } from '../model/change.ts'
import {
  type ChangeRow,
  type ChangesPage,
  type ChangesQuery,
  type HistoryPosition,
  historyPageBytes,
  type ValueVersion,
} from '../model/history.ts'
import { isAuthor, nameOfAuthor } from '../model/identity.ts'
import {
  changeIndexKey,
  endOfRevision,
  revisionOfChange,
  timelineEnd,
  timelineKey,
} from '../rows/history-keys.ts'
import { recordKey } from '../rows/row-keys.ts'
import {
  type FoundChange,
  type HistoryView,
  type HistoryViewRunner,
  maxReadCostPerPage,
  missingRowError,
  purgedError,
} from './history-view.ts'
import {
  changesAfter,
  type HistoryKey,
  historyKeyOf,
  maxConcurrentKeyLookups,
  recordAt,
} from './key-changes.ts'
import { decodeChangeAt, decodeTimeline, type TimelineEvent } from './timeline.ts'
import { readWrittenValues } from './written-values.ts'

/**
 * The most changes that one read examines. The limit keeps reads short, because a read blocks LevelDB writes.
 * It is lower if values are requested, because finding each value takes extra seeks.
 */
const maxChangesPerRead = { withoutValues: 1000, withValues: 64, forWatcher: 256 } as const

/** The part of a history to read: at most `limit` changes between two positions, both exclusive. */
type HistorySpan = {
  readonly low: HistoryPosition
  readonly high: HistoryPosition
  readonly reverse: boolean
  readonly limit: number
}

type FoundEvent = { readonly event: TimelineEvent; readonly rowKey: Buffer; readonly change: FoundChange }

/**
 * The result of a scan. `next` is the last position that was examined, or undefined at the end of the span.
 */
type ScanResult = { readonly foundEvents: readonly FoundEvent[]; readonly next: HistoryPosition | undefined }

/**
 * Reads one page of changes. `namespace` is the key prefix of an app's user, and is stripped from the
 * returned keys.
 */
export async function readChanges(
  runInView: HistoryViewRunner,
  namespace: Uint8Array,
  query: ChangesQuery,
): Promise<ChangesPage> {
  const { from, to } = query
  const resolvedBounds = await runInView(async (view) => ({
    ...query,
    from: from && { revision: await view.resolveToRevision(from, 'from') },
    to: to && { revision: await view.resolveToRevision(to, 'to') },
  }))
  const changes: ChangeRow[] = []
  let totalReadCost = 0
  let { after } = query
  let bytesLeft = historyPageBytes
  for (;;) {
    const remainingQuery = { ...resolvedBounds, after, limit: query.limit - changes.length }
    const page = await runInView(async (view) => {
      const partialPage = await readChangesInView(view, namespace, remainingQuery, bytesLeft)
      totalReadCost += view.readCost
      return partialPage
    })
    changes.push(...page.changes)
    for (const change of page.changes) bytesLeft -= bytesOf(change)
    after = page.next
    if (
      after === undefined ||
      changes.length >= query.limit ||
      bytesLeft < 0 ||
      totalReadCost >= maxReadCostPerPage
    )
      return { ...page, changes }
  }
}

function bytesOf({ key, before, after }: ChangeRow): number {
  return key.length + (before?.value?.length ?? 0) + (after?.value?.length ?? 0)
}

async function readChangesInView(
  view: HistoryView,
  namespace: Uint8Array,
  query: ChangesQuery,
  maxBytes: number,
): Promise<ChangesPage> {
  const { key, by, values: includesValues, limit } = query
  const span = await resolveHistorySpan(view, query)
  const storedPrefix = Buffer.concat([namespace, key ?? query.prefix ?? new Uint8Array()])
  const { foundEvents, next } =
    key === undefined
      ? await scanTimeline(
          view,
          span,
          (key) => key.length >= storedPrefix.length && storedPrefix.every((byte, at) => byte === key[at]),
        )
      : await scanChangesOfKey(view, span, storedPrefix)
  const { revision } = view.meta
  const changes: ChangeRow[] = []
  let bytes = 0
  let previousPosition: HistoryPosition | undefined
  for (const item of foundEvents) {
    const { event, rowKey, change } = item
    // A write over an expired record has two events for watchers, but is one change. So the extra `expire`
    // event is skipped.
    if (event.type !== change.type || (by !== undefined && !isAuthor(change.by, query))) continue
    if (changes.length >= limit || bytes > maxBytes) return { changes, next: previousPosition, revision }
    const before = change.before && (await view.readValueVersion(rowKey, change.before, includesValues))
    const after = await versionWrittenBy(view, item, includesValues)
    const row = {
      ...change,
      by: nameOfAuthor(change.by),
      key: Buffer.from(event.key.subarray(namespace.length)),
      before,
      after,
    }
    changes.push(row)
    bytes += bytesOf(row)
    previousPosition = positionOf(event)
  }
  return { changes, next, revision }
}

async function resolveHistorySpan(
  view: HistoryView,
  { from, to, after, order, values: includesValues, by, limit }: ChangesQuery,
): Promise<HistorySpan> {
  const reverse = order === 'newest'
  let low = positionAtEndOf(
    from === undefined ? view.header.since : await view.resolveToRevision(from, 'from'),
  )
  let high = positionAtEndOf(to === undefined ? view.meta.revision : await view.resolveToRevision(to, 'to'))
  if (after !== undefined && reverse && comparePositions(after, high) < 0) high = after
  if (after !== undefined && !reverse) {
    requireHistoryAfter(view, after, 'cursor')
    if (comparePositions(after, low) > 0) low = after
  }
  const maxChangeCount = includesValues ? maxChangesPerRead.withValues : maxChangesPerRead.withoutValues
  return {
    low,
    high,
    reverse,
    limit: by === undefined ? Math.min(limit + 1, maxChangeCount) : maxChangeCount,
  }
}

type EventQuery = {
  readonly after: HistoryPosition
  readonly through: number
  readonly matches: (key: Uint8Array) => boolean
  readonly values: boolean
}

/**
 * Reads the next events for a watcher from the history. Throws `compacted` if an event was trimmed, or its
 * value was purged.
 */
export async function readEvents(
  runInView: HistoryViewRunner,
  store: number,
  { after, through, matches, values: includesValues }: EventQuery,
): Promise<{ readonly events: ChangeEvent[]; readonly next: HistoryPosition | undefined }> {
  const span = {
    low: after,
    high: positionAtEndOf(through),
    reverse: false,
    limit: maxChangesPerRead.forWatcher,
  }
  const scan = await runInView(async (view) => {
    requireHistoryAfter(view, after, 'from')
    return scanTimeline(view, span, matches)
  })
  const { foundEvents, next } = firstPage(scan, includesValues)
  const setEvents = includesValues
    ? foundEvents.map(({ event }) => event).filter(({ type }) => type === 'set')
    : []
  const writtenValues = await readWrittenValues(runInView, store, setEvents)
  if (writtenValues.includes(undefined)) {
    await runInView(async (view) => requireHistoryAfter(view, after, 'from'))
    throw purgedError()
  }
  let at = 0
  const events = foundEvents.map(({ event: { type, revision, n, last, key }, change }): ChangeEvent => {
    const writtenMetadata = type === 'set' ? change.after : undefined
    const record = writtenMetadata && {
      contentType: writtenMetadata.contentType,
      expires: writtenMetadata.expires,
      value: writtenValues[at++],
    }
    const by = type === 'expire' ? undefined : nameOfAuthor(change.by)
    return { type, revision, n, last, key: Buffer.from(key), store, record, time: change.time, by }
  })
  return { events, next }
}

function firstPage(scan: ScanResult, includesValues: boolean): ScanResult {
  let bytes = 0
  for (const [at, { event, change }] of scan.foundEvents.entries()) {
    bytes += event.key.length + (includesValues ? (change.after?.size ?? 0) : 0)
    if (bytes > historyPageBytes)
      return { foundEvents: scan.foundEvents.slice(0, at + 1), next: positionOf(event) }
  }
  return scan
}

/**
 * Throws `compacted` unless the history has everything after this position. For a position within a revision,
 * the history must have that whole revision.
 */
function requireHistoryAfter(view: HistoryView, { revision, n }: HistoryPosition, field: string): void {
  view.requireChangesKeptAfter(n === endOfRevision ? revision : revision - 1, field)
}

async function versionWrittenBy(
  view: HistoryView,
  { rowKey, change }: FoundEvent,
  includesValues: boolean,
): Promise<ValueVersion | undefined> {
  const { revision, after } = change
  if (after === undefined || !includesValues) return after && { revision, ...after }
  const record = await recordAt(view, await historyKeyOf(view, rowKey), revision)
  if (record?.metadata.revision !== revision) throw missingRowError()
  return { ...(await view.readValueVersion(rowKey, record, true)), ...after }
}

async function scanChangesOfKey(view: HistoryView, span: HistorySpan, key: Buffer): Promise<ScanResult> {
  const { reverse, limit } = span
  const historyKey = await historyKeyOf(view, recordKey(view.header.store, key))
  // The changes after `lowRevision` and up to `highRevision` remain to be read.
  let lowRevision = span.low.revision
  let highRevision = span.high.n === endOfRevision ? span.high.revision : span.high.revision - 1
  const changes: FoundChange[] = []
  while (
    lowRevision < highRevision &&
    changes.length < limit &&
    (changes.length === 0 || !view.isOverBudget)
  ) {
    const changeChainsPerRead = Math.min(maxConcurrentKeyLookups, Math.ceil((limit - changes.length) / 4))
    if (reverse) {
      const range = {
        gt: changeIndexKey(historyKey.rowKey, lowRevision),
        lt: changeIndexKey(historyKey.rowKey, highRevision),
        reverse,
      }
      const { rows, isEnd } = await view.readRows(range, changeChainsPerRead)
      const oldestIndexRow = isEnd ? undefined : rows.at(-1)
      const lowestRevision = oldestIndexRow === undefined ? lowRevision : revisionOfChange(oldestIndexRow[0])
      changes.push(
        ...(
          await changesWithin(view, historyKey, {
            low: lowestRevision,
            high: highRevision,
            chainsPerRead: changeChainsPerRead,
          })
        ).reverse(),
      )
      highRevision = lowestRevision
    } else {
      const nextChanges = await changesAfter(view, historyKey, lowRevision, changeChainsPerRead)
      changes.push(...nextChanges.changes.filter(({ revision }) => revision <= highRevision))
      lowRevision = nextChanges.isEnd ? highRevision : (nextChanges.changes.at(-1)?.revision ?? highRevision)
    }
  }
  // Each event needs a sequence number `n` within its revision, which the next page uses as its cursor. The
  // index does not store that number. But a key changes at most once per revision, so the edge of the
  // revision serves just as well: its end when reading forwards, and its start when reading backwards.
  const n = reverse ? 0 : endOfRevision
  const foundEvents = changes.slice(0, limit).map((change) => {
    const { type, revision } = change
    return { rowKey: historyKey.rowKey, change, event: { type, revision, n, last: true, key } }
  })
  const lastEvent = lowRevision < highRevision || changes.length > limit ? foundEvents.at(-1) : undefined
  return { foundEvents, next: lastEvent && positionOf(lastEvent.event) }
}

/**
 * Returns all changes of a key after the revision `low` and up to `high`, oldest first. `chainsPerRead` is
 * how many chains of linked changes (see `key-changes.ts`) are read at a time.
 */
async function changesWithin(
  view: HistoryView,
  key: HistoryKey,
  {
    low,
    high,
    chainsPerRead,
  }: { readonly low: number; readonly high: number; readonly chainsPerRead: number },
): Promise<FoundChange[]> {
  const allChanges: FoundChange[] = []
  for (let after = low; after < high;) {
    const { changes, isEnd } = await changesAfter(view, key, after, chainsPerRead)
    allChanges.push(...changes.filter(({ revision }) => revision <= high))
    after = isEnd ? high : (changes.at(-1)?.revision ?? high)
  }
  return allChanges
}

async function scanTimeline(
  view: HistoryView,
  span: HistorySpan,
  matches: (key: Uint8Array) => boolean,
): Promise<ScanResult> {
  const { events, next } = await matchingEvents(view, span, matches)
  const eventsWithRowKeys = events.map((item) => ({
    ...item,
    rowKey: recordKey(view.header.store, item.event.key),
  }))
  const eventsWithSeparateChangeRow = eventsWithRowKeys.filter(({ change }) => change === undefined)
  const keys = eventsWithSeparateChangeRow.map(({ event, rowKey }) => changeIndexKey(rowKey, event.revision))
  const values = await view.database.getMany(keys)
  const indexedChanges = await view.loadIndexedChanges(
    keys.flatMap((key, at): KeyValuePair[] => (values[at] ? [[key, values[at]]] : [])),
  )
  // Some events have no row in the index yet. A range delete writes a key's change only when the key's row is
  // physically removed, which may be much later. Until then the change is derived from the hidden row and the
  // delete's tombstone.
  const eventsUnderTombstone = eventsWithSeparateChangeRow.filter((_, at) => values[at] === undefined)
  const records =
    eventsUnderTombstone.length === 0
      ? []
      : await view.readCurrentRecords(eventsUnderTombstone.map(({ rowKey }) => rowKey))
  let at = 0
  let nextIndexedChangeIndex = 0
  let nextHiddenRecordIndex = 0
  const takeNextChange = (rowKey: Buffer): FoundChange | undefined => {
    const hasRow = values[at] !== undefined
    at += 1
    if (hasRow) return indexedChanges[nextIndexedChangeIndex++]
    return view.keyStateOf(rowKey, records[nextHiddenRecordIndex++]).deletion
  }
  return {
    foundEvents: eventsWithRowKeys.map((item) => ({
      ...item,
      change: item.change ?? requireFound(takeNextChange(item.rowKey)),
    })),
    next,
  }
}

type MatchingEvent = { readonly event: TimelineEvent; readonly change: FoundChange | undefined }

/**
 * Reads the events between two positions whose keys match the query. An event's `change` is undefined if its
 * details are stored in a separate row.
 */
async function matchingEvents(
  view: HistoryView,
  { low, high, reverse, limit }: HistorySpan,
  matches: (key: Uint8Array) => boolean,
): Promise<{ readonly events: MatchingEvent[]; readonly next: HistoryPosition | undefined }> {
  const { store } = view.header
  // The history stores changes in rows called chunks, each under the position of its last change. So the
  // first chunk whose position is beyond the span may still begin within the span, and must be read too.
  const lastChunk = await view.readFirstRow({ gte: timelineKey(store, high), lt: timelineEnd(store) })
  const range = { gt: timelineKey(store, low), lte: lastChunk?.[0] ?? timelineKey(store, high), reverse }
  const { rows, isEnd } = await view.readRows(range, 1000)
  const events: MatchingEvent[] = []
  let lastEvent: TimelineEvent | undefined
  for (const row of rows) {
    const chunk = decodeTimeline(...row)
    for (const event of reverse ? chunk.reverse() : chunk) {
      if (comparePositions(event, low) <= 0 || comparePositions(event, high) >= 0) continue
      lastEvent = event
      const { key, offsetInChunk } = event
      if (matches(key))
        events.push({
          event,
          change: offsetInChunk === undefined ? undefined : decodeChangeAt(asBuffer(row[1]), offsetInChunk),
        })
      if (events.length >= limit) return { events, next: positionOf(event) }
    }
  }
  return { events, next: isEnd ? undefined : lastEvent && positionOf(lastEvent) }
}

function requireFound<T>(found: T | undefined): T {
  if (found === undefined) throw missingRowError()
  return found
}

function positionAtEndOf(revision: number): HistoryPosition {
  return { revision, n: endOfRevision }
}

function positionOf({ revision, n }: HistoryPosition): HistoryPosition {
  return { revision, n }
}

function comparePositions(left: HistoryPosition, right: HistoryPosition): number {
  return left.revision - right.revision || left.n - right.n
}
