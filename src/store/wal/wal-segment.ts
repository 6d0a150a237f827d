// Segments are the files of the write-ahead log. This module names them and encodes their header, which
// records the state of the log when the segment was created.
//
//   0  8 bytes  "TRIVETWL"
//   8  u32      format number
//  12  u32      length of the JSON
//  16  u32      salt of this segment's checksums
//  20  u32      CRC-32 of bytes 8 to 20 and of the JSON with its padding
//  24           the header as JSON, zeros up to a multiple of 512
//
// A segment is written under a temporary name that ends in `.new`, synced, and then renamed. So a file with
// its final name has had a durable header. An unreadable header in such a file is corruption, never a torn
// write.

import { join } from 'node:path'
import { crc32 } from 'node:zlib'
import type { Configuration, HardState, LogIdentity, Position } from '../../raft/types.ts'
import { type Disk, type DiskFile, ignoreMissing, withFile } from '../disk/disk.ts'
import {
  type BootstrapRecord,
  decodeBootstrapRecord,
  type EncodedBootstrapRecord,
  encodeBootstrapRecord,
} from '../model/bootstrap-record.ts'
import { roundUpToSectors, sectorBytes } from './wal-format.ts'

const logFormat = 1

const magic = Buffer.from('TRIVETWL')

const fixedHeaderBytes = 24

/**
 * The point after which the log's entries begin. The state up to `index` is in the LevelDB directory
 * `directory`, next to the log.
 */
export type LogBase = Position & {
  readonly directory: string
  /** The cluster configuration in effect at `index`. */
  readonly configuration: Configuration
  readonly bootstrapRecord: BootstrapRecord
}

/** The state of the log when the segment was created. */
export type SegmentHeader = {
  /** The peer id of the node that owns the log. */
  readonly node: string
  readonly segment: number
  /**
   * The number of the oldest segment that has entries after the log's compaction point (`base`). Earlier
   * segments are not needed.
   */
  readonly oldest: number
  readonly incarnation: number
  /** Missing if a version of Trivet before command version 9 wrote the header. */
  readonly identity?: LogIdentity | undefined
  readonly salt: number
  /**
   * The previous segment belongs to the log up to this offset. Its later bytes were dropped, or were written
   * again in this segment. 0 in the first segment.
   */
  readonly previousEnd: number
  /**
   * The salt of the previous segment, so that segments from two copies of a log are never mistaken for one
   * log. 0 in the first segment.
   */
  readonly previousSalt: number
  /**
   * The size of the batches that were written together with this header, in bytes. They were durable before
   * the file got its final name.
   */
  readonly preparedBytes: number
  /** The log's last entry, or the position of the base if the log had no entries. */
  readonly last: Position
  readonly base: LogBase
  readonly hardState: HardState
  /** The latest cluster configuration, with the index of its entry. */
  readonly configuration: { readonly index: number; readonly configuration: Configuration }
}

/**
 * The write-ahead log cannot be opened, read or appended to. The code `full` means that the append wrote
 * nothing, and that the log is still usable. The message is one sentence for an operator, and says what to
 * do.
 */
export class LogError extends Error {
  override readonly name = 'LogError'
  readonly code: 'corrupt' | 'foreign' | 'unknown-format' | 'exists' | 'absent' | 'full'

  constructor(code: LogError['code'], message: string, options?: ErrorOptions) {
    super(message, options)
    this.code = code
  }
}

/**
 * Returns the error for a corrupt log, with the file and the offset. The node may have lost votes or entries
 * that it has acknowledged (`safety.md`, rule 7).
 */
export function corruptLogError(
  errorLocation: { path: string; offset: number },
  fault: string,
  cause?: unknown,
): LogError {
  return new LogError(
    'corrupt',
    `The log is corrupt: in ${errorLocation.path} at position ${errorLocation.offset}, ${fault}.`,
    cause === undefined ? undefined : { cause },
  )
}

/** The file name of a segment. Segments are numbered from 1. */
function segmentName(segment: number): string {
  return `segment-${String(segment).padStart(10, '0')}.wal`
}

/** The suffix of a segment's file until its header is durable. */
export const temporarySuffix = '.new'

/**
 * Lists the numbers of the segments in a directory in ascending order, and the temporary files that a crash
 * has left.
 */
export async function listSegments(
  disk: Disk,
  directory: string,
): Promise<{ readonly segments: readonly number[]; readonly temporaryFiles: readonly string[] }> {
  const names = (await disk.list(directory).catch(ignoreMissing)) ?? []
  const segments = names.flatMap((name) => {
    const segmentNumber = /^segment-(\d{10})\.wal$/.exec(name)?.[1]
    return segmentNumber === undefined ? [] : [Number(segmentNumber)]
  })
  const temporaryFiles = names.filter((name) => /^segment-\d{10}\.wal\.new$/.test(name))
  return { segments: segments.sort((a, b) => a - b), temporaryFiles }
}

