// Counts how often this node has stopped without closing its data, and after several such stops checks
// whether its disk is the cause.
//
// LevelDB maps its tables into memory. If the disk cannot read a mapped page, the process dies without a
// message (`store/engine/level-readable.ts`). A start reads all tables, but it may get them from the page
// cache, so a bad disk may go unnoticed. Afterwards such a crash looks the same as a `kill -9`, an
// out-of-memory kill or a power loss. So only after several unclean stops does a node read its tables from
// the disk itself, past the cache. It gives up its state only if the disk cannot read them.

import { basename, dirname, join } from 'node:path'
import { readSmallFile, removeSmallFile, writeSmallFile } from '../../store/disk/small-file.ts'
import { checkFilesReadable } from '../../store/engine/level-readable.ts'
import { StateCorruptError } from '../../store/rows/record.ts'
import type { DataDirectory } from './data-directory.ts'

const hourMs = 3_600_000

/** The disk is checked after this many unclean stops within an hour. */
const uncleanStopsBeforeDiskCheck = 3

/**
 * The content of the file `open`. `isOpen` says whether a process has the data open. `found` has the times at
 * which starts detected an unclean stop, in milliseconds since the epoch.
 */
type StopRecord = { readonly isOpen: boolean; readonly found: readonly number[] }

export class UncleanStops {
  readonly #options: DataDirectory
  readonly #path: string
  /** Whether the previous process stopped without closing the data. */
  readonly wasLeftOpen: boolean
  #uncleanStopTimes: readonly number[]
  #isRecordedAsOpen: boolean

  private constructor(options: DataDirectory, path: string, { isOpen, found }: StopRecord) {
    const now = options.clock.wall()
    this.#options = options
    this.#path = path
    this.wasLeftOpen = isOpen
    this.#isRecordedAsOpen = isOpen
    this.#uncleanStopTimes = [...found, ...(isOpen ? [now] : [])].filter((at) => Math.abs(now - at) < hourMs)
  }

  /** Reads the record of unclean stops. Call this only when the directory is locked. */
  static async open(options: DataDirectory): Promise<UncleanStops> {
    const path = join(options.directory, 'open')
    const fileContent = await readSmallFile(options.disk, path)
    return new UncleanStops(options, path, isRecord(fileContent) ? fileContent : { isOpen: false, found: [] })
  }

  /**
   * Returns a message if the disk can no longer read the state. Call this before LevelDB opens the state. It
   * reads nothing unless the node has had several unclean stops.
   */
  async findCorruption(directory: string): Promise<string | undefined> {
    const stopCount = this.#uncleanStopTimes.length
    if (stopCount < uncleanStopsBeforeDiskCheck) return undefined
    // A missing LevelDB directory is no sign of a bad disk, because an operator may have deleted it on
    // purpose. The node replaces a missing directory later.
    if (!(await this.#options.disk.list(dirname(directory))).includes(basename(directory))) return undefined
    const stopsText = `This node has ended ${stopCount} times within an hour without closing its data`
    try {
      await checkFilesReadable(this.#options.disk, directory, { isUncached: true })
    } catch (error) {
      if (!(error instanceof StateCorruptError)) throw error
      return `${error.message} ${stopsText}.`
    }
    this.#options.onNotice(
      new Error(
        `${stopsText}. The disk can read all of its state, so something else ends it: check for out-of-memory kills, ` +
          'other signals and power losses.',
      ),
    )
    return undefined
  }

  /** Records that the data is open, until `recordClosed` is called. */
  recordOpened(): Promise<void> {
    return this.#write(true)
  }

  /** Records that the data was closed cleanly. */
  async recordClosed(): Promise<void> {
    if (this.#isRecordedAsOpen) await this.#write(false)
  }

  /** Writes or removes the file. If that fails, the only harm is an unnecessary or late check of the disk. */
  async #write(isOpen: boolean): Promise<void> {
    const { disk, onNotice } = this.#options
    const record: StopRecord = { isOpen, found: this.#uncleanStopTimes }
    try {
      if (isOpen || this.#uncleanStopTimes.length > 0) await writeSmallFile(disk, this.#path, record)
      else await removeSmallFile(disk, this.#path)
      this.#isRecordedAsOpen = isOpen
    } catch (cause) {
      onNotice(new Error(`${this.#path} could not be written.`, { cause }))
    }
  }
}

function isRecord(fileContent: object | string): fileContent is StopRecord {
  if (typeof fileContent !== 'object' || !('isOpen' in fileContent) || !('found' in fileContent)) return false
  return Array.isArray(fileContent.found) && fileContent.found.every((at) => typeof at === 'number')
}
