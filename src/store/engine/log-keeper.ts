// Saves the rows that only LevelDB's write-ahead log has on the disk (`safety.md`, rule 9).
//
// That file is named like `000003.log`, so cleaners delete or empty it, and copies skip it. It can reach back
// further than the Raft log. An open LevelDB has the same rows in its memtable, so they are flushed into a
// table when the file is lost, and before LevelDB is closed.

import { join } from 'node:path'
import { Mutex } from '../../runtime/mutex.ts'
import { ignoreMissing, withFile } from '../disk/disk.ts'
import { freeBytesAt, realDisk } from '../disk/real-disk.ts'
import type { DiskSpaceReserve } from '../disk/reserve.ts'
import { LevelFormatError } from '../leveldb/level-bytes.ts'
import type { ManifestFollower } from '../leveldb/manifest-follower.ts'

const MiB = 1024 * 1024

/** A record's header has this size, and ends with the record's type, which is never 0. */
const headerBytes = 7

/** LevelDB skips a flush that has waited behind a batch, so one attempt may not be enough. */
const flushAttempts = 3

/** This much of a released reserve is still free after the flush of a full memtable. */
const reserveFractionAfterFlush = 1 / 4

type KeptLevel = {
  readonly memtableBytes: number
  /** False while LevelDB is closed, or if its directory was replaced, whose files a flush would destroy. */
  mayFlush(): Promise<boolean>
  flushMemtable(): Promise<void>
}

/** A log that may lack rows of the memtable. Unless `isLost`, it may also just be new. */
type SuspectLog = { readonly path: string; readonly isLost: boolean }

export class LogKeeper {
  /** Gets the messages for the operator. */
  onNotice: ((error: Error) => void) | undefined
  /** Released if a flush would not fit on the disk otherwise. */
  reserve: DiskSpaceReserve | undefined
  readonly #level: KeptLevel
  readonly #manifest: ManifestFollower
  readonly #mutex = new Mutex()
  /** An upper bound of the bytes in the memtable. */
  #unflushedBytes = 0
  /** Whether the log certainly got a batch. A batch that overlaps a flush may be in the log before. */
  #hasBatchInLog = false
  readonly #flushes = { begun: 0, ended: 0 }
  /** The last lost log. It is remembered because an emptied log looks new after a flush that has failed. */
  #lostLog: SuspectLog | undefined
  #hasReleasedReserve = false

  constructor(level: KeptLevel, manifest: ManifestFollower) {
    this.#level = level
    this.#manifest = manifest
  }

  /** Wraps every batch. `write` resolves with the batch's size in the memtable. */
  async trackBatch(write: () => Promise<number>): Promise<void> {
    const { ended } = this.#flushes
    const bytes = await write()
    this.#unflushedBytes = Math.min(this.#unflushedBytes, this.#level.memtableBytes) + bytes
    this.#hasBatchInLog ||= bytes > 0 && this.#flushes.begun === ended
  }

  /** Wraps every call after which LevelDB has a new, empty log. */
  async trackFlush(flush: () => Promise<void>): Promise<void> {
    this.#flushes.begun += 1
    this.#unflushedBytes = 0
    this.#hasBatchInLog = false
    try {
      await flush()
    } finally {
      this.#flushes.ended += 1
    }
  }

