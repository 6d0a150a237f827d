// The options and results of a revert and of a partial restore.

import type { KeyAction, RevertPage, SkipReason, UndoPage } from '../../protocol/undo.ts'
import type { CallOptions, PointInTime } from '../types.ts'

/** Numbers of keys. In a dry run they say what would happen. */
export type UndoCounts = {
  readonly created: number
  readonly overwritten: number
  readonly deleted: number
  /** They already were as wanted. */
  readonly unchanged: number
  /** They were left as they are, for these reasons. */
  readonly skipped: { readonly [Reason in SkipReason]?: number }
}

export type UndoOptions = CallOptions & {
  /** Write nothing. */
  readonly dryRun?: boolean | undefined
  /** Also write values whose TTL has ended. They get the store's default TTL. */
  readonly includeExpired?: boolean | undefined
  /** Called with up to 1,000 keys at a time, and the counts so far. The call waits for its promise. */
  readonly onProgress?: ((keys: readonly KeyAction[], counts: UndoCounts) => unknown) | undefined
}

/** Exactly one of `key`, `prefix` and `all: true` must be given. */
export type RevertOptions = UndoOptions & {
  readonly key?: string | undefined
  readonly prefix?: string | undefined
  readonly all?: boolean | undefined
  /** A revision, a time, or how long ago by the cluster's time, such as `30m`. */
  readonly to: PointInTime
  /** Undo only the changes of the token with this name. Keys that another token has changed afterwards are skipped. */
  readonly by?: string | undefined
  /** `by` also means the tokens that it has minted, even those that have expired or were revoked since. */
  readonly includeMinted?: boolean | undefined
  /** From the result of a dry run: keys that have changed since that plan are skipped. */
  readonly asOf?: number | undefined
}

/** `to` is the revision that the keys return to. A revert to `asOf`, `by` the same token, undoes this revert. */
export type RevertResult = UndoCounts & { readonly to: number; readonly asOf: number }

/** A backup is read twice, so a stream comes as a function that opens it. */
export type BackupSource = Blob | Uint8Array | (() => AsyncIterable<Uint8Array>)

export type RestoreOptions = UndoOptions & {
  /** The store in the backup. Default: the name of this store. */
  readonly from?: string | undefined
  readonly prefix?: string | undefined
  /** Skip keys that exist. */
  readonly ifAbsent?: boolean | undefined
}

/** The methods of a `Store` that undo mistakes. Neither is atomic. After a failure the same call completes the work. */
export interface StoreUndo {
  /** Returns keys to their content at an earlier point, by conditional writes. Rejects with `compacted` if the history does not reach it. */
  revert(options: RevertOptions): Promise<RevertResult>
  /** Writes the keys of a backup that differ, and deletes none. A damaged backup rejects with `invalid-request` before any write. */
  restore(backup: BackupSource, options?: RestoreOptions): Promise<UndoCounts>
}

type Query<Options> = Omit<Options, 'signal' | 'onProgress' | 'to'>

type RevertQuery = Query<RevertOptions> & { readonly to: string; readonly cursor: string | undefined }

export type BackupKey = {
  readonly key: string
  readonly value: Uint8Array
  readonly contentType: string
  readonly expires?: string
}

type RestoreQuery = Query<RestoreOptions> & {
  readonly keys: readonly BackupKey[]
  readonly backupRevision: number
  readonly continued: boolean
  readonly cursor: string | undefined
}

/** Each call handles one page, and may be repeated. */
export type UndoBackend = {
  /** The cluster's time `ms` ago, in milliseconds since the epoch. */
  timeAgo(store: string, ms: number, options: CallOptions): Promise<number>
  revert(store: string, query: RevertQuery, options: CallOptions): Promise<RevertPage>
  restore(store: string, query: RestoreQuery, options: CallOptions): Promise<UndoPage>
}
