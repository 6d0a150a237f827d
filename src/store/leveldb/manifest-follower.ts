// Follows the MANIFEST of an open LevelDB. LevelDB appends a record for each compaction, so only the new
// records are parsed.

import { join } from 'node:path'
import { realClock } from '../../runtime/clock.ts'
import { Mutex } from '../../runtime/mutex.ts'
import { TimeSlice } from '../../runtime/yielding.ts'
import { realDisk } from '../disk/real-disk.ts'
import { LevelFormatError } from './level-bytes.ts'
import { readFileFrom } from './level-files.ts'
import { blockSize, levelRecords, type Manifest, readManifest } from './level-records.ts'

/** A parsed MANIFEST, with its file name and the number of bytes parsed. */
type FollowedManifest = Manifest & { readonly name: string; readonly bytes: number }

/** More than the bytes that a table takes in a MANIFEST besides its two keys. */
const bytesPerTable = 32

export class ManifestFollower {
  /** The directory of the LevelDB. */
  readonly directory: string
  readonly #mutex = new Mutex()
  #manifest: FollowedManifest | undefined
  #fileBytes = 0
  #liveBytes = 0

  constructor(directory: string) {
    this.directory = directory
  }

  /** About how many bytes of the file described no live table at the last `read`. */
  get obsoleteBytes(): number {
    return this.#fileBytes - this.#liveBytes
  }

  /** Checks the records that `read` has parsed once more. Returns their fault, or undefined if they are intact. */
  async findFaultInOldRecords(): Promise<string | undefined> {
    if (this.#manifest === undefined) return undefined
    const { name, bytes } = this.#manifest
    const file = await readFileFrom(realDisk, join(this.directory, name))
    if (file.length < bytes) return `${name} has lost its end`
    const timeSlice = new TimeSlice(realClock)
    try {
      for (const record of levelRecords(file.subarray(0, bytes)))
        if (timeSlice.isOverAfter(record.length)) await timeSlice.yield()
      return undefined
    } catch (error) {
      if (error instanceof LevelFormatError) return `${name}: ${error.message}`
      throw error
    }
  }

  /** Call this when LevelDB has replaced its MANIFEST. */
  forget(): Promise<void> {
    return this.#mutex.run(async () => {
      this.#manifest = undefined
      this.#fileBytes = 0
    })
  }

  /**
   * Returns the current content of a MANIFEST, by default of the one that CURRENT names. An unchanged MANIFEST
   * or table stays the same object. Rejects with `LevelFormatError` if the new records are malformed, as they
   * can be while LevelDB appends to the file.
   */
  read(fileName?: string): Promise<FollowedManifest> {
    return this.#mutex.run(async () => {
      const name =
        fileName ?? (await readFileFrom(realDisk, join(this.directory, 'CURRENT'))).toString().trimEnd()
      const known = this.#manifest?.name === name ? this.#manifest : undefined
      const offsetInBlock = (known?.bytes ?? 0) % blockSize
      const blockStart = (known?.bytes ?? 0) - offsetInBlock
      const tail = await readFileFrom(realDisk, join(this.directory, name), blockStart)
      if (tail.length < offsetInBlock) throw new LevelFormatError(`${name} has lost its end`)
      this.#fileBytes = blockStart + tail.length
      if (known?.bytes === this.#fileBytes) return known
      this.#manifest = { ...readManifest(tail, offsetInBlock, known), name, bytes: this.#fileBytes }
      this.#liveBytes = this.#manifest.tables.reduce(
        (sum, { smallestKey, largestKey }) => sum + smallestKey.length + largestKey.length + bytesPerTable,
        0,
      )
      return this.#manifest
    })
  }
}
