// Tells a frozen node from a slow transfer.
//
// A transfer has no timeout, because a slow disk, link or reader may delay it for any time. It leaves its node
// only if three things hold: no byte moves, the node fails its liveness check, and another node is ready.

import { setTimeout as delay } from 'node:timers/promises'
import { buildUrl } from '../../sdk/transport/endpoints.ts'

type StallWatchOptions = {
  readonly endpoint: string
  /** The time between two checks of the progress, and the time that a node gets for a health check. */
  readonly patienceMs: number
  /** The endpoints that could safely take over the transfer at this moment. */
  readonly alternatives: () => readonly string[]
  readonly note: (text: string) => void
}

/** Watches one attempt of a transfer, until it is disposed. */
export class StallWatch implements Disposable {
  readonly #options: StallWatchOptions
  readonly #controller = new AbortController()
  #hasProgressed = false
  #successor: string | undefined

  constructor(options: StallWatchOptions) {
    this.#options = options
    this.#watch().catch((error: unknown) => this.#controller.abort(error))
  }

  /** Aborts when the attempt must end. */
  get signal(): AbortSignal {
    return this.#controller.signal
  }

  /** The ready endpoint for which the watch has aborted the attempt. */
  get successor(): string | undefined {
    return this.#successor
  }

  /** Passes chunks on, and counts each as progress. */
  async *track(chunks: AsyncIterable<Uint8Array>): AsyncGenerator<Uint8Array> {
    for await (const chunk of chunks) {
      this.#hasProgressed = true
      yield chunk
    }
  }

  /** Waits until the node responds or refuses the connection, or until the attempt is aborted. */
  async untilResponsive(): Promise<void> {
    await statusOf(this.#options.endpoint, '/livez', this.signal)
  }

  [Symbol.dispose](): void {
    this.#controller.abort()
  }

  async #watch(): Promise<void> {
    const { endpoint, patienceMs, alternatives, note } = this.#options
    for (let hasWarned = false; ;) {
      this.#hasProgressed = false
      await delay(patienceMs, undefined, { signal: this.signal })
      if (this.#hasProgressed) continue
      const others = alternatives()
      const [liveness, ...readiness] = await Promise.all([
        this.#probe(endpoint, '/livez'),
        ...others.map((other) => this.#probe(other, '/readyz')),
      ])
      // Any status but 503 counts as alive, because a proxy may hide the health checks.
      if (this.signal.aborted || this.#hasProgressed || (liveness ?? 503) !== 503) continue
      this.#successor = alternatives().find((other) => readiness[others.indexOf(other)] === 200)
      if (this.#successor !== undefined) return this.#controller.abort()
      if (!hasWarned)
        note(`${endpoint} does not respond, and no other endpoint can take over: still waiting.`)
      hasWarned = true
    }
  }

  async #probe(endpoint: string, path: string): Promise<number | undefined> {
    const timeout = new AbortController()
    using _timer = setTimeout(() => timeout.abort(), this.#options.patienceMs)
    return await statusOf(endpoint, path, AbortSignal.any([this.signal, timeout.signal]))
  }
}

/** Returns the status of a health check, or undefined if the node gives no response. */
async function statusOf(endpoint: string, path: string, signal: AbortSignal): Promise<number | undefined> {
  try {
    const response = await fetch(buildUrl(endpoint, path), { signal, redirect: 'manual' })
    await response.body?.cancel()
    return response.status
  } catch {
    return undefined
  }
}
