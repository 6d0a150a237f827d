// The reserve file: a file that the node deletes to free space when the disk is full (`safety.md`,
// rule 27).

import { createCipheriv } from 'node:crypto'
import { dirname } from 'node:path'
import { Mutex } from '../../runtime/mutex.ts'
import { type Disk, hasCode, ignoreMissing, isDiskFull } from './disk.ts'

const writeStepBytes = 1024 * 1024

export class DiskSpaceReserve {
  readonly #disk: Disk
  readonly #path: string
  readonly #reservedBytes: number
  #isAllocated = false
  /** Serializes `allocate` and `release`. */
  readonly #mutex = new Mutex()

  constructor(options: { readonly disk: Disk; readonly path: string; readonly bytes: number }) {
    this.#disk = options.disk
    this.#path = options.path
    this.#reservedBytes = options.bytes
  }

  /**
   * Whether the file is known to have its full size. After a start this is false until `allocate` has checked
   * the file.
   */
  get isAllocated(): boolean {
    return this.#isAllocated
  }

  /**
   * Creates the file, or extends it to this fraction of its full size. If the disk has too little space,
   * removes the file and returns false.
   */
  allocate(fraction = 1): Promise<boolean> {
    return this.#mutex.run(() => this.#allocate(Math.ceil(fraction * this.#reservedBytes)))
  }

  /** Removes the file, which frees its space. Returns false if there was no file. */
  release(): Promise<boolean> {
    return this.#mutex.run(() => this.#release())
  }

  async #allocate(bytes: number): Promise<boolean> {
    // Zeros would reserve almost nothing on a file system that compresses.
    const cipher = createCipheriv('aes-128-ctr', Buffer.alloc(16), Buffer.alloc(16))
    const noise = cipher.update(Buffer.alloc(Math.min(writeStepBytes, bytes)))
    const file =
      (await this.#disk.open(this.#path, { access: 'write' }).catch(ignoreMissing)) ??
      (await this.#disk.open(this.#path, { access: 'create' }))
    try {
      // Start at the current size, because a crash or a full disk may have left a shorter file.
      for (let writeOffset = await file.size(); writeOffset < bytes; writeOffset += noise.length) {
        await file.write(writeOffset, noise.subarray(0, bytes - writeOffset))
        // Sync after each MiB. A single sync of the whole file would occupy the disk for long, and delay the
        // syncs of the Raft log.
        await file.sync()
      }
      // Sync even if the loop wrote nothing, because a crashed process may have written the whole file
      // without syncing it.
      await file.sync()
    } catch (error) {
      if (!isDiskFull(error)) throw error
      await this.#release()
      return false
    } finally {
      await file.close()
    }
    await this.#disk.syncDirectory(dirname(this.#path))
    this.#isAllocated = bytes === this.#reservedBytes
    return true
  }

  async #release(): Promise<boolean> {
    this.#isAllocated = false
    try {
      await this.#disk.remove(this.#path)
    } catch (error) {
      if (hasCode(error, 'ENOENT')) return false
      throw error
    }
    await this.#disk.syncDirectory(dirname(this.#path))
    return true
  }
}
