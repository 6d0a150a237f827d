// The query and the events of `NodeApi.watch`.

import type { ChangedRecord, ChangePosition } from '../store/model/change.ts'
import type { LogTime } from '../store/model/times.ts'

/** The keys to watch, and the position at which the stream begins. */
export type WatchQuery = {
  /**
   * The hash of the request's token. Its permissions are checked at the start, and again whenever tokens or
   * stores change.
   */
  readonly token: string
  readonly store: string
  /**
   * The stream covers the keys with one of `prefixes`, and the `keys`: at most 64 together. If both lists are
   * empty, it covers the whole store.
   */
  readonly prefixes: readonly Uint8Array[]
  readonly keys: readonly Uint8Array[]
  /**
   * True if `prefixes` were derived from the token's grants, to watch everything that the token may read. The
   * stream then ends with `revoked` when the token gets more grants.
   */
  readonly coversAllGrantedPrefixes?: boolean
  readonly start: WatchStart
  /** Whether events include the values. */
  readonly values: boolean
  /**
   * If true, the stream sends a `reserve` event before each large batch of events, so that the consumer can
   * reserve memory. A batch is then valid only until the consumer asks for the next batch.
   */
  readonly isFlowControlled?: boolean
}

export type WatchStart =
  /** Begins with the next write. */
  | { readonly type: 'now' }
  /** Begins after this position, which is the `id` of an event or the revision of a read. */
  | { readonly type: 'after'; readonly position: ChangePosition }
  /** Begins with a `set` event for every key that exists now. */
  | { readonly type: 'snapshot' }

/** The reason for which a stream has ended. */
export type WatchEnd =
  /**
   * The changes since the requested start are no longer kept. `oldest` is the earliest position at which a
   * stream can start.
   */
  | { readonly type: 'compacted'; readonly oldest: number }
  /** The client has read too slowly. */
  | { readonly type: 'lagged' }
  /** The token was revoked, or has lost its permission to read these keys. */
  | { readonly type: 'revoked' }
  | { readonly type: 'store-dropped' }
  /**
   * This node is stopping, or can no longer guarantee that it delivers every event. The client can resume at
   * another node.
   */
  | { readonly type: 'closing' }

export type WatchEvent =
  | {
      readonly type: 'set'
      /**
       * The position after this event. Undefined for the initial keys of a stream that begins with
       * `snapshot`.
       */
      readonly id: ChangePosition | undefined
      readonly key: Uint8Array
      readonly revision: number
      readonly record: ChangedRecord
      /** True for the last of several events that share a revision. */
      readonly last: boolean
      /** `time` and `by` say when the change was made, and by which token. See `ChangeEvent`. */
      readonly time?: LogTime | undefined
      readonly by?: string | undefined
    }
  | {
      readonly type: 'delete' | 'expire'
      readonly id: ChangePosition
      readonly key: Uint8Array
      readonly revision: number
      readonly last: boolean
      /** `time` and `by` say when the change was made, and by which token. See `ChangeEvent`. */
      readonly time?: LogTime | undefined
      readonly by?: string | undefined
    }
  /** All changes up to this revision have been sent. */
  | { readonly type: 'progress'; readonly id: ChangePosition; readonly revision: number }
  /**
   * Asks the consumer to reserve about `bytes` of memory for the next batch of events. With
   * `needsSpaceForValue`, it must add space for one more value. This event always comes in a batch of its
   * own.
   */
  | { readonly type: 'reserve'; readonly bytes: number; readonly needsSpaceForValue: boolean }
  /**
   * A heartbeat, sent while the stream waits to read past changes. It comes in a batch of its own, and does
   * not advance the stream's position.
   */
  | { readonly type: 'keep-alive' }
  | WatchEnd

/**
 * Yields the events of a watch in order, in batches. The last event says why the stream has ended. Iterate a
 * stream only once. It collects no events before the iteration starts.
 */
export type WatchStream = AsyncIterable<readonly WatchEvent[]> & {
  /** Ends the stream with `closing`, after the events that are already queued. */
  close(): void
}
