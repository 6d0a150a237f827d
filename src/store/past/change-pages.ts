// Reads a store's changes in the order of their revisions: for the history of a key or prefix, and for watchers that come back late.

import type { ChangeEvent } from '../history/change.ts'
import {
  type ChangeRow,
  type ChangesPage,
  type ChangesQuery,
  historyPageBytes,
  type Position,
  type Version,
} from '../past-types.ts'
import type { ReadRow } from '../rows/level.ts'
import { changeKey, endOfRevision, timelineEnd, timelineKey } from '../rows/past-keys.ts'
import type { StoredChange } from '../rows/past-rows.ts'
import { recordKey } from '../rows/rows.ts'
import { type InView, missingRow, type PastView, purgedError } from './past-view.ts'
import { decodeTimeline, type TimelineEvent } from './timeline.ts'

/** One read looks at no more changes, because batches wait for it. With values each change costs a seek. */
const maxChanges = { plain: 1000, withValues: 256 } as const

/** The changes between two positions, both exclusive. */
type Span = {
  readonly low: Position
  readonly high: Position
  readonly reverse: boolean
  readonly limit: number
}

type Found = { readonly event: TimelineEvent; readonly rowKey: Buffer; readonly change: StoredChange }

/** `next` is the last position that was looked at; undefined at the end of the span. */
type Scan = { readonly found: readonly Found[]; readonly next: Position | undefined }

/** A page ends after so many reads, even if it is empty. */
const maxReads = 64

/** `namespace` is the prefix that the reader does not see. */
export async function readChanges(
  inView: InView,
  namespace: Uint8Array,
  query: ChangesQuery,
): Promise<ChangesPage> {
  const { from, to } = query
  const resolved = await inView(async (view) => ({
    ...query,
    from: from && { revision: await view.resolve(from, 'from') },
    to: to && { revision: await view.resolve(to, 'to') },
  }))
  const changes: ChangeRow[] = []
  for (let reads = 1, { after } = query, room = historyPageBytes; ; reads++) {
    const rest = { ...resolved, after, limit: query.limit - changes.length }
    const page = await inView((view) => readSome(view, namespace, rest, room))
    changes.push(...page.changes)
    for (const change of page.changes) room -= bytesOf(change)
    after = page.next
    if (after === undefined || changes.length >= query.limit || room < 0 || reads >= maxReads)
      return { ...page, changes }
  }
}

function bytesOf({ key, before, after }: ChangeRow): number {
  return key.length + (before?.value?.length ?? 0) + (after?.value?.length ?? 0)
}

async function readSome(
  view: PastView,
  namespace: Uint8Array,
  query: ChangesQuery,
  maxBytes: number,
): Promise<ChangesPage> {
  const { key, by, values, limit } = query
  const span = await spanOf(view, query)
  const wanted = Buffer.concat([namespace, key ?? query.prefix ?? new Uint8Array()])
  const { found, next } =
    key === undefined
      ? await scanTimeline(
          view,
          span,
          (key) => key.length >= wanted.length && wanted.every((byte, at) => byte === key[at]),
        )
      : await scanKey(view, span, wanted)
  const { revision } = view.meta
  const changes: ChangeRow[] = []
  let bytes = 0
  let previous: Position | undefined
  for (const one of found) {
    const { event, rowKey, change } = one
    // Watchers see a write over an expired record as two events. It is one change.
    if (event.type !== change.type || (by !== undefined && change.by !== by)) continue
    if (changes.length >= limit || bytes > maxBytes) return { changes, next: previous, revision }
    const before = change.before && (await view.versionOf(rowKey, change.before, values))
    const after = await writtenBy(view, one, values)
    const row = { ...change, key: Buffer.from(event.key.subarray(namespace.length)), before, after }
    changes.push(row)
    bytes += bytesOf(row)
    previous = positionOf(event)
  }
  return { changes, next, revision }
}

async function spanOf(
  view: PastView,
  { from, to, after, order, values, by, limit }: ChangesQuery,
): Promise<Span> {
  const reverse = order === 'newest'
  let low = endOf(from === undefined ? view.header.since : await view.resolve(from, 'from'))
  let high = endOf(to === undefined ? view.meta.revision : await view.resolve(to, 'to'))
  if (after !== undefined && reverse && compare(after, high) < 0) high = after
  if (after !== undefined && !reverse) {
    checkContinues(view, after, 'cursor')
    if (compare(after, low) > 0) low = after
  }
  const max = values ? maxChanges.withValues : maxChanges.plain
  return { low, high, reverse, limit: by === undefined ? Math.min(limit + 1, max) : max }
}

type EventQuery = {
  readonly after: Position
  readonly through: number
  readonly matches: (key: Uint8Array) => boolean
  readonly values: boolean
}

