// Reads one key, or many keys at one revision. It looks in the overlay first, and then in LevelDB.
//
// A read of many keys yields to the event loop, and commands are applied meanwhile. So the read tracks which
// of its rows change, and reads those rows again in another pass. After a few passes it stops yielding, so
// that no row can change any more. That last pass is short, because rows that have just changed are in
// memory. No LevelDB snapshot is needed (`safety.md`, rule 28).

import assert from 'node:assert/strict'
import { TrivetError } from '../../protocol/errors.ts'
import type { Clock } from '../../runtime/clock.ts'
import { Semaphore } from '../../runtime/semaphore.ts'
import { TimeSlice } from '../../runtime/yielding.ts'
import { rowLocation, storedKeyOf } from '../apply/steps.ts'
import type { StateLevel } from '../engine/level.ts'
import type { ReadonlyOverlay, RowLocation } from '../engine/overlay.ts'
import { SlowReadDetector } from '../engine/slow-read-detector.ts'
import type { GuardedRead } from '../engine/state-guard.ts'
import { isExpired } from '../model/expiry.ts'
import type { Item, ItemOrMetadata, ValueBudget } from '../model/items.ts'
import { type KeyPrefix, type Namespace, storeNameOf } from '../model/namespaces.ts'
import type { ItemsAtRevision, KeyList, KeyOfStore } from '../model/reads.ts'
import { findHidingTombstone, type Tombstone } from '../rows/tombstone.ts'
import type { StoreTable } from '../tables/stores.ts'
import type { TombstoneTable } from '../tables/tombstones.ts'
import { isPointer, pointedRowSize } from '../values/value-pointer.ts'
import { itemMetadataOf, itemOf, withoutValue } from './list.ts'

export type KeyReadsOptions = {
  readonly database: StateLevel
  readonly overlay: ReadonlyOverlay
  readonly stores: StoreTable
  readonly tombstones: Pick<TombstoneTable, 'all' | 'subrangesToRead'>
  /** Returns the log time at or before which records count as expired (`model/expiry.ts`). */
  readonly expiryCutoff: () => number
  readonly revision: () => number
  readonly runGuardedRead: GuardedRead
  readonly clock: Clock
}

type ResolvedStore = { readonly namespace: Namespace; readonly keyPrefix: KeyPrefix }

/**
 * The state of a read of several keys. It allocates no object for a missing key, because a read may have
 * hundreds of thousands of keys.
 */
type MultiKeyRead = {
  /** Returns the store of the key at a position. */
  readonly storeAt: (at: number) => ResolvedStore
  readonly keys: KeyList
  /** The caller needs the values of the first `valueCount` keys, and only the metadata of the other keys. */
  readonly valueCount: number
  /** The results, in the order of the keys. */
  readonly items: (ItemOrMetadata | undefined)[]
  /** The row name of each key that has been read, in the order of the keys. */
  readonly rowNames: string[]
  /**
   * The row names as a set, for detecting which rows change while the read yields. The set is built only when
   * the read first yields, because a read of few keys rarely does.
   */
  trackedRowNames: Set<string> | undefined
  /** How many more bytes of values the read may load. */
  valueBytesLeft: number
}

/** The facts that decide whether a record is visible: the expiry cutoff and the range tombstones. */
type RecordVisibility = { readonly expiryCutoff: number; readonly tombstones: readonly Tombstone[] }

// While the disk is slow, the thread pool reads this many rows at a time.
const keysPerThreadPoolRead = 16

/** An upper bound for the size of a record's row without its value. */
const maxRecordHeaderBytes = 280

/**
 * A read makes another pass over the keys that changed while it yielded. Only this many passes may yield, so
 * the read ends even if its keys keep changing.
 */
const maxPassesThatMayYield = 3

export class KeyReads {
  readonly #options: KeyReadsOptions
  readonly #slowReads: SlowReadDetector
  // Pointers from older versions lack the record's metadata, so a whole large row may have to be read just
  // for its metadata. No memory is reserved for such a read, so only one runs at a time.
  readonly #fullRowReadSlots = new Semaphore(1)

