// Reads the metadata of a large key range before the delete of that range enters the log. If apply read the
// range itself, all later commands would wait for that read (`safety.md`, rule 22). The result is only a
// cache: apply reads missing records from the disk, and no outcome depends on the cache.

import { isDeepStrictEqual } from 'node:util'
import { countWhile } from '../../runtime/binary-search.ts'
import { asBuffer } from '../../runtime/bytes.ts'
import type { Clock } from '../../runtime/clock.ts'
import { TimeSlice } from '../../runtime/yielding.ts'
import type { StateLevel } from '../engine/level.ts'
import type { Overlay, RowLocation } from '../engine/overlay.ts'
import { rowsOrPointersWithin } from '../engine/pages.ts'
import type { StateGuard } from '../engine/state-guard.ts'
import type { RecordMetadata } from '../rows/history-rows.ts'
import { rowName } from '../rows/record.ts'
import type { RecordRange } from '../rows/record-range.ts'
import { isRecord, keySizeOfRecord } from '../rows/row-keys.ts'
import {
  keyRangeOf,
  nameRangeOf,
  type RowNameRange,
  rangesContain,
  unionOfRanges,
} from '../rows/tombstone.ts'
import type { ReadContext } from './steps.ts'
import { checkedMetadataOf } from './stored-values.ts'

type ReadAheadOptions = {
  readonly database: StateLevel
  readonly overlay: Pick<Overlay, 'observePuts' | 'unflushedRowsWithin'>
  readonly readContext: ReadContext
  readonly guard: StateGuard
  readonly clock: Clock
  readonly waitForLargeCommand: () => Promise<void> | undefined
}

/**
 * A record that was read ahead. If `metadata` is undefined, the record has changed since it was read, and may
 * be gone.
 */
class PrefetchedRecord implements RowLocation {
  readonly name: string
  readonly metadata: RecordMetadata | undefined

  constructor(name: string, metadata?: RecordMetadata) {
    this.name = name
    this.metadata = metadata
  }

  get key(): Buffer {
    return Buffer.from(this.name, 'latin1')
  }
}

/** All records that LevelDB had in a range, in order, including records that a tombstone hides. */
type ScannedRange = RowNameRange & { readonly records: readonly PrefetchedRecord[] }

/**
 * Returns the cached records at the start of a range, in order, and the rest of the range, which was not read
 * ahead.
 */
export type ReadAheadLookup = (range: RecordRange) => {
  cachedRecords: Iterable<PrefetchedRecord>
  unreadRanges: RecordRange[]
}

type CachedReadAhead = {
  readonly ranges: readonly RowNameRange[]
  requestedAt: number
  isNeededByApply?: true
  /**
   * Resolves when apply has reached the range delete and waits for this read-ahead. A read-ahead normally
   * pauses while a large command is applied. It must not pause for its own delete, because each would then
   * wait for the other.
   */
  readonly neededByApply: PromiseWithResolvers<void>
  /** The names of the rows in the ranges that may have changed since they were read. */
  readonly changedRowNames: Set<string>
  readonly unobserve: () => void
  scannedRanges?: Promise<readonly ScannedRange[]>
}

/**
 * At most `count` read-aheads are cached, because each takes up to 60 MB. A read-ahead is dropped if its
 * delete command has not arrived after `ms` milliseconds.
 */
const readAheadCacheLimits = { count: 3, ms: 60_000 } as const

export class ReadAhead {
  readonly #options: ReadAheadOptions
  /** The running and cached read-aheads, oldest first. */
  readonly #cachedReads = new Set<CachedReadAhead>()

  constructor(options: ReadAheadOptions) {
    this.#options = options
  }

  /**
   * Reads the records of these ranges into the cache, unless they are cached already. The read stops at the
   * number of records that one command may delete. If the ranges turn out to be small, the result is dropped,
   * because apply can read them quickly itself.
   */
  async read(ranges: readonly RowNameRange[]): Promise<void> {
    const { overlay, readContext, clock } = this.#options
    const existingRead = [...this.#cachedReads].find(
      (candidate) => !candidate.isNeededByApply && isDeepStrictEqual(candidate.ranges, ranges),
    )
    if (existingRead !== undefined) {
      existingRead.requestedAt = clock.monotonic()
      await existingRead.scannedRanges
      return
    }
    const allRanges = unionOfRanges(ranges)
    const markChanged = (name: string): void => {
      if (
        rangesContain(allRanges, name) &&
        cachedRead.changedRowNames.add(name).size > readContext.thresholds.changedAhead
      )
        this.#dropCachedRead(cachedRead)
    }
    const unobserve = overlay.observePuts(markChanged)
    const neededByApply = Promise.withResolvers<void>()
    const cachedRead: CachedReadAhead = {
      ranges,
      requestedAt: clock.monotonic(),
      neededByApply,
      changedRowNames: new Set(),
      unobserve,
    }
    this.#cachedReads.add(cachedRead)
    const unflushedRows = overlay.unflushedRowsWithin(
      allRanges[0]?.from ?? '',
      allRanges.at(-1)?.to ?? '',
      (name) => rangesContain(allRanges, name),
    )
    for (const { key } of unflushedRows) markChanged(rowName(asBuffer(key)))
    // A failed read-ahead just caches nothing. If the cause was corruption, the guard has already stopped the
    // state machine. After any other error, apply reads the range itself.
    cachedRead.scannedRanges = this.#scanRanges(cachedRead).catch(() => [])
    const recordCount = (await cachedRead.scannedRanges).reduce((sum, { records }) => sum + records.length, 0)
    if (recordCount <= readContext.limits.smallRangeKeys) this.#dropCachedRead(cachedRead)
  }

