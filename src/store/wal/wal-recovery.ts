// Reads the write-ahead log after a clean stop or a crash, without writing. It determines which bytes are
// durable, which must be written again, which are an unacknowledged torn write, and whether any are corrupt
// (`safety.md`, rules 1, 2 and 5).

import assert from 'node:assert/strict'
import type { Entry, HardState, Position } from '../../raft/types.ts'
import { type Disk, type DiskFile, withFile } from '../disk/disk.ts'
import type { BatchBody, BatchHeader, WalPosition } from './wal-format.ts'
import {
  batchBytes,
  isBodyIntact,
  MalformedEntryError,
  readBatchHeader,
  readBody,
  readDurablePosition,
  sectorBytes,
  unmaskBody,
} from './wal-format.ts'
import type { EntryCheck } from './wal-options.ts'
import type { SegmentHeader } from './wal-segment.ts'
import {
  checkOwner,
  corruptLogError,
  LogError,
  listSegments,
  readHeader,
  segmentPath,
} from './wal-segment.ts'
import { LogState } from './wal-state.ts'

export type RecoveredLog = {
  /** The state of the log, built from the part that is known to be durable (up to `confirmedEnd`). */
  readonly state: LogState
  /** The newest segment's header. */
  readonly header: SegmentHeader
  /** The salt of each segment that belongs to the log. */
  readonly salts: Map<number, number>
  /** The newest segment is known to be durable up to this position. */
  readonly confirmedEnd: WalPosition
  /**
   * The readable entries and hard state after `confirmedEnd`. They are kept, because they may have been
   * acknowledged. They may not be durable yet, so the caller must write them again.
   */
  readonly unconfirmedTail: BatchBody
  /** The size of the torn write after the tail: bytes that do not form a complete batch. */
  readonly cutBytes: number
}

type LogReading = { readonly disk: Disk; readonly isEntryIntact?: EntryCheck | undefined }

type SegmentFile = {
  readonly path: string
  readonly header: SegmentHeader
  readonly firstBatchOffset: number
  readonly size: number
}

/**
 * Reads the whole log. `applied` is the last entry in LevelDB, or undefined if that is unknown. Throws
 * `LogError` if the log must not be used.
 */
export async function recover(
  log: LogReading & {
    readonly directory: string
    readonly node: string
    readonly applied: Position | undefined
  },
): Promise<RecoveredLog> {
  const segments = await readHeaders(log)
  const newestSegment = segments.at(-1)
  const oldestSegment = segments[0]
  if (newestSegment === undefined || oldestSegment === undefined) {
    throw new LogError('absent', `There is no log in ${log.directory}, so there is nothing to open.`)
  }
  const state = new LogState(oldestSegment.header)
  for (const [at, segment] of segments.entries()) {
    checkSegmentStart(segment, state)
    const nextSegment = segments[at + 1]
    if (nextSegment !== undefined) await replaySegment(log, segment, state, nextSegment.header.previousEnd)
  }
  const tailScan = await withReader(log.disk, newestSegment, (reader) =>
    scanTail(reader, newestSegment, log.applied),
  )
  await replaySegment(log, newestSegment, state, tailScan.confirmedEnd)
  const unconfirmedTail = await readTail(log, newestSegment, {
    from: tailScan.confirmedEnd,
    to: tailScan.end,
  })
  const errorLocation = { path: newestSegment.path, offset: tailScan.end }
  moveLogStartToBase(errorLocation, state, newestSegment.header)
  const lastIndex = unconfirmedTail.entries.at(-1)?.index ?? state.lastEntry.index
  if (log.applied !== undefined)
    checkContainsAppliedEntry(errorLocation, state, { applied: log.applied, lastIndex })
  const { segment } = newestSegment.header
  return {
    state,
    header: newestSegment.header,
    salts: new Map(segments.map(({ header }) => [header.segment, header.salt])),
    confirmedEnd: { segment, offset: tailScan.confirmedEnd },
    unconfirmedTail,
    cutBytes: tailScan.cutBytes,
  }
}

/**
 * Reads the segment headers, from the newest segment back to the oldest segment that the newest header
 * requires.
 */
