// Reads a store's history page by page, and purges keys from it.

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
import { wellFormed } from './operations.ts'
import { expiryOf, fromBase64 } from './results.ts'
import { type Fields, fields, list, number, oneOf, optional, string } from './transport/responses.ts'
import type { Bytes, CallOptions, PointInTime } from './types.ts'

/** The point as REST takes it. The server checks the text. */
export function formatPoint(point: PointInTime | undefined, field: string): string | undefined {
  if (point === undefined || typeof point === 'string') return point
  if (typeof point === 'number') return String(point)
  // Not `instanceof`, because test runners and edge runtimes have a `Date` of their own.
  const text: unknown = point?.toJSON?.()
  if (typeof text === 'string') return text
  throw new TrivetError('invalid-request', `${field} must be a revision or a valid Date`, { field })
}

export async function* readHistory(
  backend: Backend,
  store: string,
  options: HistoryOptions,
): AsyncGenerator<HistoryChange, void> {
  const { order } = options
  if (order !== undefined && order !== 'newest' && order !== 'oldest')
    throw new TrivetError('invalid-request', 'order must be newest or oldest', { field: 'order' })
  const parameters = { ...selectionOf(options), to: formatPoint(options.to, 'to'), order }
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
  const parameters = { ...selectionOf(options), deleted: options.deleted }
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
  if (limit !== undefined && (!Number.isSafeInteger(limit) || limit < 1))
    throw new TrivetError('invalid-request', 'limit must be a whole number of at least 1', { field: 'limit' })
  let left = limit ?? Number.POSITIVE_INFINITY
  let cursor: string | undefined
  do {
    const page = await read({ limit: Math.min(left, historyLimits.max), cursor })
    yield* page.items
    left -= page.items.length
    cursor = page.cursor
  } while (cursor !== undefined && left > 0)
}

function selectionOf({ key, prefix, from, by, values }: HistoryOptions): HistoryParameters {
  if (key !== undefined) wellFormed(key, 'key')
  if (prefix !== undefined) wellFormed(prefix, 'prefix')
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
