// The fields of the commands that trim, limit and purge a history.

import assert from 'node:assert/strict'
import { maxKeyBytes } from '../model/bounds.ts'
import type { KeyOwner, LimitHistoryCommand, PurgeCommand, TrimCommand } from '../model/history.ts'
import { maxRevision } from '../model/revisions.ts'
import { maxStoreNumber } from '../rows/rows.ts'

export function unpackTrim(fields: readonly unknown[]): TrimCommand {
  const [store, maxBytes] = fields
  assert(fields.length === 2 && isUpTo(store, maxStoreNumber), 'A trim must name a store')
  assert(isUpTo(maxBytes, Number.MAX_SAFE_INTEGER), 'maxBytes must be a whole number')
  return { type: 'trimHistory', store, maxBytes }
}

export function unpackLimit(fields: readonly unknown[]): LimitHistoryCommand {
  const [room] = fields
  assert(
    fields.length === 1 && (room === null || isUpTo(room, Number.MAX_SAFE_INTEGER)),
    'room must be a whole number',
  )
  return { type: 'limitHistory', room: room ?? undefined }
}

export function packPurge({ token, store, purgedKey, after, owner }: PurgeCommand): readonly unknown[] {
  return [token, store, purgedKey, after, ...(owner ? [owner.app, owner.holder.type, owner.holder.id] : [])]
}

export function unpackPurge(fields: readonly unknown[]): PurgeCommand {
  const [token, store, purgedKey, after, ...owner] = fields
  assert(typeof token === 'string' && typeof store === 'string', 'A purge must name a token and a store')
  assert(purgedKey instanceof Uint8Array && purgedKey.length <= maxKeyBytes, 'A purge must name a key')
  assert(isUpTo(after, maxRevision), 'after must be a revision')
  return {
    type: 'purgeHistory',
    token,
    store,
    purgedKey,
    after,
    ...(owner.length > 0 && { owner: unpackOwner(owner) }),
  }
}

function unpackOwner(fields: readonly unknown[]): KeyOwner {
  const [app, type, id] = fields
  assert(
    fields.length === 3 && (type === 'user' || type === 'bot'),
    'A key of an app must belong to a user or bot',
  )
  assert(
    typeof app === 'string' && typeof id === 'string' && id.length <= maxKeyBytes,
    'An app and its user must have ids',
  )
  return { app, holder: { type, id } }
}

function isUpTo(field: unknown, max: number): field is number {
  return typeof field === 'number' && Number.isInteger(field) && field >= 0 && field <= max
}
