// Reads the records that one command names or that lie in its ranges. It reads each record once, and at first only its head, because most
// decisions need no value (`safety.md`, rule 22).

import { asBuffer } from '../../runtime/bytes.ts'
import type { Clock } from '../../runtime/clock.ts'
import { TimeSlice } from '../../runtime/time-slice.ts'
import type { Follows, StateLevel } from '../engine/level.ts'
import type { Overlay, RowLocation } from '../engine/overlay.ts'
import type { SlowReadDetector } from '../engine/slow-read-detector.ts'
import { isExpired } from '../model/expiry.ts'
import { checkRecord, RecordView, readRecord, rowName } from '../rows/record.ts'
import type { RecordRange } from '../rows/record-range.ts'
import { hashRow, type RowHash } from '../rows/row-hash.ts'
import { keySizeOfRecord } from '../rows/rows.ts'
import { isPointer } from '../values/value-pointer.ts'
import type { KeptRecord } from '../watch-log/watch-log.ts'
import type { PreviousRecord } from './changes.ts'
import { KeyList } from './key-list.ts'
import { expiredWithin, headOf, keysWithin, narrowedTo, type RecordHead, storedWithin } from './ranges.ts'
import type { RangeKeys, Removal } from './removal.ts'
import type { ReadContext } from './steps.ts'
import type { StoredValues } from './stored-values.ts'

export type RecordSource = {
  readonly level: StateLevel
  readonly overlay: Pick<Overlay, 'get' | 'within'>
  readonly known: ReadContext
  readonly slowReads: SlowReadDetector
  /** The deleted ranges whose rows were still being removed when the fetch began. */
  readonly removals: readonly Removal[]
  /** Whether the watch log takes over the row of this record when the record is removed. Then the row is kept if it fits. */
  readonly keepsRow: (record: KeptRecord) => boolean
  readonly values: StoredValues
  readonly clock: Clock
}

/** The records of a range, in the order of their keys. */
type RangeRows = {
  readonly locations: readonly RowLocation[]
  /** False if the bound was reached before the end of the range. */
  readonly whole: boolean
}

/** What is fetched for a command that has a group of its own. */
export type FetchedRecords = {
  /** The records that it names or that lie in its ranges, by row name. */
  readonly records: ReadonlyMap<string, PreviousRecord>
  /** The place of each record that it names, in order and with repetitions. */
  readonly named: readonly RowLocation[]
  /** The records in its range, or in the range of each operation. */
  readonly ranges: ReadonlyMap<object, RangeRows>
  /** For a `deleteRange`, a large prefix, and for each listing that effects expect, in order: its keys. */
  readonly removals: ReadonlyMap<object, RangeKeys>
}

/** `bytes` counts values. */
export type RangeLimit = { readonly keys: number; readonly keyBytes?: number; readonly bytes?: number }

/** Returns a function that counts a row key, and says whether the limit allows it. Expired records count, because they cost as much to read. */
function counter({ keys, keyBytes = Number.POSITIVE_INFINITY }: RangeLimit): (key: Buffer) => boolean {
  const left = { keys, keyBytes }
  return (key) => {
    left.keys -= 1
    left.keyBytes -= keySizeOfRecord(key)
    return left.keys >= 0 && left.keyBytes >= 0
  }
}

/** How many records one read of LevelDB may name. */
export function keysPerRead({ valueBytes, thresholds: { readKeys, readBytes } }: ReadContext): number {
  return Math.max(1, Math.min(readKeys, Math.floor(readBytes / valueBytes)))
}

/** Returns the pointer into a value file instead of its row if `follows` says no. */
export async function readRows(
  keys: readonly Buffer[],
  source: Pick<RecordSource, 'level' | 'known' | 'slowReads'>,
  follows: Follows = () => true,
): Promise<readonly StoredRow[]> {
  const warm = keys.length > source.known.thresholds.warmReadKeys ? [] : readWarm(keys, source, follows)
  if (warm.length === keys.length) return warm
  return warm.concat(await readRest(keys.slice(warm.length), source, follows))
}

type StoredRow = Uint8Array | undefined