/** The next events of a watcher. Throws `compacted` if one of them was trimmed, or its value purged. */
export async function readEvents(
  view: PastView,
  { after, through, matches, values }: EventQuery,
): Promise<{ readonly events: ChangeEvent[]; readonly next: Position | undefined }> {
  checkContinues(view, after, 'from')
  const span = { low: after, high: endOf(through), reverse: false, limit: maxChanges.withValues }
  const { found, next } = await scanTimeline(view, span, matches)
  const events: ChangeEvent[] = []
  let bytes = 0
  for (const one of found) {
    const { event, change } = one
    const written = event.type === 'set' ? await writtenBy(view, one, values) : undefined
    if (written?.purged) throw purgedError()
    const record = written && {
      contentType: written.contentType,
      expires: written.expires,
      value: written.value,
    }
    const by = event.type === 'expire' ? undefined : change.by
    const { type, revision, n, last } = event
    events.push({
      type,
      revision,
      n,
      last,
      key: Buffer.from(event.key),
      store: view.header.store,
      record,
      time: change.time,
      by,
    })
    bytes += event.key.length + (written?.value?.length ?? 0)
    if (bytes > historyPageBytes) return { events, next: positionOf(event) }
  }
  return { events, next }
}

/** A reader that has a part of a revision needs the rest of it. */
function checkContinues(view: PastView, { revision, n }: Position, field: string): void {
  view.checkKept(n === endOfRevision ? revision : revision - 1, field)
}

async function writtenBy(
  view: PastView,
  { rowKey, change }: Found,
  values: boolean,
): Promise<Version | undefined> {
  const { revision, after } = change
  if (after === undefined || !values) return after && { revision, ...after }
  const record = await view.recordAt(rowKey, revision)
  if (record?.head.revision !== revision) throw missingRow()
  return { ...(await view.versionOf(rowKey, record, true)), ...after }
}

async function scanKey(view: PastView, { low, high, reverse, limit }: Span, key: Buffer): Promise<Scan> {
  const rowKey = recordKey(view.header.store, key)
  const end = changeKey(rowKey, high.revision)
  const range = {
    gt: changeKey(rowKey, low.revision),
    ...(high.n === endOfRevision ? { lte: end } : { lt: end }),
    reverse,
  }
  const { rows, isEnd } = await view.rows(range, limit)
  // A key has one change in a revision, so its position is the far end of that revision.
  const n = reverse ? 0 : endOfRevision
  const found = (await view.load(rows)).map((change) => {
    return { rowKey, change, event: { type: change.type, revision: change.revision, n, last: true, key } }
  })
  const last = isEnd ? undefined : found.at(-1)
  return { found, next: last && positionOf(last.event) }
}

async function scanTimeline(
  view: PastView,
  span: Span,
  matches: (key: Uint8Array) => boolean,
): Promise<Scan> {
  const { events, next } = await matchingEvents(view, span, matches)
  const located = events.map((event) => {
    const rowKey = recordKey(view.header.store, event.key)
    return { event, rowKey, key: changeKey(rowKey, event.revision) }
  })
  const values = await view.level.getMany(located.map(({ key }) => key))
  const changes = await view.load(located.map(({ key }, at): ReadRow => [key, required(values[at])]))
  const found = located.map(({ event, rowKey }, at) => ({ event, rowKey, change: required(changes[at]) }))
  return { found, next }
}

async function matchingEvents(
  view: PastView,
  { low, high, reverse, limit }: Span,
  matches: (key: Uint8Array) => boolean,
) {
  const { store } = view.header
  // A chunk has the key of its last event, so the span may end within the first chunk after it.
  const final = await view.first({ gte: timelineKey(store, high), lt: timelineEnd(store) })
  const range = { gt: timelineKey(store, low), lte: final?.[0] ?? timelineKey(store, high), reverse }
  const { rows, isEnd } = await view.rows(range, 1000)
  const events: TimelineEvent[] = []
  let last: TimelineEvent | undefined
  for (const row of rows) {
    const chunk = decodeTimeline(...row)
    for (const event of reverse ? chunk.reverse() : chunk) {
      if (compare(event, low) <= 0 || compare(event, high) >= 0) continue
      last = event
      if (matches(event.key)) events.push(event)
      if (events.length >= limit) return { events, next: positionOf(event) }
    }
  }
  return { events, next: isEnd ? undefined : last && positionOf(last) }
}

function required<T>(found: T | undefined): T {
  if (found === undefined) throw missingRow()
  return found
}

function endOf(revision: number): Position {
  return { revision, n: endOfRevision }
}

function positionOf({ revision, n }: Position): Position {
  return { revision, n }
}

function compare(left: Position, right: Position): number {
  return left.revision - right.revision || left.n - right.n
}
