// Learns how many bytes a batch may have. No call of a batch ends before its last byte has arrived, so a batch
// includes only what the link carries in a short time, and what a proxy accepts.

import { maxBatchWork } from '../model/work.ts'
import type { HttpResponse } from './retry-rules.ts'

const initialBytes = 128 * 1024
/** Even the smallest full batch must be large enough to be measured, or the size could not grow again. */
const minBytes = 64 * 1024
/** A request up to this size measures the round-trip time. */
const maxSmallRequestBytes = 1024
/** A request from this size on measures the bandwidth. */
const minLargeRequestBytes = 16 * 1024
/** Half of the time after which a write is overdue, and its copy would share the link with it. */
const maxUploadMs = 1000

export class BatchSize {
  readonly #uploadMs: number
  #linkBytes = initialBytes
  #acceptedBytes = maxBatchWork.bytes
  #lowestRoundTripMs: number | undefined
  #hasProbed = false
  readonly #probe: (endpoint: string) => Promise<boolean>

  /** `probe` sends a small request, and resolves with whether it has succeeded. */
  constructor(callTimeoutMs: number, probe: (endpoint: string) => Promise<boolean>) {
    this.#probe = probe
    this.#uploadMs = Math.min(maxUploadMs, callTimeoutMs / 5)
  }

  /** The size up to which a batch includes queued writes. */
  get maxBytes(): number {
    return Math.min(this.#linkBytes, this.#acceptedBytes)
  }

  /**
   * Called when a batch leaves writes in the queue. A client without a session may have sent no small request, and
   * would then mistake a long round-trip time for a slow link. Never rejects.
   */
  async measureDistance(endpoint: string, batchBytes: number): Promise<void> {
    if (this.#hasProbed || this.#lowestRoundTripMs !== undefined || batchBytes < minLargeRequestBytes) return
    this.#hasProbed = true
    const sentAt = performance.now()
    if (await this.#probe(endpoint)) this.#lowestRoundTripMs ??= performance.now() - sentAt
  }

  /** Learns from a request that has ended, with or without a response. */
  record(
    { bytes, durationMs }: { readonly bytes: number; readonly durationMs: number },
    response?: HttpResponse,
  ): void {
    if (bytes <= maxSmallRequestBytes && response !== undefined)
      this.#lowestRoundTripMs = Math.min(durationMs, this.#lowestRoundTripMs ?? durationMs)
    if (bytes < minLargeRequestBytes) return
    if (response === undefined && durationMs > this.#uploadMs)
      this.#linkBytes = Math.min(this.#linkBytes, initialBytes)
    else if (response !== undefined && response.status < 300) {
      // The round trip and the commit do not count, because smaller batches would only pay for them more often.
      const networkMs = durationMs - nodeMsOf(response)
      const uploadMs = Math.max(1, networkMs - (this.#lowestRoundTripMs ?? networkMs / 2))
      this.#linkBytes = Math.max(minBytes, (bytes * this.#uploadMs) / uploadMs)
    }
  }

  /** Must be called when a whole batch of this size was refused as too large. */
  recordTooLarge(bytes: number): void {
    this.#acceptedBytes = Math.min(this.#acceptedBytes, bytes / 2)
  }
}

/** How long the cluster has worked on a write. The phase `fsync` is a part of `quorum`. */
function nodeMsOf({ headers }: HttpResponse): number {
  const phases = headers.get('Server-Timing')?.matchAll(/\b(?:forward|queue|quorum|apply);dur=(\d+)/g) ?? []
  return [...phases].reduce((sum, [, durationMs]) => sum + Number(durationMs), 0)
}