/** Reads the first rows on the event loop, as long as that is fast, they are small, and none must be read from a value file. */
function readWarm(
  keys: readonly Buffer[],
  { level, known, slowReads }: Pick<RecordSource, 'level' | 'known' | 'slowReads'>,
  follows: Follows,
): StoredRow[] {
  const rows: StoredRow[] = []
  let bytes = 0
  for (const key of keys) {
    if (slowReads.isCold || bytes > known.thresholds.eagerValueBytes) break
    const row = slowReads.read(() => (level.stored ?? level).getSync(key))
    if (row !== undefined && isPointer(row) && follows(key, row)) break
    bytes += row?.length ?? 0
    rows.push(row)
  }
  return rows
}

async function readRest(
  keys: Buffer[],
  { level, known }: Pick<RecordSource, 'level' | 'known'>,
  follows: Follows,
): Promise<readonly StoredRow[]> {
  if (level.lock.isFree || keys.length > known.thresholds.syncReadKeys)
    return level.lock.read(() => level.getSome?.(keys, follows) ?? level.getMany(keys))
  return keys.map((key) => {
    const row = (level.stored ?? level).getSync(key)
    return row !== undefined && isPointer(row) && follows(key, row) ? level.getSync(key) : row
  })
}

/** A record whose value and row are read from the disk when they are used, unless they are in memory. */
export class FetchedRecord implements PreviousRecord {
  readonly revision: number
  readonly createdRevision: number
  readonly expires: number | undefined
  readonly leased: true | undefined
  readonly contentType: string
  readonly size: number
  /** This must not depend on the watch log or the memory of this node, because every member must decide alike. */
  isReadable = false
  /** The row, or its hash if the row was read and is not kept. */
  known: Uint8Array | RowHash | undefined
  readonly #location: RowLocation
  readonly #values: StoredValues

  constructor(location: RowLocation, head: RecordHead, values: StoredValues) {
    this.revision = head.revision
    this.createdRevision = head.createdRevision
    this.expires = head.expires
    this.leased = head.leased
    this.contentType = head.contentType
    this.size = head.size
    this.#location = location
    this.#values = values
  }

