// Runs clients that each repeat one action until the chaos run ends, and collects their unexpected errors.

import { setTimeout as delay } from 'node:timers/promises'
import { TrivetError } from '../../../protocol/errors.ts'
import { Random } from '../../simulator/random.ts'
import { noEffectCodes } from './rest-client.ts'
import type { UnexpectedResponse } from './workload.ts'

/** The arguments for one repetition of a client's action. `signal` aborts when the run ends. */
export type LoopIteration = { readonly client: string; readonly random: Random; readonly signal: AbortSignal }

export type LoopOptions = {
  readonly seed: number
  /** Milliseconds since the run began. */
  readonly now: () => number
  /** Multiplies all pauses. Default: 1. */
  readonly pauseFactor?: number
}

export class ClientLoops {
  readonly unexpectedResponses: UnexpectedResponse[] = []
  readonly #random: Random
  readonly #now: () => number
  readonly #pauseFactor: number
  readonly #stopController = new AbortController()
  readonly #runningLoops: Promise<void>[] = []

  constructor({ seed, now, pauseFactor = 1 }: LoopOptions) {
    this.#pauseFactor = pauseFactor
    this.#random = new Random(seed)
    this.#now = now
  }

  /**
   * Starts a client that repeats `action`, with pauses of `pauseMs` on average. An error that no outage
   * explains is recorded as unexpected.
   */
  add(client: string, pauseMs: number, action: (iteration: LoopIteration) => Promise<void>): void {
    const seedSource = new Random(this.#random.below(2 ** 31))
    const signal = AbortSignal.any([this.#stopController.signal])
    const repeatUntilStopped = async () => {
      // Spread the first actions of slowed clients, which would otherwise all coincide with the first fault.
      if (this.#pauseFactor > 1)
        await sleepUnlessAborted(Math.min(20_000, pauseMs * this.#pauseFactor) * seedSource.next(), signal)
      while (!signal.aborted) {
        // Each iteration gets its own random source. An iteration that fails early draws fewer random
        // numbers, and with a shared source that would change all later iterations.
        await action({ client, random: new Random(seedSource.below(2 ** 31)), signal }).catch(
          (error: unknown) => {
            if (!isOutage(error))
              this.unexpectedResponses.push({ time: this.#now(), client, text: String(error) })
          },
        )
        await sleepUnlessAborted(2 * pauseMs * this.#pauseFactor * seedSource.next(), signal)
      }
    }
    this.#runningLoops.push(repeatUntilStopped())
  }

  /** Stops all clients. Resolves when their last actions have ended. */
  async stop(): Promise<void> {
    this.#stopController.abort()
    await Promise.all(this.#runningLoops)
  }
}

/** Resolves after `ms` milliseconds, or as soon as the signal aborts. */
export async function sleepUnlessAborted(ms: number, signal: AbortSignal): Promise<void> {
  await delay(ms, undefined, { signal }).catch(() => 'aborted')
}

/** Returns a signal that aborts when `signal` does, or after `ms` milliseconds. */
export function signalWithTimeout(ms: number, signal: AbortSignal): AbortSignal {
  // `AbortSignal.timeout` is not used, because it may be garbage collected before it fires if only a combined
  // signal refers to it.
  const timeoutController = new AbortController()
  setTimeout(() => timeoutController.abort(), ms).unref()
  return AbortSignal.any([signal, timeoutController.signal])
}

/** Whether a call failed because a node was unavailable, the connection broke, or the client gave up. */
function isOutage(error: unknown): boolean {
  if (error instanceof TrivetError) return noEffectCodes.has(error.code) || error.code === 'outcome-unknown'
  if (error instanceof TypeError) return error.message === 'fetch failed' || error.message === 'terminated'
  return error instanceof Error && (error.name === 'AbortError' || error.name === 'TimeoutError')
}
