// Every change of a record goes through here: its row, its expiry, its lease, the counts of its store, and the events
// for watchers.

import { DeadRows } from '../engine/dead-rows.ts'
import type { Ledger } from '../engine/digest.ts'
import type { RowLocation } from '../engine/overlay.ts'
import { costOfDeletes, type Histories, isMoved, keepsHistory } from '../history/histories.ts'
import { isExpired, NextExpiry } from '../model/expiry.ts'
import type { ChangeStamp, ChangeType } from '../model/history.ts'
import type { Thresholds } from '../model/limits.ts'
import type { NewRecord } from '../model/operations.ts'
import type { ReplacedRecord } from '../rows/history-rows.ts'
import { encodeRecord, recordSize, rowName, type StoredRecord } from '../rows/record.ts'
import type { RecordChange } from '../rows/record-change.ts'
import { hashRow, type RowHash } from '../rows/row-hash.ts'
import { encodeExpiry, keySizeOfRecord } from '../rows/rows.ts'
import type { LeaseTable } from '../tables/leases.ts'
import { isOpen, type OpenStore, type StoreTable } from '../tables/stores.ts'
import type { ChangeFeed } from '../watch-log/change-feed.ts'
import type { DeletedRange } from './removal.ts'
import type { StoredValues } from './stored-values.ts'

/** The present record of a key, before a command changes it. */
export type PreviousRecord = Omit<StoredRecord, 'value'> & {
  /** Undefined if no command reads it. Every access may read the disk, and must come before the value is replaced. */
  readonly value: Uint8Array | undefined
  /** The size of the value in bytes. */
  readonly size: number
  /** The row, or its hash in the digest. */
  readonly row: Uint8Array | RowHash
}

/** The change of one record by a command: `after` replaces `before`. */
export type Mutation = {
  readonly store: OpenStore
  readonly location: RowLocation
  readonly before: PreviousRecord | undefined
  readonly after: NewRecord | undefined
}

/** A piece ends with a value of more bytes, because its row may be read, copied and hashed. */
const largeValueBytes = 1024

/** So many changes are prepared between two chances to pause. */
const preparedAtOnce = 128

/** Facts that are the same for all changes of one command. */
export type ChangeContext = {
  readonly revision: number
  /** The log time of the entry. */
  readonly time: number
  /** Records that expire at this log time or before have expired (`expiry.ts`). */
  readonly expiryCutoff: number
  /** Why records are removed. Default: `delete`. */
  readonly gone?: 'delete' | 'expire' | undefined
  /** The rows fetched for this group. They are kept up to date for later commands. */
  readonly rows: Map<string, Uint8Array | undefined>
}

/** The change of a store's counts. */
type Count = { keys: number; bytes: number }

/** All changes of a command on many records, prepared before any of them is visible. */
export type PreparedMutations = {
  readonly all: readonly Mutation[]
  /** By row name. */
  readonly byName: ReadonlyMap<string, Mutation>
  readonly counts: ReadonlyMap<OpenStore, Readonly<Count>>
}

/** Prepares the changes of a command. Each record is named once. Nothing changes yet. `named` saves building `byName` again. */
export function* prepareMutations(
  mutations: Iterable<Mutation>,
  named?: PreparedMutations['byName'],
): Generator<void, PreparedMutations> {
  const all: Mutation[] = []
  const byName = new Map<string, Mutation>()
  const counts = new Map<OpenStore, Count>()
  for (const mutation of mutations) {
    const { store, location } = mutation
    all.push(mutation)
    if (named === undefined) byName.set(location.name, mutation)
    const { keys, bytes } = countOf(mutation)
    const count = counts.get(store) ?? { keys: 0, bytes: 0 }
    count.keys += keys
    count.bytes += bytes
    counts.set(store, count)
    if (all.length % preparedAtOnce === 0) yield
  }
  return { all, byName: named ?? byName, counts }
}

export class RecordChanges {
  readonly expiries = new NextExpiry()
  readonly deadRows = new DeadRows()
  readonly #ledger: Ledger
  readonly #stores: StoreTable
  readonly #leases: LeaseTable
  readonly #feed: ChangeFeed
  readonly #values: StoredValues
  readonly #histories: Histories
  readonly #pieceRecords: number

  constructor(options: {
    readonly ledger: Ledger
    readonly stores: StoreTable
    readonly leases: LeaseTable
    readonly feed: ChangeFeed
    readonly values: StoredValues
    readonly histories: Histories
    readonly thresholds: Thresholds
  }) {
    this.#pieceRecords = options.thresholds.pieceRecords
    this.#ledger = options.ledger
    this.#stores = options.stores
    this.#leases = options.leases
    this.#feed = options.feed
    this.#values = options.values
    this.#histories = options.histories
  }

