// Collects the changes of a command, numbers them, and passes them to the watch log and to the watchers.

import type { DeferredRow } from '../engine/deferred-row.ts'
import type { Change, ChangeEvent, ChangeFollower, Purge } from '../model/change.ts'
import type { KeptRecord, ValueFacts, WatchLog } from './watch-log.ts'

/** A change without its position yet. */
export type UnnumberedChange = Omit<Change, 'revision' | 'n'> & ValueFacts

export class ChangeFeed {
  /** The name of the token of the present command. */
  author: string | undefined
  readonly #watchLog: WatchLog
  readonly #followers = new Set<ChangeFollower>()
  #touched: UnnumberedChange[] = []
  /** The number of changes of the present command that have been passed on. */
  #published = 0

  constructor(watchLog: WatchLog) {
    this.#watchLog = watchLog
  }

  /** Calls the follower with every later change, until the returned function is called. */
  follow(follower: ChangeFollower): () => void {
    this.#followers.add(follower)
    return () => this.#followers.delete(follower)
  }

  /** Called when the present command changes a key. */
  add(touched: UnnumberedChange): void {
    this.#touched.push(touched)
  }

  /** Whether this store has a watcher on this node. It differs between members, so no replicated row may depend on it. */
  isWatched(store: number): boolean {
    for (const follower of this.#followers) if (follower.watches?.(store) === true) return true
    return false
  }

  /** See `WatchLog.wants`. */
  wants(record: KeptRecord): boolean {
    return this.#watchLog.wants(record)
  }

  /** Called when the present command replaces or removes a record that the watch log wants. `row` is its row under `key`. */
  replaced(record: KeptRecord, key: Uint8Array, row: Uint8Array | DeferredRow): void {
    this.#watchLog.replaced(record.revision, key, row)
  }

  /** Called when the command is applied. All its changes get this revision. `time` is the log time of the entry. */
  done(revision: number, time: number): void {
    const touched = this.#touched
    this.#touched = []
    this.#publish(touched, { revision, time, isWhole: true })
    this.#published = 0
  }

  /**
   * Passes on what the command has changed so far, except for the last change. Only at the end is it known whether that is the last change
   * of the revision.
   */
  doneSoFar(revision: number, time: number): void {
    const touched = this.#touched
    this.#touched = touched.splice(-1)
    this.#publish(touched, { revision, time, isWhole: false })
    this.#published += touched.length
  }

  #publish(
    touched: readonly UnnumberedChange[],
    {
      revision,
      time,
      isWhole,
    }: { readonly revision: number; readonly time: number; readonly isWhole: boolean },
  ): void {
    if (touched.length === 0) return
    const events = touched.map(({ type, store, key, record }, at): ChangeEvent => {
      const last = isWhole && at === touched.length - 1
      const by = type === 'expire' ? undefined : this.author
      return { revision, n: this.#published + at + 1, last, type, store, key, record, time, by }
    })
    this.#watchLog.record(events, { time, of: touched, isWhole })
    for (const follower of this.#followers) follower.changed?.(events)
  }

  /** See `WatchLog.shedIfLarge`. */
  shedIfLarge(revision: number, time: number): void {
    this.#watchLog.shedIfLarge(revision, time)
  }

  /** Called when another state replaces this one at this revision. No earlier change leads to it. `time` is the log time of the entry. */
  restarted(revision: number, time: number): void {
    this.#watchLog.restart(revision, time)
    for (const follower of this.#followers) follower.restored?.(revision)
    this.authorityChanged()
  }

  /** The watch log begins again, because its rows mix the values of all keys. */
  purged(purge: Purge, revision: number, time: number): void {
    this.#watchLog.restart(revision, time)
    for (const follower of this.#followers) follower.purged?.(purge)
  }

  /** Called when tokens or stores have changed. */
  authorityChanged(): void {
    for (const follower of this.#followers) follower.authorityChanged?.()
  }
}
