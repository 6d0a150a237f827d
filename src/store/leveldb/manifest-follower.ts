// Follows the MANIFEST of an open LevelDB. LevelDB appends a record for each compaction, so only the new
// records are parsed.

import { join } from 'node:path'
import { Mutex } from '../../runtime/mutex.ts'
import { realDisk } from '../disk/real-disk.ts'
import { LevelFormatError } from './level-bytes.ts'
import { readFileFrom } from './level-files.ts'
import { blockSize, type Manifest, readManifest } from './level-records.ts'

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
