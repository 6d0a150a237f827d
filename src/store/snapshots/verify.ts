// Verifies a whole state: checks every row, and compares the sum of the row hashes with the sum in the
// metadata row.

import type { Clock } from '../../runtime/clock.ts'
import { TimeSlice } from '../../runtime/yielding.ts'
import { isUnreadable } from '../disk/disk.ts'
import { realDisk } from '../disk/real-disk.ts'
import { RowSum } from '../engine/digest.ts'
import type { Checkpoint, Rows } from '../engine/level.ts'
import { checkFilesReadable } from '../engine/level-readable.ts'
import { readPages } from '../engine/pages.ts'
import { LevelFormatError } from '../leveldb/level-bytes.ts'
import { checkLevelFiles } from '../leveldb/level-files.ts'
import { readAhead } from '../leveldb/read-ahead.ts'
import { keyCoveredByChecksum } from '../rows/history-keys.ts'
import { checkHistoryRow, checkHistoryValue, decodeHistoryHeader } from '../rows/history-rows.ts'
import { decodeLease, decodeLeasedKey } from '../rows/lease-rows.ts'
import { checkRecord, corruptStateError, isRecordRow, StateCorruptError } from '../rows/record.ts'
import { hashRow } from '../rows/row-hash.ts'
import { isRecord, metaKey, type ReplicatedTable, replicatedRange, tableOf } from '../rows/row-keys.ts'
import {
  type Digest,
  decodeExpiry,
  decodeMeta,
  decodeRestore,
  decodeRestorePart,
  decodeStore,
  decodeToken,
  digestOf,
  type Meta,
} from '../rows/rows.ts'
import { decodeTombstone } from '../rows/tombstone.ts'
import { decodeAuditRecord } from '../tables/audit.ts'
import { droppedNameRows } from '../tables/dropped-names.ts'
import { idempotencyRows } from '../tables/idempotency.ts'
import { originRows, outcomeRows } from '../tables/node-deduplication.ts'
import { sessionRows } from '../tables/sessions.ts'

export type VerifyOptions = {
  readonly signal?: AbortSignal | undefined
  /** Limits the average read rate, so that other work can use the disk. Default: no limit. */
  readonly bytesPerSecond?: number | undefined
  /**
   * Whether to also check the structure of LevelDB's table files, as a node does when it starts. Only this
   * check finds a corrupt Bloom filter. Such a filter hides rows from lookups, while a scan of all rows still
   * sees them.
   */
  readonly checksTableFiles?: boolean
}

/** The result of a successful verification: no row is corrupt, missing or stale. */
export type VerifiedState = Digest & {
  readonly rows: number
  /** The size of all keys and values. */
  readonly bytes: number
}

/** The decoder for the rows of each table. Each decoder verifies the row's checksum. */
const decoderByTable: Record<ReplicatedTable, (key: Uint8Array, value: Uint8Array) => unknown> = {
  meta: (_, value) => decodeMeta(value),
  stores: decodeStore,
  tokens: decodeToken,
  origins: originRows.decode,
  outcomes: outcomeRows.decode,
  sessions: sessionRows.decode,
  idempotencyKeys: idempotencyRows.decode,
  expiries: decodeExpiry,
  restore: (key, value) => (key[1] === 0 ? decodeRestore(value) : decodeRestorePart(key, value)),
  leases: decodeLease,
  leasedKeys: decodeLeasedKey,
  audit: decodeAuditRecord,
  tombstones: decodeTombstone,
  droppedNames: droppedNameRows.decode,
  records: checkRecord,
  historyChanges: checkHistoryRow,
  historyValues: checkHistoryValue,
  historyTimeline: checkHistoryRow,
  historyHeaders: decodeHistoryHeader,
}

/**
 * Verifies a row of any table. Throws `StateCorruptError` if the row is corrupt, and a plain error if another
 * version of Trivet wrote it.
 */
export function checkRow(key: Uint8Array, value: Uint8Array): void {
  decoderByTable[tableOf(key)](key, value)
}

type RowsSource = { readonly rows: Rows; readonly clock: Clock }
type CheckpointSource = { readonly checkpoint: Checkpoint; readonly clock: Clock }

/**
 * Like `verifyThroughLevelDb`, for a checkpoint that is not open. It scans the table files directly if there are any, which
 * takes a fifth of the time. Only if that scan fails does LevelDB read the rows again, to identify the
 * corrupt row. The caller closes the checkpoint.
 */
export async function verifyCheckpoint(
  { checkpoint, clock }: CheckpointSource,
  options: VerifyOptions,
): Promise<VerifiedState> {
  if (
    options.checksTableFiles === true &&
    checkpoint.scan !== undefined &&
    checkpoint.directory !== undefined
  ) {
    const throttle = new ReadThrottle(clock, options)
    const fileCheck = await checkLevelFiles(realDisk, checkpoint.directory, {
      throttle: (bytes) => throttle.afterReading(bytes),
    })
    if (fileCheck.type === 'corrupt') throw corruptStateError(fileCheck.why)
  }
  const scanResult = await verifyByScan({ checkpoint, clock }, options)
  return scanResult ?? verifyThroughLevelDb({ rows: await checkpoint.open(), clock }, options)
}

/**
 * Verifies a checkpoint by scanning its table files. Returns undefined if the rows are corrupt, or if the
 * checkpoint has no files.
 */