  constructor(options: KeyReadsOptions) {
    this.#options = options
    this.#slowReads = new SlowReadDetector(options.clock)
  }

  /** Reads several keys at one revision. See `StateReader.getAll`. */
  getAll(namespace: Namespace, keys: KeyList, budget: ValueBudget): Promise<(ItemOrMetadata | undefined)[]> {
    const { stores, runGuardedRead } = this.#options
    return runGuardedRead(async () => {
      const keyPrefix = keyPrefixOf(stores, namespace)
      if (keyPrefix === undefined) return new Array<undefined>(keys.length).fill(undefined)
      const store = { namespace, keyPrefix }
      const { items } = await this.#read(keys, () => store, budget)
      // The store may have been dropped and created again during the read, so start over.
      return this.#isDropped(store) ? this.getAll(namespace, keys, budget) : items
    })
  }

  /** See `StateReader.getAcrossStores`. */
  getAcrossStores(keys: readonly KeyOfStore[], budget: ValueBudget): Promise<ItemsAtRevision> {
    return this.#options.runGuardedRead(async () => {
      const stores = keys.map(({ store }) => ({
        namespace: store,
        keyPrefix: requireKeyPrefix(this.#options.stores, store),
      }))
      const storeAt = (at: number) => stores[at] ?? assert.fail('A read has a store at each position')
      const result = await this.#read(
        keys.map(({ key }) => key),
        storeAt,
        budget,
      )
      const droppedStore = stores.find((store) => this.#isDropped(store))
      if (droppedStore !== undefined) throw noSuchStoreError(droppedStore.namespace)
      return result
    })
  }

  #isDropped({ namespace, keyPrefix }: ResolvedStore): boolean {
    return this.#options.stores.byNamespace(namespace)?.number !== keyPrefix.store
  }

  async #read(
    keys: KeyList,
    storeAt: MultiKeyRead['storeAt'],
    budget: ValueBudget,
  ): Promise<ItemsAtRevision> {
    const { overlay, clock, revision } = this.#options
    const { maxBytes: valueBytesLeft = Number.POSITIVE_INFINITY, valueCount = keys.length } = budget
    const items = new Array<ItemOrMetadata | undefined>(keys.length).fill(undefined)
    const read: MultiKeyRead = {
      storeAt,
      keys,
      valueCount,
      items,
      rowNames: [],
      trackedRowNames: undefined,
      valueBytesLeft,
    }
    const timeSlice = new TimeSlice(clock)
    const allPositions = items.map((_, at) => at)
    for (let unreadPositions = allPositions, pass = 0; unreadPositions.length > 0; pass++) {
      const mayYield = pass < maxPassesThatMayYield
      const nextIndex = this.#readUntilYield(read, unreadPositions, 0, mayYield ? timeSlice : undefined)
      if (nextIndex === unreadPositions.length) break
      read.trackedRowNames ??= new Set(read.rowNames)
      const stopTracking = overlay.trackChanges(read.trackedRowNames)
      try {
        await this.#readRemainingKeys(read, unreadPositions, nextIndex, timeSlice)
      } finally {
        const hasChanged = stopTracking()
        unreadPositions =
          hasChanged === undefined ? [] : allPositions.filter((at) => hasChanged(read.rowNames[at] ?? ''))
      }
    }
    const visibility = this.#visibility()
    return {
      items: items.map((item, at) => visibleItem(item, read.rowNames[at] ?? '', visibility)),
      revision: revision(),
    }
  }

  #visibility(): RecordVisibility {
    return { expiryCutoff: this.#options.expiryCutoff(), tombstones: this.#options.tombstones.all }
  }

  /**
   * Reads the keys at `positions` on the event loop, from the index `from` on, until the time slice is over
   * or the disk is slow. Returns the index of the first unread position.
   */
  #readUntilYield(
    read: MultiKeyRead,
    positions: readonly number[],
    from: number,
    timeSlice: TimeSlice | undefined,
  ): number {
    let nextIndex = from
    for (let at = positions[nextIndex]; at !== undefined; at = positions[++nextIndex]) {
      if (nextIndex > from && timeSlice?.isOver === true) break
      const row = this.#beginReadingKey(read, at)
      const overlayRow = this.#options.overlay.get(row.name)
      if (overlayRow === undefined && timeSlice !== undefined && this.#slowReads.prefersThreadPool) break
      const { keyPrefix } = read.storeAt(at)
      const item =
        overlayRow === undefined
          ? this.#readSyncWithinLimit(keyPrefix, row, at < read.valueCount ? read.valueBytesLeft : 0)
          : overlayRow.value && itemOf(keyPrefix, row.key, overlayRow.value)
      this.#setResult(read, at, item)
    }
    return nextIndex
  }

  async #readRemainingKeys(
    read: MultiKeyRead,
    positions: readonly number[],
    from: number,
    timeSlice: TimeSlice,
  ): Promise<void> {
    for (
      let nextIndex = from;
      nextIndex < positions.length;
      nextIndex = this.#readUntilYield(read, positions, nextIndex, timeSlice)
    ) {
      if (timeSlice.isOver) await timeSlice.yield()
      if (!this.#slowReads.prefersThreadPool) continue
      const needsValue = (positions[nextIndex] ?? 0) < read.valueCount
      const group = positions
        .slice(nextIndex, nextIndex + keysPerThreadPoolRead)
        .filter((at) => at < read.valueCount === needsValue)
      const rows = group.map((at) => ({ ...this.#beginReadingKey(read, at), ...read.storeAt(at) }))
      const limits = {
        maxBytes: needsValue ? read.valueBytesLeft : 0,
        expiryCutoff: this.#options.expiryCutoff(),
      }
      const items = await this.#readInThreadPool(rows, limits)
      for (const [n, at] of group.entries()) this.#setResult(read, at, items[n])
      nextIndex += group.length
    }
  }

  /**
   * Prepares to read a key: drops the result of an earlier pass, and tracks changes of the key's row from now
   * on.
   */
  #beginReadingKey(read: MultiKeyRead, at: number): RowLocation {
    const key = read.keys.at(at) ?? assert.fail('A read has a key at each position')
    const { keyPrefix, namespace } = read.storeAt(at)
    const row = rowLocation(keyPrefix.store, storedKeyOf(namespace, key))
    read.rowNames[at] = row.name
    read.trackedRowNames?.add(row.name)
    read.valueBytesLeft += read.items[at]?.value?.length ?? 0
    read.items[at] = undefined
    return row
  }

  #setResult(read: MultiKeyRead, at: number, foundItem: ItemOrMetadata | undefined): void {
    const item = foundItem && visibleItem(foundItem, read.rowNames[at] ?? '', this.#visibility())
    const size = item?.value?.length ?? 0
    const valueFits = size <= (at < read.valueCount ? read.valueBytesLeft : 0)
    if (valueFits) read.valueBytesLeft -= size
    read.items[at] = valueFits ? item : item && withoutValue(item)
  }

  /**
   * Like `#readSync`, but returns only the metadata if the value is in a value file and is larger than
   * `maxBytes`.
   */
  #readSyncWithinLimit(keyPrefix: KeyPrefix, row: RowLocation, maxBytes: number): ItemOrMetadata | undefined {
    const { database, overlay } = this.#options
    const rowOrPointer = this.#slowReads.timeRead(() => (database.stored ?? database).getSync(row.key))
    if (rowOrPointer === undefined) return undefined
    if (isPointer(rowOrPointer)) {
      const metadata =
        pointedRowSize(rowOrPointer) > maxBytes ? itemMetadataOf(keyPrefix, row.key, rowOrPointer) : undefined
      return metadata !== undefined && metadata.size > maxBytes ? metadata : this.#readSync(keyPrefix, row)
    }
    const item = itemOf(keyPrefix, row.key, rowOrPointer)
    overlay.offerToCache(row, rowOrPointer)
    return item
  }

  /**
   * Reads rows in the thread pool. Reads at most `maxBytes` from value files, and skips the values of records
   * that have expired by the cutoff.
   */
  #readInThreadPool(
    rows: readonly (RowLocation & ResolvedStore)[],
    { maxBytes, expiryCutoff }: { readonly maxBytes: number; readonly expiryCutoff: number },
  ): Promise<(ItemOrMetadata | undefined)[]> {
    const { database, overlay } = this.#options
    const overlayRows = rows.map(({ name }) => overlay.get(name))
    let bytesLeft = maxBytes
    const readItem = async (
      { key, keyPrefix }: RowLocation & ResolvedStore,
      row: Uint8Array | undefined,
    ): Promise<ItemOrMetadata | undefined> => {
      if (row === undefined || !isPointer(row)) return row && itemOf(keyPrefix, key, row)
      const metadata = itemMetadataOf(keyPrefix, key, row)
      if (metadata !== undefined && (metadata.size > bytesLeft || isExpired(metadata, expiryCutoff)))
        return metadata
      const readFullRow = () =>
        database.get(key).then((fullRow) => fullRow && itemOf(keyPrefix, key, fullRow))
      if (metadata === undefined && pointedRowSize(row) > bytesLeft) {
        const allowedBytes = bytesLeft
        return this.#fullRowReadSlots.run(() =>
          readFullRow().then((item) =>
            item && item.value.length > allowedBytes ? withoutValue(item) : item,
          ),
        )
      }
      bytesLeft -= metadata?.size ?? Math.max(0, pointedRowSize(row) - maxRecordHeaderBytes)
      return readFullRow()
    }
    return database.lock.read(async () => {
      const storedRows = await Promise.all(
        rows.map(({ key }, n) =>
          overlayRows[n] === undefined ? (database.stored ?? database).get(key) : overlayRows[n].value,
        ),
      )
      return Promise.all(rows.map((location, n) => readItem(location, storedRows[n])))
    })
  }

  /**
   * Reads a row that the overlay does not have. The read blocks the event loop, because the row is usually in
   * LevelDB's memory, and the thread pool would take eight times as long.
   */
  #readSync(keyPrefix: KeyPrefix, row: RowLocation): Item | undefined {
    const { database, overlay } = this.#options
    const storedRow = this.#slowReads.timeRead(() => database.getSync(row.key))
    if (storedRow === undefined) return undefined
    const item = itemOf(keyPrefix, row.key, storedRow)
    overlay.offerToCache(row, storedRow)
    return item
  }
}

