// Downloads the files of a snapshot from another member, chunk by chunk, into a directory of this node.

import { crc32 } from 'node:zlib'
import type { Clock } from '../../runtime/clock.ts'
import type { DiskFile } from '../../store/disk/disk.ts'
import type { Chunk } from '../../store/snapshots/chunk.ts'
import type { StateFile } from '../../store/snapshots/files.ts'
import type { PeerResponse } from '../transport.ts'

export type FileTransferDependencies = {
  readonly files: readonly StateFile[]
  /** Requests the chunk of a file that begins at `offset`. */
  readonly request: (name: string, offset: number) => Promise<PeerResponse>
  readonly create: (name: string) => Promise<DiskFile>
  /** Called with the size of each received chunk. Returns false to cancel the transfer. */
  readonly onBytesReceived: (bytes: number) => boolean
  /** Runs `attempt`, and retries it after a failure that may be temporary. */
  readonly withRetries: <T>(attempt: () => Promise<T>) => Promise<T>
  readonly clock: Clock
}

/**
 * The largest chunk of a snapshot, in bytes. Large chunks are efficient, because each request opens a new
 * libp2p stream. The upper bound is the 1 MiB of unsent data that a stream may buffer.
 */
export const chunkBytes = 960 * 1024

/**
 * How many chunks are requested at once. Each request takes two round trips, so a link with high latency
 * needs many. A peer accepts 16 concurrent requests in all.
 */
const concurrency = { min: 1, initial: 4, max: 14 } as const

/**
 * The thresholds at which the transfer raises or lowers its number of concurrent requests. They apply to a
 * chunk's delay, which is its duration minus that of the fastest chunk, in milliseconds. A growing delay
 * means that requests are queueing on a slow link.
 */
const delayThresholdsMs = { growBelow: 500, shrinkAbove: 1_000 } as const

type FileInDownload = StateFile & { readonly file: DiskFile; missingBytes: number }

/**
 * Downloads all files, and resolves to false if the transfer was cancelled. On success the files' contents
 * are synced, but their directory entries are not.
 */
export function transferFiles(deps: FileTransferDependencies): Promise<boolean> {
  return new FileTransfer(deps).run()
}

class FileTransfer {
  readonly #deps: FileTransferDependencies
  readonly #openFiles = new Set<DiskFile>()
  readonly #pendingChunkDownloads = new Set<Promise<void>>()
  readonly #errors: unknown[] = []
  #concurrency: number = concurrency.initial
  #fastestChunkMs = Number.POSITIVE_INFINITY
  #isAborted = false

  constructor(deps: FileTransferDependencies) {
    this.#deps = deps
  }

  /** Runs the transfer. Nothing is written after the returned promise has settled. */
  async run(): Promise<boolean> {
    await this.#startChunkDownloads().catch(this.#fail)
    await Promise.all(this.#pendingChunkDownloads)
    await Promise.all([...this.#openFiles].map((file) => file.close().catch(this.#fail)))
    if (this.#errors.length > 0) throw this.#errors[0]
    return !this.#isAborted
  }

  readonly #fail = (error: unknown): void => {
    this.#errors.push(error)
    this.#isAborted = true
  }

  async #startChunkDownloads(): Promise<void> {
    for (const { name, bytes } of this.#deps.files) {
      const target = { name, bytes, file: await this.#deps.create(name), missingBytes: bytes }
      if (bytes === 0) await target.file.close()
      else this.#openFiles.add(target.file)
      for (let offset = 0; offset < bytes; offset += chunkBytes) {
        while (this.#pendingChunkDownloads.size >= this.#concurrency)
          await Promise.race(this.#pendingChunkDownloads)
        if (this.#isAborted) return
        const pendingCopy = this.#downloadChunk(target, offset)
          .catch(this.#fail)
          .finally(() => this.#pendingChunkDownloads.delete(pendingCopy))
        this.#pendingChunkDownloads.add(pendingCopy)
      }
    }
  }

  /**
   * Downloads one chunk of a file, and writes it. The sender chooses the size of its responses. So a chunk
   * may need several responses, and bytes beyond the chunk's end are dropped.
   */
  async #downloadChunk(target: FileInDownload, from: number): Promise<void> {
    const { withRetries, onBytesReceived } = this.#deps
    const end = Math.min(from + chunkBytes, target.bytes)
    for (let offset = from; offset < end;) {
      const bytes = (await withRetries(() => this.#request(target, offset))).subarray(0, end - offset)
      await target.file.write(offset, bytes)
      offset += bytes.length
      if (!onBytesReceived(bytes.length)) this.#isAborted = true
      if (this.#isAborted) return
    }
    target.missingBytes -= end - from
    if (target.missingBytes > 0) return
    await target.file.sync()
    this.#openFiles.delete(target.file)
    await target.file.close()
  }

  async #request({ name, bytes: size }: StateFile, offset: number): Promise<Uint8Array> {
    const { request, clock } = this.#deps
    const startedAt = clock.monotonic()
    const response = await request(name, offset).catch((error: unknown) => {
      // After a timeout, reduce the concurrency so that new requests do not delay the retry.
      this.#concurrency = concurrency.min
      throw error
    })
    const { bytes, crc } = chunkOf(response)
    if (bytes.length === 0 || bytes.length > size - offset || crc32(bytes) !== crc)
      throw new Error(`A chunk of ${name} was corrupted in transit.`)
    const durationMs = clock.monotonic() - startedAt
    this.#fastestChunkMs = Math.min(this.#fastestChunkMs, durationMs)
    const extraDelayMs = durationMs - this.#fastestChunkMs
    if (extraDelayMs < delayThresholdsMs.growBelow)
      this.#concurrency = Math.min(this.#concurrency + 1, concurrency.max)
    if (extraDelayMs > delayThresholdsMs.shrinkAbove)
      this.#concurrency = Math.max(this.#concurrency - 1, concurrency.min)
    return bytes
  }
}

/** Returns the chunk in a response, and throws for any other kind of response. */
export function chunkOf(response: PeerResponse): Chunk {
  // Without the prefix, an error of the sender's disk would read like one of this node's disk.
  if (response.type !== 'chunk') throw new Error(`The sender refuses: ${reasonOf(response)}`)
  return response
}

/** Describes a refusal or an unexpected response, for an error message. */
export function reasonOf(response: PeerResponse): string {
  return response.type === 'refused' ? response.reason : `Unexpected response: ${response.type}.`
}
