// The deadline of a wait for nodes, which moves while a node makes progress.

import type { Survey } from './health.ts'

/** A starting node keeps its port closed for up to this long, and so cannot show its progress. */
const silentStartMs = 65_000

export class Patience {
  readonly #timeoutMs: number
  readonly #now: () => number
  /** By node and step. Only a new maximum is progress, because a step may begin again without end. */
  readonly #mostBytes = new Map<string, number>()
  readonly #silentStartEndsAt: number
  #deadline: number

  constructor(timeoutMs: number, now = () => performance.now()) {
    this.#timeoutMs = timeoutMs
    this.#now = now
    this.#silentStartEndsAt = now() + silentStartMs
    this.#deadline = now() + timeoutMs
  }

  get isOver(): boolean {
    return this.#now() > this.#deadline
  }

  observe(survey: Survey): void {
    for (const [id, { invocation, state, progress }] of survey) {
      const mayBeStarting = invocation !== undefined && state === 'silent'
      if (mayBeStarting && this.#now() < this.#silentStartEndsAt)
        this.#deadline = this.#now() + this.#timeoutMs
      if (progress === undefined) continue
      const key = `${id} ${progress.step}`
      if (progress.bytes <= (this.#mostBytes.get(key) ?? 0)) continue
      this.#mostBytes.set(key, progress.bytes)
      this.#deadline = this.#now() + this.#timeoutMs
    }
  }
}
