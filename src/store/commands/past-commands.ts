// The fields of the commands that trim and purge a history.

import assert from 'node:assert/strict'
import { maxKeyBytes } from '../bounds.ts'
import type { PurgeCommand, TrimCommand } from '../past-types.ts'
import { maxRevision } from '../revisions.ts'
import { maxStoreNumber } from '../rows/rows.ts'

type PastCommand = TrimCommand | PurgeCommand

export function packPastCommand(command: PastCommand): readonly unknown[] {
  if (command.type === 'trimHistory') return [command.store, command.maxBytes]
  return [command.token, command.store, command.purgedKey, command.after]
}

/** Throws an assertion error for a field that is out of range. */
export function unpackPastCommand(type: PastCommand['type'], fields: readonly unknown[]): PastCommand {
  if (type === 'trimHistory') {
    const [store, maxBytes] = fields
    assert(fields.length === 2 && isUpTo(store, maxStoreNumber), 'A trim must name a store')
    assert(isUpTo(maxBytes, Number.MAX_SAFE_INTEGER), 'maxBytes must be a whole number')
    return { type, store, maxBytes }
  }
  const [token, store, purgedKey, after] = fields
  assert(typeof token === 'string' && typeof store === 'string', 'A purge must name a token and a store')
  assert(purgedKey instanceof Uint8Array && purgedKey.length <= maxKeyBytes, 'A purge must name a key')
  assert(fields.length === 4 && isUpTo(after, maxRevision), 'after must be a revision')
  return { type, token, store, purgedKey, after }
}

function isUpTo(field: unknown, max: number): field is number {
  return typeof field === 'number' && Number.isInteger(field) && field >= 0 && field <= max
}
