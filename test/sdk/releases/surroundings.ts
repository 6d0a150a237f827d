// What lies between a client and its data, in virtual time: an uplink, a distance, a proxy and a commit.
// The node is a model that accepts every write, because real nodes would spend the test's time on the values.

import { setTimeout as delay } from 'node:timers/promises'
import { unpack } from 'msgpackr'
import type { Fetch } from '../../../src/sdk/transport/exchange.ts'

export type Surroundings = {
  readonly roundTripMs: number
  readonly commitMs: number
  /** All requests share the uplink equally. */
  readonly uplinkMbits: number
  /** A proxy refuses a larger body after one round trip. */
  readonly maxBodyKiB: number
}

type Item = { readonly then?: readonly Item[]; readonly operations?: readonly Item[]; readonly op?: string }

export function fetchThrough({ roundTripMs, commitMs, uplinkMbits, maxBodyKiB }: Surroundings): Fetch {
  const uplink = new Uplink(125 * uplinkMbits)
  let sessionCount = 0
  return async (url, { body, signal }) => {
    const bytes = (body ?? '') as Uint8Array | string
    const isRefused = bytes.length > 1024 * maxBodyKiB
    if (!isRefused) await uplink.carry(200 + bytes.length, signal)
    await delay(roundTripMs)
    signal?.throwIfAborted()
    if (isRefused) return new Response('', { status: 413 })
    if (url.endsWith('/v1/sessions')) return Response.json({ session: `${++sessionCount}` })
    if (url.endsWith('/livez')) return Response.json({})
    await delay(commitMs)
    const item: Item = /\/v1\/(batch|transactions)$/.test(url)
      ? unpack(bytes as Uint8Array)
      : { op: url.includes('/keys?') ? 'deleteRange' : 'set' }
    return Response.json(resultOf(item), {
      headers: { 'Trivet-Node': 'n1', 'Trivet-Leader': 'n1', 'Server-Timing': `quorum;dur=${commitMs}` },
    })
  }
}

/** Has the fields of every kind of result. */
function resultOf(item: Item): object {
  const deleted = item.op === 'deleteRange' || item.op === 'deletePrefix' ? 1 : true
  const results = (item.operations ?? item.then)?.map(resultOf)
  return {
    status: 200,
    revision: 1,
    created: true,
    changed: true,
    value: '1',
    succeeded: true,
    deleted,
    results,
  }
}

type Upload = { leftBytes: number; readonly resolve: () => void }

class Uplink {
  readonly #bytesPerMs: number
  readonly #uploads = new Set<Upload>()
  #advancedAt = 0
  #timer: NodeJS.Timeout | undefined

  constructor(bytesPerMs: number) {
    this.#bytesPerMs = bytesPerMs
  }

  /** Resolves when the last byte has left, or the signal has aborted. */
  carry(bytes: number, signal: AbortSignal | null | undefined): Promise<void> {
    return new Promise((resolve) => {
      const upload = { leftBytes: bytes, resolve }
      signal?.addEventListener('abort', () => {
        upload.leftBytes = 0
        this.#advance()
      })
      this.#advance(upload)
    })
  }

  #advance(newUpload?: Upload): void {
    const uploads = this.#uploads
    const share = ((performance.now() - this.#advancedAt) * this.#bytesPerMs) / uploads.size
    this.#advancedAt = performance.now()
    for (const upload of uploads) {
      upload.leftBytes -= share
      if (upload.leftBytes > 0) continue
      uploads.delete(upload)
      upload.resolve()
    }
    if (newUpload !== undefined) uploads.add(newUpload)
    clearTimeout(this.#timer)
    if (uploads.size === 0) return
    const leastBytes = Math.min(...[...uploads].map(({ leftBytes }) => leftBytes))
    this.#timer = setTimeout(() => this.#advance(), Math.ceil((leastBytes * uploads.size) / this.#bytesPerMs))
  }
}