  get value(): Uint8Array | undefined {
    if (!this.isReadable) return undefined
    const { known } = this
    return readRecord(known instanceof Uint8Array ? known : this.#values.row(this.#location, this.revision))
      .value
  }

  get row(): Uint8Array | RowHash {
    this.known ??= hashRow(this.#location.key, this.#values.row(this.#location, this.revision))
    return this.known
  }
}

export class RecordFetch {
  /** By row name. */
  readonly records = new Map<string, FetchedRecord>()
  readonly named: RowLocation[] = []
  readonly ranges = new Map<object, RangeRows>()
  readonly removals = new Map<object, RangeKeys>()
  readonly #source: RecordSource
  readonly #slice: TimeSlice
  /** The records that were asked for by name, also those that do not exist. */
  readonly #asked = new Map<string, RowLocation>()
  /** The size of the rows that `records` hold. */
  #heldBytes = 0

  constructor(source: RecordSource) {
    this.#source = source
    this.#slice = new TimeSlice(source.clock)
  }

  /** Adds these records to `records`. Their values cannot be read yet. */
  async heads(locations: Iterable<RowLocation>): Promise<void> {
    const { overlay, known } = this.#source
    // The first released version wrote large values into LevelDB itself, so a head may come with its value.
    const count = keysPerRead(known)
    const missing: RowLocation[] = []
    const readMissing = async (): Promise<void> => {
      const some = missing.splice(0)
      const keys = some.map(({ key }) => key)
      const rows = await readRows(keys, this.#source, () => false)
      for (const [at, location] of some.entries()) {
        const row = rows[at]
        if (row === undefined) continue
        const head = headOf(location.key, row)
        if (head === undefined) await this.#addWhole(location)
        else this.#add(location, head, row)
        if (this.#slice.isOverAfter(row.length)) await this.#slice.pause()
      }
    }
    for (const location of locations) {
      if (this.#slice.isOverAfter(location.key.length)) await this.#slice.pause()
      const asked = this.#asked.get(location.name)
      this.named.push(asked ?? location)
      if (asked !== undefined) continue
      this.#asked.set(location.name, location)
      const newest = overlay.get(location.name)
      if (newest === undefined) missing.push(location)
      else if (newest.value !== undefined) this.#add(location, new RecordView(newest.value), newest.value)
      if (missing.length >= count) await readMissing()
      if (newest?.value !== undefined && this.#slice.isOverAfter(newest.value.length))
        await this.#slice.pause()
    }
    await readMissing()
  }

  /** Lets the command read the value of this record, if it exists and `isNeeded` says so for the size of the value. */
  allowValue({ name }: RowLocation, isNeeded: (size: number) => boolean): void {
    const record = this.records.get(name)
    if (record !== undefined && isNeeded(record.size)) record.isReadable = true
  }

  /**
   * Reads the rows of records that the command will probably read or change, up to about `maxBytes`. The others are read on the event loop
   * when they are used, so a command that is refused does not pay for them. An undefined location is only a chance to pause.
   */
  async prefetch(locations: Iterable<RowLocation | undefined>, maxBytes: number): Promise<void> {
    const { thresholds } = this.#source.known
    const wanted = new Map<FetchedRecord, RowLocation>()
    let wantedBytes = 0
    const readWanted = async (): Promise<void> => {
      const keys = Array.from(wanted.values(), ({ key }) => key)
      const rows = await readRows(keys, this.#source)
      for (const [at, [record, { key }]] of [...wanted].entries()) {
        const row = rows[at]
        if (row !== undefined) this.#keep(record, key, checkRecord(key, row))
        if (this.#slice.isOverAfter(record.size)) await this.#slice.pause()
      }
      wanted.clear()
      wantedBytes = 0
    }
    let left = maxBytes
    for (const location of locations) {
      if (this.#slice.isOverAfter(0)) await this.#slice.pause()
      if (location === undefined) continue
      const record = this.records.get(location.name)
      if (record === undefined || record.known !== undefined || wanted.has(record)) continue
      if (record.size > left) continue
      left -= record.size
      wanted.set(record, location)
      wantedBytes += record.size
      if (wanted.size >= thresholds.readKeys || wantedBytes >= thresholds.readBytes) await readWanted()
    }
    await readWanted()
  }

  /** Reads the heads of each range for its owner. All ranges share the limit, and none is read after one that exceeds it. */
  async rangeHeads(
    ranges: readonly (readonly [owner: object, bounds: RecordRange | undefined])[],
    limit: RangeLimit,
  ): Promise<void> {
    const { level, overlay } = this.#source
    const all = ranges.flatMap(([, bounds]) => bounds ?? [])
    const source = { level, overlay: narrowedTo(overlay, all) }
    let { keys, keyBytes = Number.POSITIVE_INFINITY, bytes = Number.POSITIVE_INFINITY } = limit
    for (const [owner, bounds] of ranges) {
      const locations: RowLocation[] = []
      const whole = await this.#eachHead(bounds && storedWithin(source, bounds), (location, head, row) => {
        keyBytes -= keySizeOfRecord(location.key)
        if (keys <= 0 || keyBytes < 0 || bytes <= 0) return false
        if (!this.records.has(location.name)) this.#add(location, head, row)
        locations.push(location)
        keys -= 1
        bytes -= head.size
        return true
      })
      this.ranges.set(owner, { locations, whole })
      if (!whole) return
    }
  }

  /** Reads the keys of a range for `owner`. It stops at the limit, because the command is then refused. */
  async keys(owner: object, bounds: RecordRange | undefined, limit: RangeLimit): Promise<void> {
    const { removals } = this.#source
    const isWithin = counter(limit)
    const keys = new KeyList()
    const spared = new Set<string>()
    const whole = await this.#eachKey(this.#source, bounds, false, (key, isExpired) => {
      // How far a removal has come differs between members. So exactly the rows that it will remove count as removed (rule 21).
      if (removals.length > 0 && removals.some((removal) => removal.takes(rowName(key)))) return true
      if (!isWithin(key)) return false
      if (isExpired) spared.add(rowName(key))
      else keys.push(key)
      return true
    })
    this.removals.set(owner, { keys, whole, bounds, spared })
  }

  /**
   * Like `rangeHeads`, but most records get only their key in `removals`, under the first range that has them. Heads are kept of those
   * that were asked for by name. With `forQuotas` also of leased records, and the sizes of the others are summed where a store limits them.
   */
  async largeRanges(
    ranges: readonly (readonly [owner: object, bounds: RecordRange | undefined])[],
    { forQuotas, ...limit }: RangeLimit & { readonly forQuotas: boolean },
  ): Promise<void> {
    const { level, overlay, known } = this.#source
    const source = {
      level,
      overlay: narrowedTo(
        overlay,
        ranges.flatMap(([, bounds]) => bounds ?? []),
      ),
    }
    const isWithin = counter(limit)
    const spared = new Set<string>()
    const seen = ranges.length > 1 ? new Set<string>() : undefined
    const hasLeases = forQuotas && known.leases.total.keys > 0
    for (const [owner, bounds] of ranges) {
      const store = bounds && known.stores.numbered(asBuffer(bounds.gte).readUInt32BE(1))
      const needsSizes = forQuotas && store?.definition.maxBytes !== undefined
      const keys = new KeyList()
      const locations: RowLocation[] = []
      let bytes = 0
      // Without heads each range would read the table of expiries again.
      const needsHeads = needsSizes || ranges.length > 1
      const needsNames = this.#asked.size > 0 || hasLeases || seen !== undefined
      const whole = await this.#eachKey(source, bounds, needsHeads, (key, isExpired, size = 0) => {
        if (!isWithin(key)) return false
        const name = needsNames || isExpired ? rowName(key) : undefined
        if (name !== undefined) {
          if (this.#asked.has(name) || (hasLeases && known.leases.leaseOf(name) !== undefined)) {
            locations.push({ key, name })
            return true
          }
          if (isExpired) spared.add(name)
          if (isExpired || seen?.has(name) === true) return true
          seen?.add(name)
        }
        keys.push(key)
        bytes += keySizeOfRecord(key) + size
        return true
      })
      this.ranges.set(owner, { locations, whole })
      if (!whole) return
      this.removals.set(owner, { keys, whole, bounds, spared, bytes: needsSizes ? bytes : undefined })
      await this.heads(locations)
    }
    for (const name of this.#asked.keys()) spared.add(name)
  }

  /** Returns whether all keys were taken. The keys alone are read faster than the heads, but then the table of expiries must be read too. */
  async #eachKey(
    source: Parameters<typeof storedWithin>[0],
    bounds: RecordRange | undefined,
    needsHeads: boolean,
    take: (key: Buffer, isExpired: boolean, size?: number) => boolean,
  ): Promise<boolean> {
    if (bounds === undefined) return true
    const {
      thresholds: { pageKeys },
      expiryCutoff: by,
    } = this.#source.known
    const expired = needsHeads ? undefined : await expiredWithin(source, bounds, { by, maxRows: pageKeys })
    if (expired === undefined) {
      return this.#eachHead(storedWithin(source, bounds), ({ key }, head) =>
        take(key, isExpired(head, by), head.size),
      )
    }
    for await (const page of keysWithin(source, bounds, pageKeys)) {
      for (const key of page) {
        if (!take(key, expired.size > 0 && expired.has(rowName(key)))) return false
        if (this.#slice.isOverAfter(key.length)) await this.#slice.pause()
      }
    }
    return true
  }

  /** Returns whether all records were taken. */
  async #eachHead(
    pages: ReturnType<typeof storedWithin> | undefined,
    take: (location: RowLocation, head: RecordHead, row: Uint8Array) => boolean,
  ): Promise<boolean> {
    for await (const page of pages ?? []) {
      for (const { key, value: stored } of page) {
        const head = headOf(key, stored)
        const row = head === undefined ? await this.#readWhole(key) : stored
        if (!take({ key, name: rowName(key) }, head ?? new RecordView(row), row)) return false
        if (this.#slice.isOverAfter(key.length + row.length)) await this.#slice.pause()
      }
    }
    return true
  }

  async #addWhole(location: RowLocation): Promise<void> {
    const row = await this.#readWhole(location.key)
    this.#add(location, new RecordView(row), row)
    if (this.#slice.isOverAfter(row.length)) await this.#slice.pause()
  }

  /** For the pointers of earlier versions, which have no head. */
  async #readWhole(key: Buffer): Promise<Uint8Array> {
    const [row = new Uint8Array()] = await readRows([key], this.#source)
    return checkRecord(key, row)
  }

  /** `stored` is the checked row, or the pointer to it. */
  #add(location: RowLocation, head: RecordHead, stored: Uint8Array): void {
    const record = new FetchedRecord(location, head, this.#source.values)
    this.records.set(location.name, record)
    if (!isPointer(stored)) this.#keep(record, location.key, stored, this.#asked.has(location.name))
  }

  /** Keeps the row if it may be used and fits, and otherwise its hash. */
  #keep(record: FetchedRecord, key: Buffer, row: Uint8Array, mayBeRead = record.isReadable): void {
    const { keepsRow, values } = this.#source
    const isHeld = (mayBeRead || keepsRow(record)) && values.fits(row.length, this.#heldBytes)
    if (isHeld) this.#heldBytes += row.length
    record.known = isHeld ? row : hashRow(key, row)
  }
}