async function readHeaders(log: { disk: Disk; directory: string; node: string }): Promise<SegmentFile[]> {
  const { segments: segmentNumbers } = await listSegments(log.disk, log.directory)
  const segmentFiles: SegmentFile[] = []
  for (const segmentNumber of segmentNumbers.toReversed()) {
    const laterSegment = segmentFiles[0]
    if (laterSegment !== undefined && segmentNumber < oldestNeededSegment(segmentFiles)) break
    const path = segmentPath(log.directory, segmentNumber)
    const segment = await withFile(log.disk, path, { access: 'read' }, async (file) => {
      const { header, end } = await readHeader(file, path)
      return { path, header, firstBatchOffset: end, size: await file.size() }
    })
    checkOwner(segment.header, log)
    if (segment.header.segment !== segmentNumber) {
      throw corruptLogError(
        { path, offset: 0 },
        `the file contains segment ${segment.header.segment}, which does not match its name`,
      )
    }
    if (laterSegment !== undefined) checkSegmentOrder(segment, laterSegment)
    segmentFiles.unshift(segment)
  }
  const firstSegment = segmentFiles[0]
  if (firstSegment !== undefined && firstSegment.header.segment > oldestNeededSegment(segmentFiles)) {
    const missingSegmentsMessage = `segments ${oldestNeededSegment(segmentFiles)} to ${firstSegment.header.segment - 1} are missing`
    throw corruptLogError({ path: firstSegment.path, offset: 0 }, missingSegmentsMessage)
  }
  return segmentFiles
}

function oldestNeededSegment(segments: readonly SegmentFile[]): number {
  return segments.at(-1)?.header.oldest ?? 0
}

/**
 * Throws unless `laterSegment` directly continues `segment`. A missing or replaced segment counts as
 * corruption.
 */
function checkSegmentOrder(segment: SegmentFile, laterSegment: SegmentFile): void {
  const errorLocation = { path: laterSegment.path, offset: 0 }
  const { header } = laterSegment
  const { segment: segmentNumber, salt } = segment.header
  if (header.segment !== segmentNumber + 1) {
    throw corruptLogError(
      errorLocation,
      `segment ${header.segment} follows ${segmentNumber}: the segments between them are missing`,
    )
  }
  if (header.previousSalt !== salt) {
    throw corruptLogError(errorLocation, 'the segment does not continue the previous one')
  }
  if (header.previousEnd < segment.firstBatchOffset || header.previousEnd > segment.size) {
    throw corruptLogError({ path: segment.path, offset: segment.size }, 'the file is truncated')
  }
}

/**
 * Checks that a segment continues where the earlier segments end. Its header records the last entry and the
 * vote at its creation. If the earlier segments yield other values, they have lost data.
 */
function checkSegmentStart({ path, header }: SegmentFile, state: LogState): void {
  const { lastEntry, hardState } = state
  if (header.last.index !== lastEntry.index || header.last.term !== lastEntry.term) {
    const description = `the segment begins after entry ${header.last.index} of term ${header.last.term}`
    throw corruptLogError(
      { path, offset: 0 },
      `${description}, but the earlier segments end at ${lastEntry.index} of term ${lastEntry.term}`,
    )
  }
  if (!isSameVote(header.hardState, hardState)) {
    throw corruptLogError(
      { path, offset: 0 },
      'the vote in the segment header differs from that of the previous segment',
    )
  }
}

function isSameVote(a: HardState, b: HardState): boolean {
  return a.term === b.term && a.votedFor === b.votedFor
}

/**
 * Moves the start of the log to the compaction point (the base) that the newest segment's header records.
 * Earlier entries may still be on disk, but are ignored.
 */
function moveLogStartToBase(
  errorLocation: { path: string; offset: number },
  state: LogState,
  { base }: SegmentHeader,
): void {
  if (state.firstIndex > base.index + 1) {
    throw corruptLogError(
      errorLocation,
      `entries ${base.index + 1} to ${state.firstIndex - 1} are missing with their segments`,
    )
  }
  // If the base entry is no longer on disk, only the header knows its term.
  const term = state.termAt(base.index) ?? base.term
  if (base.index > state.lastEntry.index || term !== base.term) {
    throw corruptLogError(
      errorLocation,
      `the log has no entry ${base.index} of term ${base.term}, after which it should begin`,
    )
  }
  state.rebase(base)
}

/**
 * Checks that the log contains the last entry that LevelDB has applied. An applied entry was durable, so it
 * is enough to search `state`, which has the part of the log that is known to be durable.
 */
function checkContainsAppliedEntry(
  errorLocation: { path: string; offset: number },
  state: LogState,
  { applied, lastIndex }: { applied: Position; lastIndex: number },
): void {
  assert(applied.index >= state.base.index, 'a log is opened with a state that reaches its base')
  const term = state.termAt(applied.index)
  if (term === undefined) {
    throw corruptLogError(
      errorLocation,
      `the log ends with entry ${lastIndex}, but entry ${applied.index} has been applied`,
    )
  }
  if (term !== applied.term) {
    const termMismatchText = `entry ${applied.index} is of term ${term}`
    throw corruptLogError(
      errorLocation,
      `${termMismatchText}, but the one of term ${applied.term} that replaced it has been applied`,
    )
  }
}