/** Resolves a namespace to its store number and key prefix. Returns undefined if there is no such store. */
export function keyPrefixOf(stores: StoreTable, namespace: Namespace): KeyPrefix | undefined {
  const store = stores.byNamespace(namespace)
  return store && { store: store.number, prefix: typeof namespace === 'string' ? noPrefix : namespace.prefix }
}

/** Like `keyPrefixOf`, but throws `no-such-store`. */
export function requireKeyPrefix(stores: StoreTable, namespace: Namespace): KeyPrefix {
  const keyPrefix = keyPrefixOf(stores, namespace)
  if (keyPrefix === undefined) throw noSuchStoreError(namespace)
  return keyPrefix
}

export function noSuchStoreError(namespace: Namespace): TrivetError {
  return new TrivetError('no-such-store', `There is no store ${storeNameOf(namespace)}.`)
}

const noPrefix = new Uint8Array()

/** Returns the item, or undefined if it has expired or a range tombstone hides it. */
function visibleItem<Read extends ItemOrMetadata>(
  item: Read | undefined,
  name: string,
  { expiryCutoff, tombstones }: RecordVisibility,
): Read | undefined {
  return item === undefined || isExpired(item, expiryCutoff) || findHidingTombstone(tombstones, name, item)
    ? undefined
    : item
}
