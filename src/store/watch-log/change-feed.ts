// Collects the changes of a command, numbers them, and passes them to the watch log and to the watchers.

import type { ChangeEvent, ChangeListener, EndedAccess, Purge } from '../model/change.ts'
import { eventOf, type RecordChange } from '../rows/record-change.ts'
import type { WatchLog } from './watch-log.ts'

/**
 * A subscriber to the feed. Its optional `onRecordChange` callback receives each raw change before any
 * subscriber receives the event for that change.
 */
type Subscriber = ChangeListener & { readonly onRecordChange?: (change: RecordChange) => void }

export class ChangeFeed {
  /** The name of the token that issued the current command. */
  author: string | undefined
  /**
   * The approximate number of changes in the current revision, or 0 if there are few
   * (`ChangeListener.onChanges`). `finishRevision` resets it.
   */
  expectedChangeCount = 0
  readonly watchLog: WatchLog
  #subscribers: readonly Subscriber[] = []
  /** The changes that have not been published yet. The array is reused for every command. */
  readonly #pendingChanges: (RecordChange | undefined)[] = []
  #pendingCount = 0
  /** The number of changes that the current command has made so far. */
  #changeCountOfCommand = 0

  constructor(watchLog: WatchLog) {
    this.watchLog = watchLog
  }

  /** Subscribes to all later changes, until the returned function is called. */
  follow(subscriber: Subscriber): () => void {
    this.#subscribers = [...this.#subscribers, subscriber]
    return () => {
      this.#subscribers = this.#subscribers.filter((other) => other !== subscriber)
    }
  }

  /** Called when the current command changes a key. */
  add(change: RecordChange): void {
    change.n = ++this.#changeCountOfCommand
    this.#pendingChanges[this.#pendingCount++] = change
  }

  /**
   * Whether this store has a watcher on this node. The answer differs between members, so no replicated row
   * may depend on it.
   */
  isWatched(store: number): boolean {
    for (const subscriber of this.#subscribers) if (subscriber.isWatchingStore?.(store) === true) return true
    return false
  }

  /** Marks the last change of the current revision, and publishes the remaining changes. */
  finishRevision(): void {
    this.#changeCountOfCommand = 0
    if (this.#pendingCount > 0) {
      const lastChange = this.#pendingChanges[this.#pendingCount - 1] as RecordChange
      lastChange.last = true
      this.#publish(this.#pendingCount)
    }
    this.expectedChangeCount = 0
  }

  /**
   * Publishes the command's changes so far, except for the newest change. That change waits because it may
   * turn out to be the last of its revision, which only `finishRevision` can mark.
   */
  publishChangesSoFar(): void {
    if (this.#pendingCount > 1) this.#publish(this.#pendingCount - 1)
  }

  /**
   * Passes the first `count` pending changes to the watch log and the subscribers. At most one change stays
   * pending.
   */
  #publish(count: number): void {
    const pendingChanges = this.#pendingChanges
    let needsEvents = false
    for (let changeIndex = 0; changeIndex < count; changeIndex++) {
      const change = pendingChanges[changeIndex] as RecordChange
      this.watchLog.record(change)
      for (const { onRecordChange, onChanges, wantsStore } of this.#subscribers) {
        onRecordChange?.(change)
        needsEvents ||= onChanges !== undefined && wantsStore?.(change.store) !== false
      }
    }
    const events: ChangeEvent[] | undefined = needsEvents ? new Array(count) : undefined
    for (let changeIndex = 0; changeIndex < count; changeIndex++) {
      if (events !== undefined) events[changeIndex] = eventOf(pendingChanges[changeIndex] as RecordChange)
      pendingChanges[changeIndex] = undefined
    }
    this.#pendingCount -= count
    if (this.#pendingCount > 0) {
      pendingChanges[0] = pendingChanges[count]
      pendingChanges[count] = undefined
    }
    if (events !== undefined)
      for (const subscriber of this.#subscribers) subscriber.onChanges?.(events, this.expectedChangeCount)
  }

  /**
   * Call this when a restore has replaced all data at this revision. Earlier changes no longer describe the
   * data, so they are discarded. `time` is the log time of the entry.
   */
  notifyRestored(revision: number, time: number): void {
    this.watchLog.restart(revision, time)
    for (const subscriber of this.#subscribers) subscriber.onRestored?.(revision)
  }

  /**
   * Call this after a purge, which erases the old values of a key. The whole watch log is discarded, because
   * its rows mix the purged values with the values of other keys.
   */
  notifyPurged(purge: Purge, revision: number, time: number): void {
    this.watchLog.restart(revision, time)
    for (const subscriber of this.#subscribers) subscriber.onPurged?.(purge)
  }

  notifyAccessEnded(ended: EndedAccess): void {
    for (const subscriber of this.#subscribers) subscriber.onAccessEnded?.(ended)
  }
}
