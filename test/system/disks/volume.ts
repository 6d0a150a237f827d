// A real file system in an image file, which can be filled up, shut down, or cut off like at a power loss.

import { execFile } from 'node:child_process'
import { randomBytes } from 'node:crypto'
import { appendFile, mkdir, rename, rm, truncate, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { promisify } from 'node:util'
import { isDiskFull } from '../../../src/store/disk/disk.ts'
import { freeBytesAt } from '../../../src/store/disk/real-disk.ts'

export const run = (program: string, ...args: readonly string[]) => promisify(execFile)(program, args)

export type FileSystem = 'ext4' | 'xfs' | 'btrfs'

type VolumeOptions = {
  readonly type: FileSystem
  readonly image: string
  readonly path: string
  readonly mebibytes: number
}

export class Volume implements AsyncDisposable {
  readonly #options: VolumeOptions
  #isMounted = false

  private constructor(options: VolumeOptions) {
    this.#options = options
  }

  static async create(options: VolumeOptions): Promise<Volume> {
    await writeFile(options.image, '', { flag: 'wx' })
    await truncate(options.image, options.mebibytes * 2 ** 20)
    await run(`mkfs.${options.type}`, '-q', options.image)
    await mkdir(options.path, { recursive: true })
    const volume = new Volume(options)
    await volume.#mount()
    return volume
  }

  /** Throws without the mount, because a fault would then hit the machine's own file system. */
  get path(): string {
    if (!this.#isMounted) throw new Error(`${this.#options.path} is not mounted.`)
    return this.#options.path
  }

  /** Drops what has not reached the device. The image must be on a file system with reflinks, which are atomic. */
  async losePower(): Promise<void> {
    const { image } = this.#options
    await run('cp', '--reflink=always', image, `${image}.copy`)
    await run('umount', this.path)
    this.#isMounted = false
    await rename(`${image}.copy`, image)
    await this.#mount()
  }

  /** Fails all further calls, as XFS does after an I/O error. */
  async shutDown(): Promise<void> {
    await run('xfs_io', '-x', '-c', 'shutdown', this.path)
  }

  /** Takes all free space. Returns a function that gives it back. */
  async fill(): Promise<() => Promise<void>> {
    const ballast = join(this.path, 'ballast')
    await run('fallocate', '--length', String((await freeBytesAt(this.path)) - 2 ** 25), ballast)
    for (const bytes of [randomBytes(2 ** 20), randomBytes(4096)]) {
      try {
        for (;;) await appendFile(ballast, bytes)
      } catch (error) {
        if (!isDiskFull(error)) throw error
      }
    }
    return () => rm(ballast)
  }

  async #mount(): Promise<void> {
    await run('mount', '-o', 'loop', this.#options.image, this.#options.path)
    this.#isMounted = true
  }

  async [Symbol.asyncDispose](): Promise<void> {
    if (this.#isMounted) await run('umount', '--lazy', this.path)
    this.#isMounted = false
    await rm(this.#options.image)
  }
}
