// What the first row says while LevelDB has only a part of the work of deleted ranges (`safety.md`, rule 22).

import { isExpired } from '../model/expiry.ts'
import type { ChangeStamp } from '../model/history.ts'
import type { StoredRecord } from './record.ts'

/** The ranges of one command. `from` and `to` are row names. `isKept`: the history of the store keeps the deletes. */
export type RemovalRow = {
  readonly stamp: ChangeStamp
  readonly expiryCutoff: number
  readonly ranges: readonly {
    readonly store: number
    readonly from: string
    readonly to: string
    readonly isKept: boolean
  }[]
}

/** It differs between members, and is no part of the digest. */
export type Unfinished = {
  /** In the order of their commands. */
  readonly removals: readonly RemovalRow[]
  /** That of the last batch without such work, because no other member has the digest of this state. */
  readonly digest: { readonly index: number; readonly digest: string }
}

/** Whether a record that lies in one of its ranges was deleted by that command. Otherwise it is newer, or had expired before. */
export function wasDeleted(
  { stamp, expiryCutoff }: RemovalRow,
  record: Pick<StoredRecord, 'revision' | 'expires'>,
): boolean {
  return record.revision < stamp.revision && !isExpired(record, expiryCutoff)
}
