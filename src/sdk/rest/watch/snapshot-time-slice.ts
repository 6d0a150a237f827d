// Yields to the event loop while a watch reads a snapshot of the existing keys.
//
// Keys that have already arrived are decoded in microtasks, which never let the event loop run. With many
// snapshots at once, that would block the process for seconds. Its other streams and calls would then time
// out, although their responses are waiting in the sockets.

import { sleep } from '../../support/sleep.ts'

/** How long one stream may decode before it yields. */
const sliceMs = 1
/** The number of keys between two readings of the clock. */
const keysPerClockCheck = 16

export class SnapshotTimeSlice {
  #keyCount = 0
  #startedAt = 0

  /** Whether the stream should yield now. Must be called after each key, or each frame of keys. */
  shouldYield(isFrame = false): boolean {
    if (this.#keyCount === 0) this.#startedAt = performance.now()
    this.#keyCount += 1
    return (
      (isFrame || this.#keyCount % keysPerClockCheck === 0) && performance.now() - this.#startedAt >= sliceMs
    )
  }

  async yield(): Promise<void> {
    this.#keyCount = 0
    // Avoids `setTimeout` where possible, because a hidden browser tab fires only one timer a second.
    const { setImmediate, scheduler } = globalThis as {
      setImmediate?(resume: () => void): unknown
      scheduler?: { postTask?(task: () => void): Promise<void> }
    }
    if (setImmediate !== undefined) await new Promise<void>((resume) => setImmediate(resume))
    else await (scheduler?.postTask?.(() => {}) ?? sleep(1, undefined))
  }
}