  /**
   * Takes the prefetched metadata for this range out of the cache, and returns it. No other command may be
   * applied while the result is in use.
   */
  async takeCachedRange(range: RecordRange | undefined): Promise<ReadAheadLookup | undefined> {
    const { from, to } = range !== undefined && this.#cachedReads.size > 0 ? nameRangeOf(range) : {}
    const cachedRead = [...this.#cachedReads].find(({ ranges }) =>
      ranges.some((candidate) => candidate.from === from && candidate.to === to),
    )
    if (cachedRead === undefined) return undefined
    cachedRead.isNeededByApply = true
    cachedRead.neededByApply.resolve()
    const scannedRanges = await cachedRead.scannedRanges
    if (scannedRanges === undefined || !this.#dropCachedRead(cachedRead)) return undefined
    const changedRecords = [...cachedRead.changedRowNames].sort().map((name) => new PrefetchedRecord(name))
    return (bounds) => {
      const { from, to } = nameRangeOf(bounds)
      const scannedRange = scannedRanges.find((candidate) => candidate.from <= from && from < candidate.to)
      if (scannedRange === undefined) return { cachedRecords: [], unreadRanges: [bounds] }
      const unscannedRanges = scannedRange.to < to ? [keyRangeOf({ from: scannedRange.to, to })] : []
      const coveredRange = { from, to: unscannedRanges.length > 0 ? scannedRange.to : to }
      const cachedRecords = recordsWithin(scannedRange.records, coveredRange)
      return {
        cachedRecords:
          changedRecords.length === 0
            ? cachedRecords
            : mergeRecords(cachedRecords, recordsWithin(changedRecords, coveredRange)),
        unreadRanges: unscannedRanges,
      }
    }
  }

  /** Drops the read-aheads that are too old. Call it about every second. */
  dropExpired(): void {
    for (const cachedRead of this.#cachedReads)
      if (this.#options.clock.monotonic() - cachedRead.requestedAt > readAheadCacheLimits.ms)
        this.#dropCachedRead(cachedRead)
  }

  /** Drops a read-ahead. Returns false if it was already dropped. */
  #dropCachedRead(cachedRead: CachedReadAhead): boolean {
    cachedRead.unobserve()
    return this.#cachedReads.delete(cachedRead)
  }

  async #scanRanges(cachedRead: CachedReadAhead): Promise<readonly ScannedRange[]> {
    const { database, readContext, guard, clock, waitForLargeCommand } = this.#options
    const { smallRangeKeys, rangeKeys, rangeKeyBytes } = readContext.limits
    const timeSlice = new TimeSlice(clock)
    const scannedRanges: ScannedRange[] = []
    let recordCount = 0
    let keyBytes = 0
    for (const bounds of cachedRead.ranges.flatMap((range) =>
      readContext.tombstones.subrangesToRead(keyRangeOf(range)),
    )) {
      const scannedRange = { ...nameRangeOf(bounds), records: [] as PrefetchedRecord[] }
      scannedRanges.push(scannedRange)
      const isComplete = await guard.readIfUsable(async () => {
        for await (const page of rowsOrPointersWithin(
          { database, overlay: { unflushedRowsWithin: () => [] } },
          [bounds],
        )) {
          for (const { key, value } of page) {
            const isWanted =
              this.#cachedReads.has(cachedRead) && recordCount <= rangeKeys && keyBytes <= rangeKeyBytes
            const metadata = isWanted && isRecord(key) ? checkedMetadataOf(key, value) : undefined
            if (metadata === undefined) {
              scannedRange.to = rowName(key)
              return false
            }
            const { revision, createdRevision, expires, leased, contentType, size } = metadata
            const metadataCopy = { revision, createdRevision, expires, leased, contentType, size }
            scannedRange.records.push(new PrefetchedRecord(rowName(key), metadataCopy))
            keyBytes += keySizeOfRecord(key)
            if (recordCount++ === smallRangeKeys) this.#evictOldest()
            if (timeSlice.isOverAfter(key.length + value.length)) await timeSlice.yield()
          }
          await Promise.race([waitForLargeCommand(), cachedRead.neededByApply.promise])
        }
        return true
      })
      if (!isComplete) break
    }
    return scannedRanges
  }

  #evictOldest(): void {
    for (const oldest of [...this.#cachedReads].slice(0, -readAheadCacheLimits.count))
      this.#dropCachedRead(oldest)
  }
}

function recordsWithin(
  records: readonly PrefetchedRecord[],
  { from, to }: RowNameRange,
): readonly PrefetchedRecord[] {
  const countRecordsBefore = (end: string) => countWhile(records, ({ name }) => name < end)
  return records.slice(countRecordsBefore(from), countRecordsBefore(to))
}

/**
 * Merges the cached records with the records that have changed since. Both lists are sorted by name. If both
 * have a name, the changed record wins.
 */
function* mergeRecords(
  cachedRecords: readonly PrefetchedRecord[],
  changedRecords: readonly PrefetchedRecord[],
): Generator<PrefetchedRecord> {
  let at = 0
  for (const record of cachedRecords) {
    for (
      let changedRecord = changedRecords[at];
      changedRecord !== undefined && changedRecord.name <= record.name;
      changedRecord = changedRecords[++at]
    )
      yield changedRecord
    if (changedRecords[at - 1]?.name !== record.name) yield record
  }
  yield* changedRecords.slice(at)
}