/**
 * Adds a segment's batches before the offset `to` to the state. They were durable, so an unreadable batch is
 * corruption.
 */
async function replaySegment(
  log: LogReading,
  segment: SegmentFile,
  state: LogState,
  to: number,
): Promise<void> {
  await withReader(log.disk, segment, async (reader) => {
    for (let offset = segment.firstBatchOffset; offset < to;) {
      const batch = await reader.readIntactBatch(offset)
      const errorLocation = { path: segment.path, offset }
      if (batch === undefined || offset + batch.bytes > to) {
        throw corruptLogError(errorLocation, 'a synced batch cannot be read')
      }
      const { hardState, entries } = decodeBody(batch.takeBody(), errorLocation)
      checkEntries(log, entries, errorLocation)
      if (hardState !== undefined) state.setHardState(hardState)
      for (const entry of entries) {
        if (!state.canAppend(entry))
          throw corruptLogError(
            errorLocation,
            `entry ${entry.index} does not follow ${state.lastEntry.index}`,
          )
        state.add(entry)
      }
      const firstEntry = entries[0]
      if (firstEntry !== undefined) {
        const location = { segment: segment.header.segment, offset, bytes: batch.bytes }
        state.batches.add({ ...location, firstIndex: firstEntry.index })
      }
      offset += batch.bytes
    }
  })
}

/**
 * Throws if a batch that passes its checksum has a garbled entry. Such a batch was written completely, so it
 * may have been acknowledged, and is never a torn write.
 */
function checkEntries(
  { isEntryIntact }: LogReading,
  entries: readonly Entry[],
  errorLocation: { path: string; offset: number },
): void {
  const garbledEntry = isEntryIntact && entries.find((entry) => !isEntryIntact(entry))
  if (garbledEntry !== undefined)
    throw corruptLogError(errorLocation, `entry ${garbledEntry.index} was garbled before it was written`)
}

/**
 * Decodes a body that has passed its checksum. If the decoding fails, another version of Trivet wrote the
 * body.
 */
export function decodeBody(body: Buffer, errorLocation: { path: string; offset: number }): BatchBody {
  try {
    return readBody(body)
  } catch (error) {
    if (!(error instanceof MalformedEntryError)) throw error
    throw new LogError(
      'unknown-format',
      `The log file ${errorLocation.path} holds a record at position ${errorLocation.offset} that this version of Trivet does not ` +
        `know (${error.message}): start the node with the version that wrote it, or a later one.`,
      { cause: error },
    )
  }
}

/**
 * Finds the end of the intact batches in the newest segment (`end`), and the offset up to which the segment
 * was certainly durable (`confirmedEnd`). There are three kinds of evidence for durability:
 * - the segment header, for the bytes that were written before the file was renamed;
 * - the durable position in any batch header of the segment;
 * - the entries that LevelDB has applied.
 */
async function scanTail(
  reader: SegmentReader,
  { path, header, firstBatchOffset }: SegmentFile,
  applied: Position | undefined,
): Promise<{ readonly confirmedEnd: number; readonly end: number; readonly cutBytes: number }> {
  let confirmedEnd = firstBatchOffset + header.preparedBytes
  let end = firstBatchOffset
  for (
    let batch = await reader.readIntactBatch(end);
    batch !== undefined;
    batch = await reader.readIntactBatch(end)
  ) {
    const { durablePosition, firstIndex, entryCount } = batch.header
    if (durablePosition.segment === header.segment)
      confirmedEnd = Math.max(confirmedEnd, durablePosition.offset)
    end += batch.bytes
    const containsAppliedEntry =
      applied !== undefined && firstIndex <= applied.index && applied.index < firstIndex + entryCount
    if (containsAppliedEntry) confirmedEnd = Math.max(confirmedEnd, end)
  }
  const trailingSectors = await reader.scanSectorsFrom(end)
  if (Math.max(confirmedEnd, trailingSectors.highestDurableOffset) > end) {
    throw corruptLogError(
      { path, offset: end },
      'a batch cannot be read, although a later record shows that it was durable',
    )
  }
  return { confirmedEnd, end, cutBytes: trailingSectors.usedBytes }
}

/**
 * The batches after `confirmedEnd`, combined into one. Later entries replace earlier ones with the same
 * index.
 */
