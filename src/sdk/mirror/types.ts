// The public types of a mirror.

import type { CallOptions } from '../model/types.ts'
import type { Duration } from '../support/duration.ts'

/** `signal` ends the wait for the first load. It does not close the mirror afterwards. */
export type MirrorOptions = CallOptions & {
  /**
   * Mirrors the keys that begin with this prefix. The mirror's keys do not include the prefix. Default: all
   * keys.
   */
  readonly prefix?: string | undefined
  /**
   * The mirror's size limit in bytes: keys and values, plus 200 bytes for each key. Default 64 MiB. A larger
   * first load rejects with `result-too-large`. A loaded mirror passes that error to `onError`, and keeps its
   * state until the keys fit again.
   */
  readonly maxBytes?: number | undefined
  /**
   * How long the first load may go without progress before it rejects with `deadline-exceeded`. `Infinity`
   * means no limit. With `wait`, the load continues through an outage, and `onError` reports the outage.
   * Without `wait`, an outage fails the load at the client's timeout, and a stalled stream fails it 25 s
   * later.
   */
  readonly wait?: Duration | undefined
  /**
   * Makes the first load reject with the `SchemaError` of an invalid value. By default the mirror leaves that
   * key out.
   */
  readonly rejectInvalid?: boolean | undefined
  /**
   * Called with a `SchemaError` for each invalid value, with the errors of listeners, and with refusals that
   * stop the updates, such as a revoked token. An outage shows only in `age`. Default: `console.warn`.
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
 * A copy of a prefix in memory that follows the store. Reads are synchronous. The mirror shows whole
 * revisions in order, and keeps its last state during a failure. Do not modify a value, because every read
 * returns the same object until the key changes.
 */
export interface Mirror<Value> extends AsyncDisposable, Iterable<[key: string, value: Value]> {
  /** The revision whose state the mirror shows. It never decreases. */
  readonly revision: number
  /**
   * How stale the mirror may be, in milliseconds. The mirror has every write that was acknowledged more than
   * `age` ago.
   */
  readonly age: number
  readonly size: number
  /** Returns the value of a key, or undefined. `key` is without the mirror's prefix. */
  get(key: string): Value | undefined
  has(key: string): boolean
  /** Iterates over the keys of `snapshot()`, so that a loop that awaits sees one revision. */
  keys(): IterableIterator<string>
  values(): IterableIterator<Value>
  /**
   * Returns all keys and values, in no defined order. The map never changes, and each call returns the same
   * map until the mirror changes. Works without `this`.
   */
  readonly snapshot: () => ReadonlyMap<string, Value>
  /**
   * Calls the listener after each revision that changes a value, and once with all differences after a
   * reload. Returns a function that unsubscribes. Works without `this`, so you can pass it to React's
   * `useSyncExternalStore`.
   *
   * ```ts
   * const unsubscribe = flags.subscribe((changes) => {
   *   for (const { key, value } of changes) console.log(key, value)
   * })
   * ```
   */
  readonly subscribe: (listener: (changes: readonly MirrorChange<Value>[]) => void) => () => void
  /**
   * Resolves when the mirror has reached this revision, which may come from a write to any key. The wait
   * continues through outages. Rejects with the signal's reason, or with `invalid-store` if the mirror is
   * closed first.
   *
   * ```ts
   * const { revision } = await store.setJson('flags/checkout', true)
   * await flags.waitFor(revision)
   * ```
   */
  waitFor(revision: number, options?: CallOptions): Promise<void>
  /**
   * Stops following the store, as does closing the store or client. The last state stays readable, and its
   * `age` grows.
   */
  close(): Promise<void>
}
