// Reads the surviving rows from the files of a corrupt state, and copies them into a new state.
//
// If the readable rows match the digest, the corruption was in bytes that no key needs, and the copy equals
// the original state. Otherwise the copy is a different state, which may only be used to bootstrap a new
// cluster.

import type { Clock } from '../../runtime/clock.ts'
import { TimeSlice } from '../../runtime/yielding.ts'
import type { Disk } from '../disk/disk.ts'
import { RowSum } from '../engine/digest.ts'
import type { StateLevel } from '../engine/level.ts'
import { writeBatch } from '../engine/writer.ts'
import { type CorruptFileRange, salvageLevel } from '../leveldb/level-salvage.ts'
import { isHistoryValue, keyCoveredByChecksum } from '../rows/history-keys.ts'
import { checkHistoryValue } from '../rows/history-rows.ts'
import { RecordView, revisionOf, rowName, StateCorruptError, unseal } from '../rows/record.ts'
import { hashRow } from '../rows/row-hash.ts'
import { isRecord, localTable, metaKey, tableOf } from '../rows/row-keys.ts'
import {
  decodeMeta,
  decodeStore,
  digestOf,
  encodeMeta,
  encodeSnapshotLoading,
  type Meta,
  type SealedRow,
} from '../rows/rows.ts'
import {
  decodeTombstone,
  findHidingTombstone,
  type Tombstone,
  tombstoneOfRemoval,
} from '../rows/tombstone.ts'
import { ValueFiles } from '../values/value-files.ts'
import { decodePointer, isPointer } from '../values/value-pointer.ts'
import { consistentRows } from './consistent-rows.ts'
import { verifyAndMarkComplete } from './loader.ts'

/** The directory of a closed state. Salvaging only reads its files. */
export type SalvageSource = {
  readonly disk: Disk
  readonly directory: string
  readonly clock: Clock
  readonly signal?: AbortSignal | undefined
}

/** Something that could not be read: a known row, or a part of a file whose rows are unknown. */
export type SalvageLoss =
  { readonly type: 'row'; readonly key: Buffer } | ({ readonly type: 'range' } & CorruptFileRange)

/** A summary of the rows that can still be read from a corrupt state. */
export type SalvageSurvey = {
  readonly meta: Meta
  /** Whether the readable rows match the digest, so that nothing is lost. */
  readonly isComplete: boolean
  /** The number of readable keys. */
  readonly keys: number
  /** The names of the stores, by number. */
  readonly storeNameByNumber: ReadonlyMap<number, string>
}

/** The copy is written in batches of about this many bytes. */
const batchBytes = 1024 * 1024

/**
 * Reads all surviving rows and summarizes them, without writing anything. Returns undefined if the metadata
 * row is lost. The state is then useless, because it is unknown which log entries it includes.
 */
export async function surveyState(
  source: SalvageSource,
  onLoss: (loss: SalvageLoss) => void,
): Promise<SalvageSurvey | undefined> {
  const rowHashSum = new RowSum()
  const storeNameByNumber = new Map<number, string>()
  let meta: Meta | undefined
  let keyCount = 0
  for await (const { key, value } of readableRows(source, onLoss)) {
    if (metaKey.equals(key)) meta = decodeMeta(value)
    else rowHashSum.add(hashRow(keyCoveredByChecksum(key), value))
    if (isRecord(key)) keyCount += 1
    else if (tableOf(key) === 'stores') {
      const { number, definition } = decodeStore(key, value)
      storeNameByNumber.set(number, definition.name)
    }
  }
  return meta && { meta, isComplete: rowHashSum.hex === meta.sum, keys: keyCount, storeNameByNumber }
}

/**
 * Copies the readable rows into an empty LevelDB, and verifies the copy. The watch log is not copied. A state
 * machine cannot open an unfinished copy.
 */