/** Encodes a segment header, padded to whole sectors. */
export function encodeHeader(header: SegmentHeader): Buffer {
  const { base, hardState } = header
  const { bootstrapRecord, ...baseWithoutBootstrapRecord } = base
  const json = Buffer.from(
    JSON.stringify({
      cluster: bootstrapRecord.clusterId,
      node: header.node,
      segment: header.segment,
      oldest: header.oldest,
      boot: header.incarnation,
      identity: header.identity,
      previousEnd: header.previousEnd,
      previousSalt: header.previousSalt,
      preparedBytes: header.preparedBytes,
      last: { index: header.last.index, term: header.last.term },
      base: baseWithoutBootstrapRecord,
      hardState: { term: hardState.term, votedFor: hardState.votedFor ?? null },
      configuration: header.configuration,
      founding: encodeBootstrapRecord(bootstrapRecord),
    }),
  )
  const bytes = Buffer.alloc(roundUpToSectors(fixedHeaderBytes + json.length))
  magic.copy(bytes)
  bytes.writeUInt32LE(logFormat, 8)
  bytes.writeUInt32LE(json.length, 12)
  bytes.writeUInt32LE(header.salt, 16)
  json.copy(bytes, fixedHeaderBytes)
  bytes.writeUInt32LE(checksum(bytes), 20)
  return bytes
}

function checksum(bytes: Buffer): number {
  return crc32(bytes.subarray(fixedHeaderBytes), crc32(bytes.subarray(8, 20)))
}

/**
 * Reads the header of a segment; `end` is the offset after it, where the batches begin. Throws `LogError`.
 */
export async function readHeader(
  file: DiskFile,
  path: string,
): Promise<{ readonly header: SegmentHeader; readonly end: number }> {
  const firstSector = Buffer.alloc(sectorBytes)
  const bytesRead = await file.read(0, firstSector)
  const corruptHeaderError = (offset: number, fault: string) => corruptLogError({ path, offset }, fault)
  if (bytesRead < sectorBytes || !firstSector.subarray(0, 8).equals(magic))
    throw corruptHeaderError(0, 'the file does not begin with a segment header')
  const jsonBytes = firstSector.readUInt32LE(12)
  const end = roundUpToSectors(fixedHeaderBytes + jsonBytes)
  if (end > (await file.size())) throw corruptHeaderError(12, 'the header is longer than the file')
  const bytes = Buffer.alloc(end)
  await file.read(0, bytes)
  if (bytes.readUInt32LE(20) !== checksum(bytes))
    throw corruptHeaderError(0, 'the segment header does not match its checksum')
  const format = bytes.readUInt32LE(8)
  if (format !== logFormat) {
    throw new LogError(
      'unknown-format',
      `The log file ${path} is written in format ${format}, and this version of Trivet knows only ${logFormat}: ` +
        'start the node with the version that wrote it, or a later one.',
    )
  }
  return {
    header: decodeHeader(
      bytes.subarray(fixedHeaderBytes, fixedHeaderBytes + jsonBytes),
      bytes.readUInt32LE(16),
    ),
    end,
  }
}

type StoredHeader = Omit<SegmentHeader, 'salt' | 'base' | 'hardState' | 'incarnation'> & {
  readonly cluster: string
  readonly boot: number
  readonly base: Omit<LogBase, 'bootstrapRecord'>
  readonly hardState: { readonly term: number; readonly votedFor: string | null }
  readonly founding: EncodedBootstrapRecord
}

/** The JSON needs no validation, because its checksum and format number show that `encodeHeader` wrote it. */
function decodeHeader(json: Buffer, salt: number): SegmentHeader {
  const {
    cluster: _,
    founding,
    boot,
    base,
    hardState,
    ...otherFields
  }: StoredHeader = JSON.parse(json.toString())
  return {
    ...otherFields,
    incarnation: boot,
    salt,
    base: { ...base, bootstrapRecord: decodeBootstrapRecord(founding) },
    hardState: { term: hardState.term, votedFor: hardState.votedFor ?? undefined },
  }
}

/**
 * What can still be read from a possibly corrupt log: the newest intact header, the highest incarnation, and
 * the newest identity.
 */
export type SalvagedHeader = Pick<SegmentHeader, 'incarnation' | 'identity'> & {
  readonly header: SegmentHeader
}

/**
 * Reads every segment header, and skips corrupt ones. Returns undefined if no header is intact. Throws
 * `LogError` if the log belongs to another node or has an unknown format.
 */
export async function salvageLog(log: {
  readonly disk: Disk
  readonly directory: string
  /** Undefined accepts the log of any node. */
  readonly node: string | undefined
}): Promise<SalvagedHeader | undefined> {
  let newestHeader: SegmentHeader | undefined
  let incarnation = 0
  let identity: LogIdentity | undefined
  for (const segmentNumber of (await listSegments(log.disk, log.directory)).segments) {
    const path = segmentPath(log.directory, segmentNumber)
    try {
      const { header } = await withFile(log.disk, path, { access: 'read' }, (file) => readHeader(file, path))
      if (log.node !== undefined) checkOwner(header, { ...log, node: log.node })
      newestHeader = header
      incarnation = Math.max(incarnation, header.incarnation)
      identity = header.identity ?? identity
    } catch (error) {
      if (!(error instanceof LogError && error.code === 'corrupt')) throw error
    }
  }
  return newestHeader === undefined ? undefined : { header: newestHeader, incarnation, identity }
}

/** Throws if the log belongs to another node. */
export function checkOwner(header: SegmentHeader, log: { directory: string; node: string }): void {
  if (header.node === log.node) return
  throw new LogError(
    'foreign',
    `The log in ${log.directory} belongs to node ${header.node} (cluster ${header.base.bootstrapRecord.clusterId}), ` +
      `not to ${log.node}: start that node on this directory, or give this one a directory of its own.`,
  )
}

/** The path of a segment in its log's directory. */
export function segmentPath(directory: string, segment: number): string {
  return join(directory, segmentName(segment))
}
