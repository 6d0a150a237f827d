// Sets `last` on the last change of each revision that one watch yields.
//
// A node flags the last change of a revision among all keys, and the flagged key may not be one of this
// watch's keys. So a change without the flag is deferred until the stream's next event shows whether this
// watch has more changes in that revision.

import { withValueReaders } from './entry.ts'
import type { WatchEvent } from './types.ts'

/** The events that a node sends. Only the client creates a `reset`. */
export type StreamEvent = Exclude<WatchEvent, { readonly type: 'reset' }>

type DeliveryOptions = {
  /** Whether the event is for this watch. */
  readonly isForThisWatch: boolean
  /**
   * Whether the node reports the end of a revision at once. An older node takes up to 5 s for that. With such
   * a node, changes are delivered without delay, and a `progress` event marks the end of the revision.
   */
  readonly reportsRevisionEnds: boolean
}

const lastFlagDescriptor = { value: true, writable: true, configurable: true }

/**
 * Sets `last` and returns the event. The property is not enumerable, so it does not affect how events compare
 * or serialize.
 */
export function markAsLastOfRevision<Event extends object>(event: Event): Event {
  return Object.defineProperty(event, 'last', lastFlagDescriptor)
}

export function progressEvent(revision: number): Extract<WatchEvent, { readonly type: 'progress' }> {
  return markAsLastOfRevision({ type: 'progress', revision, id: String(revision) })
}

export class RevisionEndMarker {
  readonly #emit: (event: WatchEvent) => void
  /** The revision of which the watch has received some changes, but not yet the end. */
  #unfinishedRevision: number | undefined
  #deferredChange: StreamEvent | undefined

  constructor(emit: (event: WatchEvent) => void) {
    this.#emit = emit
  }

  /**
   * Passes one event of the stream to the watch, at once or after a delay. The caller must pass every event
   * once and in order, including those for other watches, but not the keys of a snapshot.
   */
  process(event: StreamEvent, { isForThisWatch, reportsRevisionEnds }: DeliveryOptions): void {
    const unfinishedRevision = this.#unfinishedRevision
    const isProgress = event.type === 'progress'
    if (
      unfinishedRevision !== undefined &&
      (isProgress || event.revision > unfinishedRevision || (!isForThisWatch && event.last === true))
    ) {
      const deferredChange = this.#deferredChange
      this.#deferredChange = undefined
      this.#unfinishedRevision = undefined
      // `last` is set on a copy, because the other watches of this stream have the same event object, and for
      // them it may not be the last.
      if (deferredChange !== undefined)
        this.#emit(
          markAsLastOfRevision(
            deferredChange.type === 'set' ? withValueReaders({ ...deferredChange }) : { ...deferredChange },
          ),
        )
      else if (!isProgress) this.#emit(progressEvent(unfinishedRevision))
    }
    if (!isForThisWatch) return
    this.flush()
    if (event.last !== true) this.#unfinishedRevision = event.revision
    if (event.last !== true && reportsRevisionEnds) this.#deferredChange = event
    else this.#emit(event)
  }

  /**
   * Emits the deferred change, if there is one, without setting `last`. Call it when a watch resets or fails,
   * because the end of that change's revision will then never arrive.
   */
  flush(): void {
    if (this.#deferredChange !== undefined) this.#emit(this.#deferredChange)
    this.#deferredChange = undefined
    this.#unfinishedRevision = undefined
  }
}
