// The deadline of a wait for nodes, which moves while a node makes progress.

import type { Survey } from './health.ts'

export class Patience {
  readonly #timeoutMs: number
  readonly #now: () => number
  /** By node and step. Only a new maximum is progress, because a step may begin again without end. */
  readonly #mostBytes = new Map<string, number>()
  #deadline: number

  constructor(timeoutMs: number, now = () => performance.now()) {
    this.#timeoutMs = timeoutMs
    this.#now = now
    this.#deadline = now() + timeoutMs
  }

  get isOver(): boolean {
    return this.#now() > this.#deadline
  }

  observe(survey: Survey): void {
    for (const [id, { progress }] of survey) {
      if (progress === undefined) continue
      const key = `${id} ${progress.step}`
      if (progress.bytes <= (this.#mostBytes.get(key) ?? 0)) continue
      this.#mostBytes.set(key, progress.bytes)
      this.#deadline = this.#now() + this.#timeoutMs
    }
  }
}
