// The public types of a mirror.

import type { Duration } from '../duration.ts'
import type { CallOptions } from '../types.ts'

/** `signal` ends the wait for the first load. It does not close the mirror afterwards. */
export type MirrorOptions = CallOptions & {
  /** Mirror the keys that begin with this. The mirror names them without it. Default: all keys. */
  readonly prefix?: string | undefined
  /**
   * The most that the mirror may hold: keys and values, plus 200 bytes for each key. Default 64 MiB. Beyond it the first load
   * rejects with `result-too-large`. A loaded mirror reports that error, and keeps its state until the keys fit again.
   */
  readonly maxBytes?: number | undefined
  /**
   * How long the first load may go without progress, also through an outage, which `onError` then reports. `Infinity` is no
   * limit. By default an outage rejects at the client's timeout, and a stream without progress 25 s after that.
   */
  readonly wait?: Duration | undefined
  /** Reject with the `SchemaError` if a value of the first load is invalid. By default the mirror lacks that key. */
  readonly rejectInvalid?: boolean | undefined
  /**
   * Called with a `SchemaError` for each value that fails the schema, with what listeners throw or reject with, and with refusals that
   * stop updates, such as a revoked token. An outage shows only in `age`. Default: `console.warn`.
   */
  readonly onError?: ((error: unknown) => void) | undefined
}

/** `previous` is undefined for a new key. A key that is missing after a reload counts as deleted. */
export type MirrorChange<Value> =
  | {
      readonly type: 'set'
      readonly key: string
      readonly value: Value
      readonly previous: Value | undefined
    }
  | {
      readonly type: 'delete' | 'expire'
      readonly key: string
      readonly value: undefined
      readonly previous: Value
    }

/**
 * A copy of a prefix in memory that follows the store. It shows whole revisions, in order, and keeps its last state while it
 * cannot follow. A value is the same object until its key changes, so do not modify it.
 */
export interface Mirror<Value> extends AsyncDisposable, Iterable<[key: string, value: Value]> {
  /** The revision whose state the mirror shows. It never falls. */
  readonly revision: number
  /** In milliseconds. The mirror has every write that was acknowledged longer ago than this. */
  readonly age: number
  readonly size: number
  /** By the key without the prefix. */
  get(key: string): Value | undefined
  has(key: string): boolean
  /** Those of `snapshot()`, so that a loop that awaits sees one revision. */
  keys(): IterableIterator<string>
  values(): IterableIterator<Value>
  /** All values, in no defined order. The map never changes, and is the same until the mirror does. Needs no `this`. */
  readonly snapshot: () => ReadonlyMap<string, Value>
  /**
   * Calls the listener after each revision that changes a value, and once with the difference after a reload. Returns the
   * function that unsubscribes. Needs no `this`, so it can be passed to React's `useSyncExternalStore`.
   */
  readonly subscribe: (listener: (changes: readonly MirrorChange<Value>[]) => void) => () => void
  /**
   * Resolves when the mirror has at least this revision, which may be that of a write to any key. It waits through outages.
   * Rejects with the signal's reason, or with `invalid-store` when the mirror is closed first.
   */
  waitFor(revision: number, options?: CallOptions): Promise<void>
  /** Stops following the store, as does closing the store or client. The last state stays readable, and its `age` grows. */
  close(): Promise<void>
}