async function readTail(
  log: LogReading,
  segment: SegmentFile,
  offsetRange: { from: number; to: number },
): Promise<BatchBody> {
  let hardState: HardState | undefined
  let entries: Entry[] = []
  await withReader(log.disk, segment, async (reader) => {
    for (let offset = offsetRange.from; offset < offsetRange.to;) {
      const batch = await reader.readIntactBatch(offset)
      const errorLocation = { path: segment.path, offset }
      if (batch === undefined)
        throw corruptLogError(errorLocation, 'a batch has become unreadable during the recovery')
      const body = decodeBody(Buffer.from(batch.takeBody()), errorLocation)
      checkEntries(log, body.entries, errorLocation)
      const firstEntry = body.entries[0]
      if (firstEntry !== undefined) entries = entries.filter((entry) => entry.index < firstEntry.index)
      for (const entry of body.entries) entries.push(entry)
      hardState = body.hardState ?? hardState
      offset += batch.bytes
    }
  })
  return { hardState, entries }
}

/**
 * A batch that passes its checksums. `takeBody` unmasks the body in place, so call it at most once. It
 * returns a view of the reader's buffer, which the reader's next call overwrites.
 */
type IntactBatch = { readonly header: BatchHeader; readonly bytes: number; readonly takeBody: () => Buffer }

function withReader<T>(
  disk: Disk,
  segment: SegmentFile,
  use: (reader: SegmentReader) => Promise<T>,
): Promise<T> {
  return withFile(disk, segment.path, { access: 'read' }, (file) => use(new SegmentReader(file, segment)))
}

/** Reads a segment sequentially through a sliding buffer, so that the log need not fit in memory. */
class SegmentReader {
  readonly #file: DiskFile
  readonly #segment: SegmentFile
  #window: Buffer
  /** The window holds `#windowLength` bytes from offset `#windowStart` on. */
  #windowStart = 0
  #windowLength = 0

  constructor(file: DiskFile, segment: SegmentFile) {
    this.#file = file
    this.#segment = segment
    this.#window = Buffer.allocUnsafeSlow(Math.min(maxWindowBytes, segment.size))
  }

  /** Returns the batch at this offset, or undefined if the batch is incomplete or fails a checksum. */
  async readIntactBatch(offset: number): Promise<IntactBatch | undefined> {
    if (!this.#contains(offset, sectorBytes) && !(await this.#loadWindow(offset, sectorBytes)))
      return undefined
    const address = this.#address(offset)
    const header = readBatchHeader(this.#window, offset - this.#windowStart, address)
    if (header === undefined) return undefined
    const bytes = batchBytes(header.bodyBytes)
    if (!this.#contains(offset, bytes) && !(await this.#loadWindow(offset, bytes))) return undefined
    const buffer = this.#window
    const start = offset - this.#windowStart
    if (!isBodyIntact(buffer, start, address, header)) return undefined
    return { header, bytes, takeBody: () => unmaskBody(buffer, start, header) }
  }

  /**
   * Scans every sector from `offset` to the end of the file. `highestDurableOffset` is the highest offset
   * that any batch header found there declares durable. `usedBytes` is the distance from `offset` to the end
   * of the last sector that is not all zeros.
   */
  async scanSectorsFrom(
    offset: number,
  ): Promise<{ readonly highestDurableOffset: number; readonly usedBytes: number }> {
    const { header, size } = this.#segment
    let highestDurableOffset = 0
    let usedEnd = offset
    for (let sectorOffset = offset; sectorOffset < size; sectorOffset += sectorBytes) {
      const bytes = Math.min(sectorBytes, size - sectorOffset)
      if (!this.#contains(sectorOffset, bytes) && !(await this.#loadWindow(sectorOffset, bytes))) break
      const start = sectorOffset - this.#windowStart
      if (emptySector.compare(this.#window, start, start + bytes, 0, bytes) === 0) continue
      usedEnd = sectorOffset + bytes
      const durablePosition =
        bytes < sectorBytes ? undefined : readDurablePosition(this.#window, start, header)
      if (durablePosition?.segment === header.segment)
        highestDurableOffset = Math.max(highestDurableOffset, durablePosition.offset)
    }
    return { highestDurableOffset, usedBytes: usedEnd - offset }
  }

  #address(offset: number): { segment: number; offset: number; salt: number } {
    return { segment: this.#segment.header.segment, salt: this.#segment.header.salt, offset }
  }

  #contains(offset: number, bytes: number): boolean {
    return offset >= this.#windowStart && offset + bytes <= this.#windowStart + this.#windowLength
  }

  /** Moves the window to `offset`. Returns false if the file has fewer than `bytes` bytes from there. */
  async #loadWindow(offset: number, bytes: number): Promise<boolean> {
    if (offset + bytes > this.#segment.size) return false
    if (bytes > this.#window.length) this.#window = Buffer.allocUnsafeSlow(bytes)
    this.#windowStart = offset
    this.#windowLength = 0
    this.#windowLength = await this.#file.read(offset, this.#window)
    return bytes <= this.#windowLength
  }
}

const maxWindowBytes = 1024 * 1024

const emptySector = Buffer.alloc(sectorBytes)
