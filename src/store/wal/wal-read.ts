// Reads entries from a write-ahead log. It locates the batches of an index range, reads adjacent
// batches together, and verifies their checksums.

import type { Entry, Position } from '../../raft/types.ts'
import { type Disk, withFile } from '../disk/disk.ts'
import { encodedSize, isBodyIntact, readBatchHeader, unmaskBody } from './wal-format.ts'
import { decodeBody, recover } from './wal-recovery.ts'
import { corruptLogError, segmentPath } from './wal-segment.ts'
import type { BatchIndex, BatchLocation } from './wal-state.ts'

/**
 * The entries from `from` to `to`, inclusive. A read returns up to about `maxBytes` of them, but at least one
 * entry.
 */
export type EntryRange = { readonly from: number; readonly to: number; readonly maxBytes: number }

/** The parts of the log that a read needs. */
type ReadableLog = {
  readonly directory: string
  readonly batches: BatchIndex
  /** The salt of each segment. */
  readonly salts: ReadonlyMap<number, number>
  /** Reads from a segment into the buffer. The read is short only at the end of the file. */
  readonly readSegment: (segment: number, position: number, into: Buffer) => Promise<number>
}

/**
 * One batch of entries to read from the log. Its entries from the index `replacedFromIndex` on are ignored,
 * because a later batch has replaced them.
 */
type BatchToRead = { readonly location: BatchLocation; readonly replacedFromIndex: number }

/** Adjacent batches of one segment, which are read together. */
type AdjacentBatches = {
  readonly segment: number
  readonly offset: number
  bytes: number
  readonly batches: BatchToRead[]
}

/**
 * Reads a range of the log as it is at the call. An append may replace entries meanwhile, but never
 * overwrites their bytes. The entries' data are views of the read buffer. Throws `LogError` if a batch is
 * corrupt.
 */
export async function readEntries(log: ReadableLog, range: EntryRange): Promise<Entry[]> {
  const entries: Entry[] = []
  let bytesLeft = range.maxBytes
  for (const batchGroup of groupAdjacentBatches(log.batches, range)) {
    const bytes = await readAdjacentBatches(log, batchGroup)
    for (const { location, replacedFromIndex } of batchGroup.batches) {
      for (const entry of decodeBatchAt(log, location, {
        bytes,
        start: location.offset - batchGroup.offset,
      })) {
        if (entry.index < range.from || entry.index >= replacedFromIndex || entry.index > range.to) continue
        bytesLeft -= encodedSize(entry)
        if (bytesLeft < 0 && entries.length > 0) return entries
        entries.push(entry)
      }
    }
  }
  return entries
}

/** A closed log is read in steps of about this many bytes. */
const closedLogStepBytes = 4 * 1024 * 1024

/** Yields the entries after `applied` that opening the log would keep. It writes nothing. Throws `LogError`. */
export async function* readClosedLog(log: {
  readonly disk: Disk
  readonly directory: string
  readonly node: string
  readonly applied: Position
}): AsyncGenerator<readonly Entry[], void> {
  const { disk, directory, applied } = log
  const { state, salts, unconfirmedTail } = await recover(log)
  const readSegment: ReadableLog['readSegment'] = (segment, position, into) =>
    withFile(disk, segmentPath(directory, segment), { access: 'read' }, (file) => file.read(position, into))
  const readableLog = { directory, batches: state.batches, salts, readSegment }
  // The tail may replace the last confirmed entries.
  const to = (unconfirmedTail.entries[0]?.index ?? state.lastEntry.index + 1) - 1
  for (let from = applied.index + 1; from <= to;) {
    const entries = await readEntries(readableLog, { from, to, maxBytes: closedLogStepBytes })
    from += entries.length
    yield entries
  }
  if (unconfirmedTail.entries.length > 0) yield unconfirmedTail.entries
}

function groupAdjacentBatches(batches: BatchIndex, { from, to, maxBytes }: EntryRange): AdjacentBatches[] {
  const batchGroups: AdjacentBatches[] = []
  let bytes = 0
  for (let row = batches.rowOfEntry(from); bytes <= maxBytes; row++) {
    const location = batches.at(row)
    if (location === undefined || location.firstIndex > to) break
    const { segment, offset } = location
    const batchToRead = {
      location,
      replacedFromIndex: batches.at(row + 1)?.firstIndex ?? Number.POSITIVE_INFINITY,
    }
    const batchGroup = batchGroups.at(-1)
    if (batchGroup?.segment === segment && batchGroup.offset + batchGroup.bytes === offset) {
      batchGroup.batches.push(batchToRead)
      batchGroup.bytes += location.bytes
    } else {
      batchGroups.push({ segment, offset, bytes: location.bytes, batches: [batchToRead] })
    }
    bytes += location.bytes
  }
  return batchGroups
}

async function readAdjacentBatches(log: ReadableLog, batchGroup: AdjacentBatches): Promise<Buffer> {
  const bytes = Buffer.allocUnsafeSlow(batchGroup.bytes)
  const bytesRead = await log.readSegment(batchGroup.segment, batchGroup.offset, bytes)
  if (bytesRead < bytes.length) {
    const errorLocation = {
      path: segmentPath(log.directory, batchGroup.segment),
      offset: batchGroup.offset + bytesRead,
    }
    throw corruptLogError(errorLocation, 'the file is truncated')
  }
  return bytes
}

function decodeBatchAt(
  log: ReadableLog,
  { segment, offset, firstIndex }: BatchLocation,
  { bytes, start }: { bytes: Buffer; start: number },
): readonly Entry[] {
  const errorLocation = { path: segmentPath(log.directory, segment), offset }
  const address = { segment, offset, salt: log.salts.get(segment) ?? 0 }
  const header = readBatchHeader(bytes, start, address)
  if (header?.firstIndex !== firstIndex || !isBodyIntact(bytes, start, address, header)) {
    throw corruptLogError(errorLocation, 'a synced batch cannot be read')
  }
  return decodeBody(unmaskBody(bytes, start, header), errorLocation).entries
}