export async function copyState(
  source: SalvageSource,
  survey: SalvageSurvey,
  level: StateLevel,
): Promise<void> {
  const { clock, signal } = source
  const term = survey.meta.lastAppliedTerm
  // Losses are ignored here, because `surveyState` has already reported them.
  const survivingRows = readableRows(source, () => {})
  const rowHashSum = new RowSum()
  // The metadata row may be older than other rows, whose numbers must not be given out again.
  let { nextStore, revision } = survey.meta
  let rowsToWrite = [encodeSnapshotLoading({ ...digestOf(survey.meta), term, after: undefined })]
  let unwrittenBytes = 0
  for await (const row of survey.isComplete
    ? survivingRows
    : consistentRows(withoutRangeDeletedRows(survivingRows, survey.meta))) {
    const { key, value } = row
    if (metaKey.equals(key)) continue
    if (tableOf(key) === 'stores') nextStore = Math.max(nextStore, decodeStore(key, value).number + 1)
    if (isRecord(key)) revision = Math.max(revision, revisionOf(value))
    rowHashSum.add(hashRow(keyCoveredByChecksum(key), value))
    rowsToWrite.push(row)
    unwrittenBytes += key.length + value.length
    if (unwrittenBytes < batchBytes) continue
    await writeBatch(level, rowsToWrite, clock)
    rowsToWrite = []
    unwrittenBytes = 0
  }
  const meta = survey.isComplete
    ? survey.meta
    : {
        ...survey.meta,
        nextStore,
        revision,
        sum: rowHashSum.hex,
        unfinished: undefined,
        tombstones: undefined,
        collectedTo: undefined,
      }
  await writeBatch(level, [...rowsToWrite, encodeMeta(meta)], clock)
  await verifyAndMarkComplete(
    { level, expected: { ...digestOf(meta), term }, clock, lastBatch: 0 },
    { signal },
  )
}

/**
 * Leaves out the tombstones of range deletes, and the deleted records that they hide. The copy's keys are
 * counted again later, and deleted records must not count. Tombstones sort before records, so one pass is
 * enough.
 */
async function* withoutRangeDeletedRows(
  rows: AsyncIterable<SealedRow>,
  { unfinished }: Meta,
): AsyncGenerator<SealedRow, void> {
  let tombstones: readonly Tombstone[] = unfinished?.removals.map(tombstoneOfRemoval) ?? []
  for await (const row of rows) {
    const { key, value } = row
    if (tableOf(key) === 'tombstones') tombstones = [...tombstones, decodeTombstone(key, value)]
    else if (
      !isRecord(key) ||
      findHidingTombstone(tombstones, rowName(key), new RecordView(value)) === undefined
    )
      yield row
  }
}

/** The replicated rows that pass their checksums, in the order of their keys. */
async function* readableRows(
  { disk, directory, clock, signal }: SalvageSource,
  onLoss: (loss: SalvageLoss) => void,
): AsyncGenerator<SealedRow, void> {
  const valueFiles = await ValueFiles.openAll(disk, directory)
  const timeSlice = new TimeSlice(clock)
  const onCorruption = (range: CorruptFileRange) => onLoss({ type: 'range', ...range })
  try {
    for await (const { key, valuesNewestFirst } of salvageLevel({ disk, directory, onCorruption })) {
      signal?.throwIfAborted()
      const [newestVersion, previousVersion] = valuesNewestFirst
      if (timeSlice.isOverAfter(key.length + (newestVersion?.length ?? 0))) await timeSlice.yield()
      if (newestVersion === undefined || (key[0] ?? localTable) === localTable) continue
      const value = await readVerifiedRow(key, newestVersion, valueFiles)
      if (value !== undefined) {
        yield { key, value }
        continue
      }
      onLoss({ type: 'row', key })
      // The row's newest version is corrupt, but LevelDB may still have the previous one. Use that version
      // only for the metadata row and for the definitions of stores, because without them all keys would be
      // lost. For a key or a token, it would bring back stale data.
      const olderValue = previousVersion && (await readVerifiedRow(key, previousVersion, valueFiles))
      if (olderValue !== undefined && ['meta', 'stores'].includes(tableOf(key)))
        yield { key, value: olderValue }
    }
  } finally {
    await valueFiles.close()
  }
}

/**
 * Verifies a row and returns its value. A large row is stored in a separate value file, and LevelDB has only
 * a pointer to it. Returns undefined if the row is corrupt.
 */
async function readVerifiedRow(
  key: Buffer,
  stored: Buffer,
  valueFiles: ValueFiles,
): Promise<Buffer | undefined> {
  try {
    const row = isPointer(stored) ? await valueFiles.read(decodePointer(key, stored)) : stored
    return isHistoryValue(key) ? checkHistoryValue(key, row) : unseal(key, row[0] ?? 0, row)
  } catch (error) {
    if (error instanceof StateCorruptError) return undefined
    throw error
  }
}
