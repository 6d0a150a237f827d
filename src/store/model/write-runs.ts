// A run is a sequence of sets and deletes in one store, whose sets have one content type and one expiry. A
// request and the log carry a run in one buffer (`protocol/packed-writes.ts`). That is only an encoding: each
// decoder returns ordinary operations.

import { readPackedWrites } from '../../protocol/packed-writes.ts'
import type { KeyWrite } from './commands.ts'

export type SetWrite = Extract<KeyWrite, { readonly type: 'set' }>
export type SetOrDelete = Extract<KeyWrite, { readonly type: 'set' | 'delete' }>

/**
 * Calls `add` for each write of a run. `run` has the fields that the sets share, and the packed writes as its
 * value. Keys and values are views of that value. Returns false if the last write is cut off.
 */
export function unpackRun(
  { store, value: writes, contentType, ttl }: Omit<SetWrite, 'type' | 'key'>,
  add: (write: SetOrDelete) => void,
): boolean {
  return readPackedWrites(writes, (key, value) => {
    if (value === undefined) add({ type: 'delete', store, key })
    else if (ttl === undefined) add({ type: 'set', store, key, value, contentType })
    else add({ type: 'set', store, key, value, contentType, ttl })
  })
}
