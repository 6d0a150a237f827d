// Decides whether a key has expired. Only the log time counts, so a key expires at the same entry on every
// member.

import { supports } from './features.ts'

/**
 * Returns the log time up to which records and tokens count as expired. `version` is the highest version
 * among all applied commands.
 *
 * Before the feature `exactExpiry`, a record stays visible after its expiry time until an `expire` command
 * removes it. The result is then 0, so that nothing counts as expired (`safety.md`, rule 23).
 */
export function expiryCutoff({
  version,
  logTime,
}: {
  readonly version: number
  readonly logTime: number
}): number {
  return supports(version, 'exactExpiry') ? logTime : 0
}

/**
 * Whether a record or a token has expired. Its row may still exist. `cutoff` is the result of `expiryCutoff`.
 */
export function isExpired({ expires }: { readonly expires?: number | undefined }, cutoff: number): boolean {
  return expires !== undefined && expires <= cutoff
}

/**
 * Tracks a lower bound for the time at which the next record expires. The leader looks for expired records
 * every second, and usually finds none. While the bound is in the future, the leader can skip that read of
 * the disk. The outcomes of commands never depend on the bound.
 */
export class NextExpiryTracker {
  #earliestExpiry = 0
  /** The earliest expiry among the records that were written during a running scan of the disk. */
  #earliestExpiryWrittenDuringScan = Number.POSITIVE_INFINITY
  #runningScans = 0
  #ttlWriteCount = 0

  /** No record expires before this time. It is 0 until the first scan of the disk has finished. */
  get earliestExpiry(): number {
    return this.#earliestExpiry
  }

  /** Returns how many records with an expiry were written since the last call. */
  takeWriteCount(): number {
    const writeCount = this.#ttlWriteCount
    this.#ttlWriteCount = 0
    return writeCount
  }

  /** Called when a record that expires at this time is written. */
  recordWrite(expires: number): void {
    this.#ttlWriteCount += 1
    this.#earliestExpiry = Math.min(this.#earliestExpiry, expires)
    this.#earliestExpiryWrittenDuringScan = Math.min(this.#earliestExpiryWrittenDuringScan, expires)
  }

  /**
   * Call this before scanning the disk for the earliest expiry. Then call the returned function with the
   * earliest expiry found, or with infinity if nothing expires. The scan may miss records that are written
   * while it runs, so the tracker takes their expiries into account too.
   */
  beginScan(): (earliestFound: number) => void {
    if (this.#runningScans === 0) this.#earliestExpiryWrittenDuringScan = Number.POSITIVE_INFINITY
    this.#runningScans += 1
    return (earliestFound) => {
      this.#runningScans -= 1
      this.#earliestExpiry = Math.min(earliestFound, this.#earliestExpiryWrittenDuringScan)
    }
  }
}
