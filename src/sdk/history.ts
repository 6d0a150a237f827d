// Reads a store's history page by page, and purges keys from it.

import { parseDuration } from '../protocol/duration.ts'
import { TrivetError } from '../protocol/errors.ts'
import { type HistoryParameters, historyLimits } from '../protocol/history.ts'
import type { Backend } from './backend.ts'
import type {
  ChangedKey,
  ChangedKeysOptions,
  ChangeInfo,
  HistoryChange,
  HistoryOptions,
  Version,
} from './history-types.ts'
import { checkLimit } from './levels.ts'
import { wellFormed } from './operations.ts'
import { expiryOf, fromBase64 } from './results.ts'
import { type Fields, fields, list, number, oneOf, optional, string } from './transport/responses.ts'
import type { Bytes, CallOptions, PointInTime } from './types.ts'
import type { UndoBackend } from './undo/types.ts'

/** The point as REST takes it. The server checks the text. */
export function formatPoint(point: PointInTime | undefined, field: string): string | undefined {
  if (point === undefined || typeof point === 'string') return point
  if (typeof point === 'number') return String(point)
  // Not `instanceof`, because test runners and edge runtimes have a `Date` of their own.
  const text: unknown = point?.toJSON?.()
  if (typeof text === 'string') return text
  throw new TrivetError('invalid-request', `${field} must be a revision or a valid Date`, { field })
}

/** How long ago the point is, in milliseconds, if it is a duration. */
export function agoOf(point: PointInTime | undefined): number | undefined {
  return typeof point === 'string' ? parseDuration(point) : undefined
}

/** Turns a duration into a time, by the cluster's clock, because that clock stamps the changes. */
export async function resolvePoint(
  clock: Pick<UndoBackend, 'timeAgo'>,
  store: string,
  point: PointInTime | undefined,
  { signal }: CallOptions,
): Promise<PointInTime | undefined> {
  const ago = agoOf(point)
  return ago === undefined ? point : new Date(await clock.timeAgo(store, ago, { signal }))
}

export async function* readHistory(
  backend: Backend,
  store: string,
  options: HistoryOptions,
): AsyncGenerator<HistoryChange, void> {
  const { order } = options
  if (order !== undefined && order !== 'newest' && order !== 'oldest')
    throw new TrivetError('invalid-request', 'order must be newest or oldest', { field: 'order' })
  const selection = await selectionOf(backend, store, options)
  const to = formatPoint(await resolvePoint(backend.undo, store, options.to, options), 'to')
  const parameters = { ...selection, to, order }
  yield* paged(options.limit, (page) =>
    backend.history({ type: 'changes', store, parameters: { ...parameters, ...page } }, options, (body) => ({
      items: list(body, 'changes').map(readChange),
      ...optional(body, 'cursor', string),
    })),
  )
}

export async function* readChangedKeys(
  backend: Backend,
  store: string,
  options: ChangedKeysOptions,
): AsyncGenerator<ChangedKey, void> {
  const parameters = { ...(await selectionOf(backend, store, options)), deleted: options.deleted }
  yield* paged(options.limit, (page) =>
    backend.history(
      { type: 'changedKeys', store, parameters: { ...parameters, ...page } },
      options,
      (body) => ({
        items: list(body, 'keys').map(readChangedKey),
        ...optional(body, 'cursor', string),
      }),
    ),
  )
}

export async function purgeHistory(
  backend: Backend,
  { store, key }: { readonly store: string; readonly key: string },
  options: CallOptions,
): Promise<{ readonly purged: number }> {
  wellFormed(key, 'key')
  const steps = paged(undefined, ({ cursor }) =>
    backend.history({ type: 'purge', store, parameters: { key, cursor } }, options, (body) => ({
      items: [number(body, 'purged')],
      ...optional(body, 'cursor', string),
    })),
  )
  let purged = 0
  for await (const count of steps) purged += count
  return { purged }
}

async function* paged<Item>(
  limit: number | undefined,
  read: (page: HistoryParameters) => Promise<{ readonly items: readonly Item[]; readonly cursor?: string }>,
): AsyncGenerator<Item, void> {
  checkLimit(limit)
  let left = limit ?? Number.POSITIVE_INFINITY
  let cursor: string | undefined
  do {
    const page = await read({ limit: Math.min(left, historyLimits.max), cursor })
    yield* page.items
    left -= page.items.length
    cursor = page.cursor
  } while (cursor !== undefined && left > 0)
}

async function selectionOf(
  backend: Backend,
  store: string,
  options: HistoryOptions,
): Promise<HistoryParameters> {
  const { key, prefix, by, values } = options
  if (key !== undefined) wellFormed(key, 'key')
  if (prefix !== undefined) wellFormed(prefix, 'prefix')
  const from = await resolvePoint(backend.undo, store, options.from, options)
  return { key, prefix, from: formatPoint(from, 'from'), by, values }
}

function readChange(row: Fields): HistoryChange {
  return {
    key: string(row, 'key'),
    ...readInfo(row),
    ...optional(row, 'before', readVersion),
    ...optional(row, 'after', readVersion),
  }
}

function readChangedKey(row: Fields): ChangedKey {
  return {
    key: string(row, 'key'),
    ...optional(row, 'before', readVersion),
    ...optional(row, 'current', readVersion),
    last: readInfo(fields(row['last'])),
    ...(row['changedByOthers'] === true ? { changedByOthers: true } : {}),
  }
}

function readInfo(row: Fields): ChangeInfo {
  return {
    type: oneOf(row, 'type', ['set', 'delete', 'expire']),
    revision: number(row, 'revision'),
    time: new Date(string(row, 'time')),
    ...optional(row, 'by', string),
  }
}

function readVersion(from: Fields, name: string): Version {
  const row = fields(from[name])
  return {
    revision: number(row, 'revision'),
    size: number(row, 'size'),
    contentType: string(row, 'contentType'),
    ...expiryOf(row),
    ...(row['leased'] === true ? { leased: true } : {}),
    ...optional(row, 'value', readValue),
    ...(row['purged'] === true ? { purged: true } : {}),
  }
}

/** An embedded node passes bytes. They are copied, because they are a view of a larger row. */
function readValue(from: Fields, name: string): Bytes {
  const value = from[name]
  return value instanceof Uint8Array ? new Uint8Array(value) : fromBase64(string(from, name))
}
