// The change of one record, as apply reports it. The watch log and the history encode their rows from it. An
// event object is created only if a watcher needs one.

import type { ChangeEvent } from '../model/change.ts'
import { nameOfAuthor } from '../model/identity.ts'
import type { RecordMetadata, StoredChange } from './history-rows.ts'
import { keyOfRecord } from './row-keys.ts'

/** The record that a `set` wrote. The value is the last `size` bytes of `row`, which is immutable. */
type WrittenRecord = Pick<RecordMetadata, 'size' | 'contentType' | 'expires' | 'leased'> & {
  readonly row: Uint8Array
}

export type RecordChange = StoredChange & {
  /** The internal number of the store. */
  readonly store: number
  /** The key of the record's row. */
  readonly rowKey: Buffer
  readonly after: WrittenRecord | undefined
  /**
   * Whether the store's history stores the details of this change (`before` and `after`) together with the
   * event.
   */
  readonly isRecordedInHistory: boolean
  /**
   * Whether the watch log may store this event without a copy of its value. That is so for a new key, whose
   * value will probably stay in its record. It is also so if the store's history will keep the value once the
   * value is replaced.
   */
  readonly mayOmitValue: boolean
  /**
   * `n` numbers the changes of a revision from 1, and `last` marks the revision's final change. `ChangeFeed`
   * sets both.
   */
  n: number
  last: boolean
}

export function eventOf(change: RecordChange): ChangeEvent {
  const { revision, n, last, type, store, rowKey, after, time, by } = change
  const record = after && {
    contentType: after.contentType,
    expires: after.expires,
    value: after.row.subarray(after.row.length - after.size),
  }
  return { revision, n, last, type, store, key: keyOfRecord(rowKey), record, time, by: nameOfAuthor(by) }
}