async function verifyByScan(
  { checkpoint, clock }: CheckpointSource,
  options: VerifyOptions,
): Promise<VerifiedState | undefined> {
  const { scan, directory } = checkpoint
  if (scan === undefined) return undefined
  const throttle = new ReadThrottle(clock, options)
  const rowHashSum = new RowHashAccumulator()
  let meta: Meta | undefined
  try {
    const rows = scan(replicatedRange.gte, (key, value) => {
      // Skip the checksum of a record (a key with its value) to save time. The final comparison of the hash
      // sum covers every byte of the record anyway.
      if (!isRecord(key) || !isRecordRow(value)) checkRow(key, value)
      if (meta === undefined && metaKey.equals(key)) meta = decodeMeta(value)
      rowHashSum.add(key, value)
    })
    for await (const _ of rows) await throttle.afterReading(rowHashSum.bytes)
    return meta && rowHashSum.checkAgainst(meta)
  } catch (error) {
    if (isUnreadable(error) && directory !== undefined) await checkFilesReadable(realDisk, directory)
    else if (!(error instanceof StateCorruptError || error instanceof LevelFormatError)) throw error
    return undefined
  }
}

/**
 * The throttle sleeps only when the read is at least this many milliseconds ahead of its rate limit. Shorter
 * sleeps would only wake the process more often.
 */
const minThrottleSleepMs = 20

/**
 * Makes a long read yield to the event loop, stay below the caller's rate limit, and stop when the caller
 * aborts.
 */
class ReadThrottle {
  readonly #clock: Clock
  readonly #options: VerifyOptions
  readonly #startedAt: number
  readonly timeSlice: TimeSlice

  constructor(clock: Clock, options: VerifyOptions) {
    this.#clock = clock
    this.#options = options
    this.#startedAt = clock.monotonic()
    this.timeSlice = new TimeSlice(clock)
  }

  /**
   * Yields or sleeps if necessary. Call it periodically with the total bytes read so far. Rejects with the
   * signal's reason if the signal is aborted.
   */
  async afterReading(bytes: number): Promise<void> {
    const { signal, bytesPerSecond } = this.#options
    signal?.throwIfAborted()
    if (this.timeSlice.isOver) await this.timeSlice.yield()
    if (bytesPerSecond === undefined) return
    const msAheadOfRateLimit = this.#startedAt + (bytes / bytesPerSecond) * 1000 - this.#clock.monotonic()
    if (msAheadOfRateLimit > minThrottleSleepMs) await abortableSleep(msAheadOfRateLimit, this.#clock, signal)
  }
}

/**
 * Verifies all rows through LevelDB. Rejects with `StateCorruptError` if a row is corrupt, missing or stale,
 * and with the reason of `signal` if it is aborted. The rows must not change meanwhile.
 */
export async function verifyThroughLevelDb(
  { rows, clock }: RowsSource,
  options: VerifyOptions,
): Promise<VerifiedState> {
  const meta = await readMeta(rows)
  const rowHashSum = new RowHashAccumulator()
  const throttle = new ReadThrottle(clock, options)
  for await (const page of readAhead(readPages(rows, replicatedRange))) {
    for (const [key, value] of page) {
      checkRow(key, value)
      rowHashSum.add(key, value)
      if (throttle.timeSlice.isOverAfter(key.length + value.length)) await throttle.timeSlice.yield()
    }
    await throttle.afterReading(rowHashSum.bytes)
  }
  return rowHashSum.checkAgainst(meta)
}

/**
 * Sums the hashes of all rows of a state, starting with the metadata row. The caller verifies each row's
 * checksum.
 */
export class RowHashAccumulator {
  readonly #sum = new RowSum()
  #rowCount = 0
  /** The size of the keys and values so far. */
  bytes = 0

  add(key: Uint8Array, value: Uint8Array): void {
    // The first row is the metadata row. It is left out, because it contains the sum of the other rows.
    if (this.#rowCount > 0) this.#sum.add(hashRow(keyCoveredByChecksum(key), value))
    this.#rowCount += 1
    this.bytes += key.length + value.length
  }

  /** Throws `StateCorruptError` unless the sum of the rows is the one in their metadata row, `meta`. */
  checkAgainst(meta: Meta): VerifiedState {
    const { hex } = this.#sum
    if (hex !== meta.sum) {
      throw corruptStateError(
        `at entry ${meta.lastApplied} its rows have the digest ${hex}, and ${meta.sum} was written: rows are absent, stale or altered`,
      )
    }
    return { ...digestOf(meta), rows: this.#rowCount, bytes: this.bytes }
  }
}

/** Reads the metadata row. */
export async function readMeta(rows: Rows): Promise<Meta> {
  const row = await rows.get(metaKey)
  if (row === undefined) throw corruptStateError('its metadata row is missing')
  return decodeMeta(row)
}

function abortableSleep(ms: number, clock: Clock, signal: AbortSignal | undefined): Promise<void> {
  const { promise, resolve, reject } = Promise.withResolvers<void>()
  const cancelTimer = clock.after(ms, resolve)
  const onAbort = () => {
    cancelTimer()
    reject(signal?.reason)
  }
  signal?.addEventListener('abort', onAbort, { once: true })
  return promise.finally(() => signal?.removeEventListener('abort', onAbort))
}
