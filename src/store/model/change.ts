// Defines the change of a key as watchers and the watch log receive it, and the position of a change among
// all changes.

import type { LogTime } from './times.ts'
import type { TokenRow } from './tokens.ts'

/** The record of a key after a `set`. */
export type ChangedRecord = {
  readonly contentType: string
  /** Undefined if the record does not expire. */
  readonly expires: LogTime | undefined
  /** The value that was set. Undefined if the reader did not ask for values. */
  readonly value: Uint8Array | undefined
}

/** The change of one key. */
export type Change = {
  readonly revision: number
  /** The sequence number of the change within its revision, starting at 1. */
  readonly n: number
  readonly type: 'set' | 'delete' | 'expire'
  /** The internal number of the store. */
  readonly store: number
  /**
   * The key as it is stored. The bytes are immutable, and are not a view that would keep a larger buffer in
   * memory.
   */
  readonly key: Uint8Array
  /** The new record. Only a `set` has one. */
  readonly record?: ChangedRecord | undefined
}

/** A change as watchers receive it: with its time, its author, and a flag for the end of its revision. */
export type ChangeEvent = Change & {
  /** Whether this is the last change of its revision. */
  readonly last: boolean
  /** The log time of the change's entry. Undefined if an earlier version recorded the change. */
  readonly time: LogTime | undefined
  /**
   * The name of the token that made the change. Undefined for `expire`, and if an earlier version recorded
   * the change.
   */
  readonly by: string | undefined
}

/**
 * A position in the order of all changes: after the n-th change of a revision, or after all of them if `n` is
 * undefined.
 */
export type ChangePosition = { readonly revision: number; readonly n?: number | undefined }

/** Whether a change comes after a position. */
export function isAfter(change: Change, { revision, n }: ChangePosition): boolean {
  if (change.revision !== revision) return change.revision > revision
  return n !== undefined && change.n > n
}

/**
 * Tells listeners that an admin has purged the earlier values of a key from the store's history. `rowNames`
 * are the LevelDB keys, as strings, of the rows that contained these values.
 */
export type Purge = { readonly store: number; readonly key: Uint8Array; readonly rowNames: readonly string[] }

/**
 * Describes who has lost access through a command, so that open watches can be checked again. `tokens` are
 * the tokens that lost secrets or grants, as they were before the command. `store` is the number of a dropped
 * store.
 */
export type EndedAccess = {
  readonly tokens?: Iterable<Pick<TokenRow, 'hash' | 'secrets'>>
  readonly store?: number
}

/**
 * A listener that receives all changes in order, while they are applied. Its callbacks must not throw, and
 * must return quickly.
 */
export type ChangeListener = {
  /**
   * Called with the next changes of one revision. Their values are views of immutable rows. A large revision
   * arrives in several calls, and `expectedCount` then estimates its total number of changes. For a small
   * revision `expectedCount` is 0.
   */
  readonly onChanges?: (events: readonly ChangeEvent[], expectedCount: number) => void
  /**
   * Whether the listener needs the changes of this store. This is only a hint: `onChanges` may receive the
   * changes of other stores too. Default: the listener needs all stores.
   */
  readonly wantsStore?: (store: number) => boolean
  /**
   * Called when a backup has been restored at this revision. The restore replaces keys, tokens and stores
   * without reporting each change, so the listener must discard whatever it has derived from earlier changes.
   */
  readonly onRestored?: (revision: number) => void
  /**
   * Called when a command has revoked secrets or grants, or has dropped a store. All changes that the
   * listener has received so far happened before that command.
   */
  readonly onAccessEnded?: (ended: EndedAccess) => void
  readonly onPurged?: (purge: Purge) => void
  /**
   * Whether the listener has a watcher on this store. Such a watcher may fall behind, and then reads the
   * values that it has missed from the watch log.
   */
  readonly isWatchingStore?: (store: number) => boolean
}
