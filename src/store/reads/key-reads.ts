// Reads single keys, and many keys as of one revision: from the overlay first, then from LevelDB.
//
// A read of many keys pauses, and commands are applied meanwhile. So it notes which of its rows change, and reads those again. The last
// pass does not pause. It is short, because rows that have just changed are in memory. No snapshot of LevelDB is needed (rule 28).

import type { Clock } from '../../runtime/clock.ts'
import { TimeSlice } from '../../runtime/time-slice.ts'
import { keyIn, rowLocation } from '../apply/steps.ts'
import type { StateLevel } from '../engine/level.ts'
import type { Overlay, RowLocation } from '../engine/overlay.ts'
import { Semaphore } from '../engine/read-write-lock.ts'
import { SlowReadDetector } from '../engine/slow-read-detector.ts'
import { isExpired } from '../model/expiry.ts'
import type { KeyPrefix } from '../model/namespaces.ts'
import type { Item, LimitedItem, Namespace, ValueBudget } from '../model/types.ts'
import type { StoreTable } from '../tables/stores.ts'
import { isPointer, sizeBehind } from '../values/value-pointer.ts'
import { headOf, itemOf, withoutValue } from './list.ts'

export type KeyReadsOptions = {
  readonly level: StateLevel
  readonly overlay: Omit<Overlay, 'put'>
  readonly stores: StoreTable
  /** Records that expire at this log time or before have expired now (`expiry.ts`). */
  readonly expiryCutoff: () => number
  /** Runs a read of LevelDB. If the read finds damage, the state machine ends. Throws if nothing may be read any more. */
  readonly reading: <T>(read: () => Promise<T>) => Promise<T>
  readonly clock: Clock
}

/** One key of a read. */
type Slot = { readonly row: RowLocation; readonly needsValue: boolean; item: LimitedItem | undefined }

/** `freeBytes`: how many more bytes of values the read may hold. */
type Progress = { readonly part: KeyPrefix; freeBytes: number }

// When rows may have to come from the disk, the threads read so many at a time.
const coldKeys = 16

/** A read of more keys pauses while it prepares them. */
const narrowKeys = 256

/** No record has more bytes before its value. */
const maxHeadBytes = 280

/** So many passes of a read may pause. */
const pausingPasses = 3

export class KeyReads {
  readonly #options: KeyReadsOptions
  readonly #slowReads: SlowReadDetector
  // The rows of older versions must be read to learn their heads, and no memory is reserved for that. So one does it at a time.
  readonly #headReads = new Semaphore(1)

  constructor(options: KeyReadsOptions) {
    this.#options = options
    this.#slowReads = new SlowReadDetector(options.clock)
  }

