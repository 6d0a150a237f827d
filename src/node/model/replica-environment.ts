// The randomness and load measurement that a replica gets from its host, and the limits of its queues. The
// simulator injects its own.

/** A replica's source of randomness and of event-loop load. Its time comes from a `Clock`. */
export type ReplicaEnvironment = {
  /** Returns a number from 0 (inclusive) to 1 (exclusive). */
  readonly random: () => number
  /** Returns how long the event loop has been busy since it started, in milliseconds. */
  readonly eventLoopBusyMs: () => number
  /** Returns the bytes read from the disk since the process started. A simulated disk does not count them. */
  readonly diskBytesRead?: () => number
  /**
   * Overrides of the default queue limits. The simulator uses smaller limits, so that its runs reach them.
   */
  readonly bounds?: Partial<QueueBounds>
}

/** The limits of a replica's queues, in bytes or in reads (`safety.md`, rule 25). */
export type QueueBounds = {
  /** The maximum total size of the commands in one log entry. A single command may be larger. */
  readonly entryBytes: number
  readonly appendBytes: number
  readonly windowBytes: number
  /** The maximum total size of the commands that wait to enter the log. */
  readonly waitingBytes: number
  /** The maximum total size of the unapplied entries. Above it the leader appends no more entries. */
  readonly unappliedBytes: number
  readonly applyBytes: number
  readonly cacheBytes: number
  readonly waitingReads: number
}

const MiB = 1024 * 1024

export const defaultBounds: QueueBounds = {
  entryBytes: MiB,
  appendBytes: MiB,
  windowBytes: 8 * MiB,
  waitingBytes: 32 * MiB,
  unappliedBytes: 32 * MiB,
  applyBytes: 4 * MiB,
  cacheBytes: 16 * MiB,
  waitingReads: 100_000,
}
