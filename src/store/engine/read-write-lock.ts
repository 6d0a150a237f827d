// A read-write lock that keeps a batch from being written while a LevelDB snapshot is open.
//
// classic-level bundles LevelDB 1.20, which can resurrect an old version of a key (google/leveldb issue 320).
// A compaction that runs while a snapshot is open keeps two versions of a key, and may split them across two
// tables. The next compaction can move the newer version one level down and leave the older version above it,
// where every read finds it first. A deletion can be lost in the same way.
//
// If nothing was written after the oldest open snapshot, a compaction keeps only the newest version of a key.
// So the bug cannot occur if every snapshot is closed before the next batch begins. classic-level takes a
// snapshot for each iterator, `get` and `getMany`, but not for `getSync`.

type LockWaiter = { readonly wake: () => void }

/**
 * Called when a batch acquires the lock. Returns a function that is called when the batch has succeeded or
 * failed.
 */
export type WriteObserver = () => () => void

/**
 * Reads share the lock, and a batch has it alone. Waiting reads and batches alternate, so neither can starve
 * the other.
 */
export class ReadWriteLock {
  observer: WriteObserver | undefined
  #activeReadCount = 0
  #isWriting = false
  #waitingReads: LockWaiter[] = []
  readonly #waitingWrites: LockWaiter[] = []

  /** Whether a read would begin at once. */
  get isFree(): boolean {
    return !this.#isWriting && this.#waitingWrites.length === 0
  }

  /**
   * Runs a short read of LevelDB, during which no batch is written. `run` must close its iterators before it
   * resolves. It must wait for nothing but LevelDB, and must not take this lock again.
   */
  async read<T>(run: () => Promise<T>): Promise<T> {
    if (this.isFree) this.#activeReadCount += 1
    else await waitInQueue(this.#waitingReads)
    try {
      return await run()
    } finally {
      this.#activeReadCount -= 1
      this.#startNextWrite()
    }
  }

  /** Runs a batch while no snapshot is open. */
  async write<T>(run: () => Promise<T>): Promise<T> {
    if (this.isFree && this.#activeReadCount === 0) this.#isWriting = true
    else await waitInQueue(this.#waitingWrites)
    const notifyWriteEnded = this.observer?.()
    try {
      return await run()
    } finally {
      notifyWriteEnded?.()
      this.#isWriting = false
      // Reads that arrived during this batch go before the next batch.
      const readsToWake = this.#waitingReads
      this.#waitingReads = []
      this.#activeReadCount += readsToWake.length
      for (const { wake } of readsToWake) wake()
      this.#startNextWrite()
    }
  }

  #startNextWrite(): void {
    if (this.#activeReadCount > 0 || this.#isWriting) return
    const nextWrite = this.#waitingWrites.shift()
    if (nextWrite === undefined) return
    this.#isWriting = true
    nextWrite.wake()
  }
}

/**
 * Queues the caller, and resolves when the caller has the lock. The code that releases the lock has by then
 * already marked the lock as taken by this caller.
 */
function waitInQueue(waiters: LockWaiter[]): Promise<void> {
  const { promise, resolve } = Promise.withResolvers<void>()
  waiters.push({ wake: resolve })
  return promise
}