  async get(namespace: Namespace, key: Uint8Array): Promise<Item | undefined> {
    const part = partOf(this.#options.stores, namespace)
    if (part === undefined) return undefined
    const { overlay, level, reading } = this.#options
    // Take the time before the row is read. Otherwise a record that is renewed meanwhile could look expired.
    const by = this.#options.expiryCutoff()
    const row = rowLocation(part.store, keyIn(namespace, key))
    const waiting = overlay.get(row.name)
    return reading(async () => {
      if (waiting === undefined && !this.#slowReads.isCold) return presentOf(this.#readSync(part, row), by)
      const found = waiting === undefined ? await level.lock.read(() => level.get(row.key)) : waiting.value
      return presentOf(found && itemOf(part, row.key, found), by)
    })
  }

  /** See `StateReader.getAll`. */
  getAll(
    namespace: Namespace,
    keys: readonly Uint8Array[],
    budget: ValueBudget,
  ): Promise<(LimitedItem | undefined)[]> {
    const { overlay, stores, reading, clock, expiryCutoff } = this.#options
    const { maxBytes = Number.POSITIVE_INFINITY, valued = keys.length } = budget
    const part = partOf(stores, namespace)
    if (part === undefined) return Promise.resolve(keys.map(() => undefined))
    const progress = { part, freeBytes: maxBytes }
    return reading(async () => {
      const slice = new TimeSlice(clock)
      const slots: Slot[] = []
      // A narrow read rarely pauses, so it gathers the names of its rows only then.
      const names = keys.length > narrowKeys ? new Set<string>() : undefined
      for (const key of keys) {
        const row = rowLocation(part.store, keyIn(namespace, key))
        slots.push({ row, needsValue: slots.length < valued, item: undefined })
        if (names === undefined) continue
        names.add(row.name)
        if (slice.isOverAfter(key.length)) await slice.pause()
      }
      for (let unread = slots, pass = 0; unread.length > 0; pass++) {
        const mayPause = pass < pausingPasses
        const at = this.#readWhile(unread, 0, progress, mayPause ? slice : undefined)
        if (at === unread.length) break
        const stopTracking = overlay.track(names ?? new Set(slots.map(({ row }) => row.name)))
        try {
          await this.#readRest(unread, at, progress, slice)
        } finally {
          const hasChanged = stopTracking()
          unread = slots.filter(({ row }) => hasChanged(row.name))
        }
      }
      // The name may mean another store by now.
      if (stores.at(namespace)?.number !== part.store) return this.getAll(namespace, keys, budget)
      const cutoff = expiryCutoff()
      return slots.map(({ item }) => presentOf(item, cutoff))
    })
  }

  /** Reads on the event loop, until a pause is due or the disk is slow. Returns the position of the next slot. */
  #readWhile(slots: readonly Slot[], from: number, progress: Progress, slice: TimeSlice | undefined): number {
    const { part } = progress
    let at = from
    for (let slot = slots[at]; slot !== undefined; slot = slots[++at]) {
      if (at > from && slice?.over === true) break
      const { row } = slot
      const newest = this.#options.overlay.get(row.name)
      if (newest === undefined && slice !== undefined && this.#slowReads.isCold) break
      this.#fill(slot, undefined, progress)
      const maxBytes = slot.needsValue ? progress.freeBytes : 0
      const item =
        newest === undefined
          ? this.#readWarm(part, row, maxBytes)
          : newest.value && itemOf(part, row.key, newest.value)
      this.#fill(slot, item, progress)
    }
    return at
  }

  async #readRest(slots: readonly Slot[], from: number, progress: Progress, slice: TimeSlice): Promise<void> {
    for (let at = from; at < slots.length; at = this.#readWhile(slots, at, progress, slice)) {
      if (slice.over) await slice.pause()
      if (!this.#slowReads.isCold) continue
      const needsValue = slots[at]?.needsValue
      const some = slots.slice(at, at + coldKeys).filter((slot) => slot.needsValue === needsValue)
      for (const slot of some) this.#fill(slot, undefined, progress)
      const limits = {
        maxBytes: needsValue === true ? progress.freeBytes : 0,
        by: this.#options.expiryCutoff(),
      }
      const items = await this.#readCold(
        progress.part,
        some.map(({ row }) => row),
        limits,
      )
      for (const [n, slot] of some.entries()) this.#fill(slot, items[n], progress)
      at += some.length
    }
  }

  #fill(slot: Slot, read: LimitedItem | undefined, progress: Progress): void {
    progress.freeBytes += slot.item?.value?.length ?? 0
    const item = read && presentOf(read, this.#options.expiryCutoff())
    const size = item?.value?.length ?? 0
    const fits = size <= (slot.needsValue ? progress.freeBytes : 0)
    if (fits) progress.freeBytes -= size
    slot.item = fits ? item : item && withoutValue(item)
  }

  /** Like `#atOnce`, but leaves a value of more than `maxBytes` in its file. */
  #readWarm(part: KeyPrefix, row: RowLocation, maxBytes: number): LimitedItem | undefined {
    const { level, overlay } = this.#options
    const stored = this.#slowReads.read(() => (level.stored ?? level).getSync(row.key))
    if (stored === undefined) return undefined
    if (isPointer(stored)) {
      const head = sizeBehind(stored) > maxBytes ? headOf(part, row.key, stored) : undefined
      return head !== undefined && head.size > maxBytes ? head : this.#readSync(part, row)
    }
    const item = itemOf(part, row.key, stored)
    overlay.wasRead(row, stored)
    return item
  }

  /** Reads rows through the threads. Reads at most `maxBytes` from value files, and nothing that has expired `by` then. */
  #readCold(
    part: KeyPrefix,
    rows: readonly RowLocation[],
    { maxBytes, by }: { readonly maxBytes: number; readonly by: number },
  ): Promise<(LimitedItem | undefined)[]> {
    const { level, overlay } = this.#options
    const newest = rows.map(({ name }) => overlay.get(name))
    let left = maxBytes
    const follow = async (key: Uint8Array, row: Uint8Array | undefined): Promise<LimitedItem | undefined> => {
      if (row === undefined || !isPointer(row)) return row && itemOf(part, key, row)
      const head = headOf(part, key, row)
      if (head !== undefined && (head.size > left || isExpired(head, by))) return head
      const read = () => level.get(key).then((whole) => whole && itemOf(part, key, whole))
      if (head === undefined && sizeBehind(row) > left) {
        const room = left
        return this.#headReads.run(() =>
          read().then((item) => (item && item.value.length > room ? withoutValue(item) : item)),
        )
      }
      left -= head?.size ?? Math.max(0, sizeBehind(row) - maxHeadBytes)
      return read()
    }
    return level.lock.read(async () => {
      const stored = await Promise.all(
        rows.map(({ key }, n) =>
          newest[n] === undefined ? (level.stored ?? level).get(key) : newest[n].value,
        ),
      )
      return Promise.all(rows.map(({ key }, n) => follow(key, stored[n])))
    })
  }

  /**
   * Reads a row that the overlay does not have. It is read on the event loop, because it is mostly in the memory of LevelDB. Through the
   * threads the same read takes eight times as long.
   */
  #readSync(part: KeyPrefix, row: RowLocation): Item | undefined {
    const { level, overlay } = this.#options
    const found = this.#slowReads.read(() => level.getSync(row.key))
    if (found === undefined) return undefined
    const item = itemOf(part, row.key, found)
    overlay.wasRead(row, found)
    return item
  }
}

/** Undefined if there is no such store. */
export function partOf(stores: StoreTable, namespace: Namespace): KeyPrefix | undefined {
  const store = stores.at(namespace)
  return store && { store: store.number, prefix: typeof namespace === 'string' ? noPrefix : namespace.prefix }
}

const noPrefix = new Uint8Array()

/** Returns undefined if the record has expired. */
function presentOf<Read extends LimitedItem>(item: Read | undefined, by: number): Read | undefined {
  return item === undefined || isExpired(item, by) ? undefined : item
}
