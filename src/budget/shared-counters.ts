// The counters of one pool, in memory that all threads share. Each thread writes only its own row of
// counters. So no lock is needed, and a thread that dies cannot block the others. The thread that replaces a
// dead thread clears the dead thread's row.

/**
 * A share is the most that one token may reserve from a pool. Shared memory has a fixed size, so tokens are
 * hashed into this many share buckets. Tokens in the same bucket count against one share.
 */
const shareBucketCount = 4096

/**
 * Queues are identified by number. Each share bucket has a queue with the bucket's number. These two further
 * queues are for the pool's free space, and for its overdraft: the extra capacity that one reservation at a
 * time may use.
 */
export const poolSpaceQueueNumber = shareBucketCount
export const overdraftQueueNumber = shareBucketCount + 1

// The indexes of the shared counters that every thread may write. These counters come first in the array,
// followed by one row of counters for each thread.
const changeCounterIndex = 0
const arrivalCounterIndex = 1
const overdraftLockIndex = 2
const firstThreadRowOffset = 3
// Each thread's row of counters has four parts, in this order. First comes the amount that the thread has
// reserved for each share bucket (a hash bucket of tokens). Second is the sum of these amounts. Third is the
// amount that the thread uses of the overdraft, the extra capacity that the pool lends to one reservation at
// a time. Last, for each queue, comes the arrival number of the thread's first waiter. Arrival numbers tell
// which thread's waiter came first.
const totalReservedOffset = shareBucketCount
const overdraftInUseOffset = shareBucketCount + 1
const firstWaiterArrivalsOffset = shareBucketCount + 2
const countersPerThread = firstWaiterArrivalsOffset + overdraftQueueNumber + 1

export function shareBucketOf(owner: string): number {
  let hash = 0
  for (let at = 0; at < owner.length; at++) hash = (Math.imul(hash, 31) + owner.charCodeAt(at)) | 0
  return (hash >>> 0) % shareBucketCount
}

export class SharedCounters {
  readonly #counters: Int32Array<SharedArrayBuffer>
  readonly #thisThreadRowOffset: number

  /** Allocates the shared memory of one pool for this many threads. */
  static allocateMemory(threads: number): SharedArrayBuffer {
    return new SharedArrayBuffer(
      (firstThreadRowOffset + threads * countersPerThread) * Int32Array.BYTES_PER_ELEMENT,
    )
  }

  /**
   * `thread` counts from 0. The constructor releases everything that an earlier thread with this number had
   * reserved.
   */
  constructor(memory = SharedCounters.allocateMemory(1), thread = 0) {
    this.#counters = new Int32Array(memory)
    this.#thisThreadRowOffset = firstThreadRowOffset + thread * countersPerThread
    this.#counters.fill(0, this.#thisThreadRowOffset, this.#thisThreadRowOffset + countersPerThread)
    this.returnOverdraft()
    this.notifyOfChange()
  }

  /**
   * The amount that all threads have reserved, not counting the one reservation that uses the pool's
   * overdraft.
   */
  get totalReserved(): number {
    return this.#sumOverThreads(totalReservedOffset)
  }

  get threadCount(): number {
    return (this.#counters.length - firstThreadRowOffset) / countersPerThread
  }

  get overdraftInUse(): number {
    return this.#sumOverThreads(overdraftInUseOffset)
  }

  reservedBy(shareBucket: number): number {
    return this.#sumOverThreads(shareBucket)
  }

  addReserved(shareBucket: number, amount: number): void {
    Atomics.add(this.#counters, this.#thisThreadRowOffset + shareBucket, amount)
    Atomics.add(this.#counters, this.#thisThreadRowOffset + totalReservedOffset, amount)
  }

  /** Claims the overdraft for this thread. Returns false if a reservation on any thread already has it. */
  takeOverdraft(): boolean {
    return Atomics.compareExchange(this.#counters, overdraftLockIndex, 0, this.#thisThreadRowOffset) === 0
  }

  setOverdraftInUse(amount: number): void {
    Atomics.store(this.#counters, this.#thisThreadRowOffset + overdraftInUseOffset, amount)
  }

  returnOverdraft(): void {
    this.setOverdraftInUse(0)
    Atomics.compareExchange(this.#counters, overdraftLockIndex, this.#thisThreadRowOffset, 0)
  }

  /**
   * Returns the next arrival number, a sequence number that orders waiters across threads. The value 0 is
   * reserved for "no waiter". So arrival numbers are odd, and stay different from 0 when the counter wraps
   * around.
   */
  nextArrivalNumber(): number {
    return Atomics.add(this.#counters, arrivalCounterIndex, 2) | 1
  }

  /**
   * Publishes the arrival number of this thread's first waiter in a queue to the other threads. 0 means no
   * waiter.
   */
  publishFirstArrivalNumber(queueNumber: number, arrivalNumber = 0): void {
    if (
      Atomics.exchange(
        this.#counters,
        this.#thisThreadRowOffset + firstWaiterArrivalsOffset + queueNumber,
        arrivalNumber,
      ) !== arrivalNumber
    )
      this.notifyOfChange()
  }

  /**
   * Whether any thread has a waiter in this queue. With `before`, only waiters with an earlier arrival number
   * count.
   */
  hasWaiter(queueNumber: number, before?: number): boolean {
    for (
      let at = firstThreadRowOffset + firstWaiterArrivalsOffset + queueNumber;
      at < this.#counters.length;
      at += countersPerThread
    ) {
      const arrivalNumber = Atomics.load(this.#counters, at)
      if (arrivalNumber !== 0 && (before === undefined || ((arrivalNumber - before) | 0) < 0)) return true
    }
    return false
  }

  notifyOfChange(): void {
    Atomics.add(this.#counters, changeCounterIndex, 1)
    Atomics.notify(this.#counters, changeCounterIndex)
  }

  /** Resolves after the next `notifyOfChange` of any thread. */
  async waitForChange(): Promise<void> {
    await Atomics.waitAsync(
      this.#counters,
      changeCounterIndex,
      Atomics.load(this.#counters, changeCounterIndex),
    ).value
  }

  #sumOverThreads(offset: number): number {
    let sum = 0
    for (let at = firstThreadRowOffset + offset; at < this.#counters.length; at += countersPerThread)
      sum += Atomics.load(this.#counters, at)
    return sum
  }
}