  /** Flushes the memtable if the log was deleted or emptied. Rejects if the rows are still only in memory. */
  replaceLostLog(): Promise<void> {
    return this.#mutex.run(async () => {
      const log = await this.#findSuspectLog()
      if (log === undefined) return
      // After one failed flush LevelDB never flushes again, so it is safer to wait for space.
      const hasSpace = await this.#makeSpace()
      const isSaved = hasSpace && (await this.#flush(log.path))
      if (!log.isLost) return
      this.#lostLog = log
      const notice = lostLogNotice(log.path, isSaved)
      this.onNotice?.(notice)
      if (!isSaved) throw hasSpace ? notice : Object.assign(notice, { code: 'ENOSPC' })
    })
  }

  /**
   * Leaves no rows in the log. A failed state is written to only if its log is lost. Never rejects, because a
   * stop must end on a bad disk too.
   */
  flushBeforeClose({ hasFailed }: { readonly hasFailed: boolean }): Promise<void> {
    const warning = `The files *.log in ${this.#manifest.directory} still hold data, because the disk is full or has failed. Do not delete them. If they are gone, the next start may need the state of another member.`
    return this.#mutex
      .run(async () => {
        if (!(await this.#level.mayFlush())) return
        if (hasFailed && (await this.#findSuspectLog()) === undefined) return
        // This is the last chance, so the flush is tried even without space.
        await this.#makeSpace().catch(() => 'a disk that has failed also fails the flush')
        if (!(await this.#flush(await this.#oldestLiveLog()))) this.onNotice?.(new Error(warning))
        // The next start needs some space too, and another program may fill the disk until then.
        if (this.#hasReleasedReserve) await this.reserve?.allocate(reserveFractionAfterFlush)
      })
      .catch((cause: unknown) => this.onNotice?.(new Error(warning, { cause })))
  }

  async #findSuspectLog(): Promise<SuspectLog | undefined> {
    // These are taken first, because a later batch may come after the read of the file.
    const [mayHaveRows, hasBatch] = [this.#unflushedBytes > 0, this.#hasBatchInLog]
    const { begun } = this.#flushes
    const path = await this.#oldestLiveLog()
    if (path === undefined || !(await this.#level.mayFlush())) return undefined
    if (path === this.#lostLog?.path) return this.#lostLog
    const header = Buffer.alloc(headerBytes)
    const bytes = await withFile(realDisk, path, { access: 'read' }, (file) => file.read(0, header)).catch(
      ignoreMissing,
    )
    // LevelDB goes on writing an emptied file at its old position, so the file then begins with zeros.
    if (header.at(-1) !== 0 || (bytes === 0 && !mayHaveRows)) return undefined
    // LevelDB itself removes a log, once the MANIFEST names a later one.
    if (path !== (await this.#oldestLiveLog()) || !(await this.#level.mayFlush())) return undefined
    return { path, isLost: bytes !== 0 || (hasBatch && begun === this.#flushes.begun) }
  }

  /** Undefined if the MANIFEST is missing or malformed, as it can be while LevelDB writes it. */
  async #oldestLiveLog(): Promise<string | undefined> {
    try {
      const { logNumber = 0 } = await this.#manifest.read()
      return join(this.#manifest.directory, `${String(logNumber).padStart(6, '0')}.log`)
    } catch (error) {
      return error instanceof LevelFormatError ? undefined : ignoreMissing(error)
    }
  }

  /** Resolves with whether the disk has space for a flush. */
  async #makeSpace(): Promise<boolean> {
    if ((await freeBytesAt(this.#manifest.directory)) >= this.#unflushedBytes + MiB) return true
    if (await this.reserve?.release()) this.#hasReleasedReserve = true
    return (await freeBytesAt(this.#manifest.directory)) >= this.#unflushedBytes + MiB
  }

  /** Resolves with whether LevelDB needs this log no more. LevelDB does not report a failed flush. */
  async #flush(path: string | undefined): Promise<boolean> {
    for (let attempt = 0; attempt < flushAttempts; attempt++) {
      await this.#level.flushMemtable()
      if ((await this.#oldestLiveLog()) !== path) return true
    }
    return false
  }
}

function lostLogNotice(path: string, isSaved: boolean): Error {
  const result = isSaved
    ? 'The node has saved that data from its memory. Keep log cleaners out of the data directory.'
    : 'That data is now only in memory, because the disk is full or has failed. Free some space before you stop this node.'
  return new Error(`${path} was deleted or emptied, but such a file holds data. ${result}`)
}