  /**
   * Carries out the changes of one command. Each record is named once. Watchers are not notified of a record that was only renewed.
   */
  execute(mutations: readonly Mutation[], context: ChangeContext): void {
    this.#takeBudget(mutations, context.revision)
    for (const mutation of mutations) {
      this.#stores.count(mutation.store, countOf(mutation))
      this.#change(mutation, context)
    }
    this.#feed.done()
  }

  /**
   * Like `execute`, for many records: it works in pieces, so that other work can run in between. The first piece makes all changes visible
   * to readers, and all counts. The caller sets the revision at the same moment. No batch is written to LevelDB before the last piece is
   * done (rule 22).
   *
   * The records of `ranges` only count as deleted. The caller hides their rows, and calls `removeRow` for each.
   */
  *executeSlowly(
    { all, byName, counts }: PreparedMutations,
    context: ChangeContext,
    ranges: readonly DeletedRange[] = [],
  ): Generator<void, void> {
    const { revision, time } = context
    const { overlay } = this.#ledger
    this.#takeBudget(all, revision)
    for (const range of ranges) this.#takeBudgetForRange(range, revision)
    for (const [store, count] of counts) this.#stores.count(store, count)
    for (const { store, keys } of ranges) this.#stores.count(store, { keys: -keys.length, bytes: 0 })
    const uncover = overlay.cover((name) => {
      const mutation = byName.get(name)
      return mutation && { value: rowOf(mutation) }
    })
    const stores = [...counts.keys(), ...ranges.map(({ store }) => store)]
    const isKept = stores.length > 0 && stores.every((store) => this.keepsHistory(store, revision))
    if (isKept)
      this.#feed.skipIfLarge(
        revision,
        ranges.reduce((sum, range) => sum + range.keys.keyBytes, 0),
      )
    for (const range of ranges) yield* this.#publishRange(range, context)
    for (const [at, mutation] of all.entries()) {
      this.#change(mutation, context)
      if ((at + 1) % this.#pieceRecords !== 0) {
        // Watchers are notified at fixed places, but a large row is a reason to pause at once.
        if (isLarge(mutation)) yield
        continue
      }
      this.#feed.doneSoFar()
      yield
    }
    this.#feed.done()
    if (isKept) this.#feed.shedIfLarge(revision, time)
    uncover()
  }

  /** Whether the history of the store keeps the changes of this revision. Ask after the first piece of `executeSlowly`. */
  keepsHistory(store: OpenStore, revision: number): boolean {
    return this.#histories.keeps(store, revision)
  }

  #takeBudgetForRange(range: DeletedRange, revision: number): void {
    const { store, keys } = range
    if (this.#histories.room === undefined || !keepsHistory(store) || keys.length === 0) return
    const { keyBytes } = keys
    // The values of the range are not read yet, but they cannot be larger than the store.
    const cost = costOfDeletes(keys.length, { keyBytes, valueBytes: store.bytes - keyBytes })
    this.#histories.takeBudget(store, cost, revision)
  }

  #takeBudget(mutations: readonly Mutation[], revision: number): void {
    if (this.#histories.room === undefined) return
    const costs = new Map<OpenStore, number>()
    for (const { store, location, before, after } of mutations) {
      if (before === undefined || after !== undefined || !keepsHistory(store)) continue
      const cost = costOfDeletes(1, { keyBytes: keySizeOfRecord(location.key), valueBytes: before.size })
      costs.set(store, (costs.get(store) ?? 0) + cost)
    }
    for (const [store, cost] of costs) this.#histories.takeBudget(store, cost, revision)
  }

  *#publishRange({ store, keys }: DeletedRange, context: ChangeContext): Generator<void, void> {
    let count = 0
    for (const key of keys) {
      if (this.#leases.total.keys > 0) this.#leases.track(rowName(key), undefined)
      this.#feed.add(this.#changeOf('delete', store, key, context))
      if (++count % this.#pieceRecords !== 0) continue
      this.#feed.doneSoFar()
      yield
    }
  }

  /** Removes one row of a deleted range. With `stamp` the history of the store keeps the change. */
  removeRow(mutation: Mutation, stamp: ChangeStamp | undefined): void {
    const { store, location } = mutation
    this.#moveToWatchLog(mutation)
    const replaced = this.#write(mutation, undefined, stamp !== undefined)
    this.#ledger.overlay.passThrough(location.name)
    if (stamp !== undefined) this.#histories.keepOfRange(store.number, location.key, stamp, replaced)
    this.#stores.count(store, { keys: 0, bytes: countOf(mutation).bytes })
  }

  /**
   * Watchers are not notified of renewed records, or of records in a dropped store. A write over an expired record is published as an
   * `expire` followed by the write. Without the `expire` nobody could see why the key was free, and a watcher that waits for a lock to
   * expire would miss it.
   */
  #change(mutation: Mutation, context: ChangeContext): void {
    const { store, location, before, after } = mutation
    const { key, name } = location
    const { rows } = context
    const isChange = isOpen(store) && after?.revision !== before?.revision
    const isKept = isChange && this.#histories.keeps(store, context.revision)
    this.#moveToWatchLog(mutation)
    this.#leases.track(name, after)
    const row = rowOf(mutation)
    const replaced = this.#write(mutation, row, isKept)
    if (rows.has(name)) rows.set(name, row)
    if (store.dropped === true) this.#ledger.overlay.passThrough(name)
    if (!isChange) return
    const hasExpired = before !== undefined && isExpired(before, context.expiryCutoff)
    if (hasExpired && after !== undefined) this.#feed.add(this.#changeOf('expire', store, key, context))
    const type = after !== undefined ? 'set' : hasExpired ? 'expire' : (context.gone ?? 'delete')
    const change = this.#changeOf(type, store, key, context)
    change.isKept = isKept
    change.before = replaced
    if (after !== undefined && row !== undefined) {
      const { contentType, expires } = after
      const size = row.length - recordSize(contentType, 0)
      change.after = { row, size, contentType, expires, leased: after.lease !== undefined || undefined }
      change.leavesValue = after.createdRevision === after.revision || this.#leavesValues(store)
    }
    this.#feed.add(change)
  }

  /** A change without its records. */
  #changeOf(
    type: ChangeType,
    store: OpenStore,
    rowKey: Buffer,
    { revision, time }: Pick<ChangeContext, 'revision' | 'time'>,
  ): { -readonly [Field in keyof RecordChange]: RecordChange[Field] } {
    return {
      type,
      store: store.number,
      rowKey,
      revision,
      n: 0,
      last: false,
      time,
      by: type === 'expire' ? undefined : this.#feed.author,
      before: undefined,
      after: undefined,
      isKept: false,
      leavesValue: false,
    }
  }

  /** Whether watchers must find even small replaced values in the history of the store. */
  #leavesValues(store: OpenStore): boolean {
    return keepsHistory(store) && !this.#feed.isWatched(store.number)
  }

  #moveToWatchLog({ store, location, before, after }: Mutation): void {
    if (before === undefined || after?.revision === before.revision) return
    if (!isOpen(store) || !this.#feed.wants(before)) return
    if (this.#leavesValues(store) || (keepsHistory(store) && isMoved(before))) return
    this.#feed.replaced(before, location.key, this.#values.replaced(location, before))
  }

  /** `row` is the new row of the record. With `isKept`, returns the previous record as the history of the store has taken it over. */
  #write(mutation: Mutation, row: Buffer | undefined, isKept: boolean): ReplacedRecord | undefined {
    const { store, location, before, after } = mutation
    const { key, name } = location
    const deferred =
      before && row && after?.keepsValue ? this.#values.renewed(location, row, before.revision) : undefined
    const old = isKept && before ? this.#values.replaced(location, before) : undefined
    const hash = this.#ledger.replace(name, { key, value: row }, before?.row, deferred)
    this.#moveExpiry(key, before, after)
    if (before === undefined) return undefined
    const bytes = recordSize(before.contentType, before.size)
    const freed = row === undefined ? key.length + bytes : bytes - row.length
    if (freed > 0) this.deadRows.add(name, freed)
    return old && hash && this.#histories.keepRecord(store.number, key, before, old, hash)
  }

  #moveExpiry(key: Buffer, before: PreviousRecord | undefined, after: NewRecord | undefined): void {
    if (before?.expires === after?.expires && before?.revision === after?.revision) return
    if (before?.expires !== undefined) {
      const old = encodeExpiry(key, before.expires, before.revision)
      this.#ledger.remove(rowName(old.key), hashRow(old.key, old.value))
    }
    if (after?.expires === undefined) return
    this.expiries.wrote(after.expires)
    const fresh = encodeExpiry(key, after.expires, after.revision)
    this.#ledger.add(rowName(fresh.key), fresh.value, hashRow(fresh.key, fresh.value))
  }
}

function isLarge({ before, after }: Mutation): boolean {
  return (before?.size ?? 0) > largeValueBytes || (after?.value.length ?? 0) > largeValueBytes
}

function rowOf({ location, after }: Mutation): Buffer | undefined {
  return after === undefined ? undefined : encodeRecord(location.key, after)
}

/** How a mutation changes the counts of its store. */
export function countOf({ location, before, after }: Mutation): Readonly<Count> {
  if (after?.revision === before?.revision) return { keys: 0, bytes: 0 }
  const keySize = keySizeOfRecord(location.key)
  return {
    keys: (after === undefined ? 0 : 1) - (before === undefined ? 0 : 1),
    bytes:
      (after === undefined ? 0 : keySize + after.value.length) -
      (before === undefined ? 0 : keySize + before.size),
  }
}
