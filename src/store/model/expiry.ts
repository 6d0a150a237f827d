// Expiry. A key expires by the log times alone, so that it expires at the same entry on every member.

import { supports } from './features.ts'

/**
 * Everything that expires at the returned log time or before has expired. `version`: the highest version of all commands applied. Without
 * `exactExpiry` a record exists until an `expire` removes it (`safety.md`, rule 23).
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

/** Whether a record or a token has expired. Its row may still exist. `by` is the result of `expiryCutoff`. */
export function isExpired({ expires }: { readonly expires?: number | undefined }, by: number): boolean {
  return expires !== undefined && expires <= by
}

/**
 * The time at which the next record expires, or an earlier time. It is known without a read of the disk, because most reads only need to
 * know that nothing has expired. The outcomes of commands never depend on it.
 */
export class NextExpiry {
  #earliest = 0
  /** The earliest expiry of the records written while the disk is being read. */
  #written = Number.POSITIVE_INFINITY
  #scans = 0
  #writes = 0

  /** Nothing expires before this time. 0 until the disk has been read. */
  get earliest(): number {
    return this.#earliest
  }

  /** How many records that expire were written since the last call. */
  takeWrites(): number {
    const writes = this.#writes
    this.#writes = 0
    return writes
  }

  /** Called when a record that expires at this time is written. */
  wrote(expires: number): void {
    this.#writes += 1
    this.#earliest = Math.min(this.#earliest, expires)
    this.#written = Math.min(this.#written, expires)
  }

  /**
   * Called before the disk is read, because that read may miss records that are written meanwhile. Call the returned function with the
   * earliest expiry found, or with infinity if nothing expires.
   */
  beginScan(): (found: number) => void {
    if (this.#scans === 0) this.#written = Number.POSITIVE_INFINITY
    this.#scans += 1
    return (found) => {
      this.#scans -= 1
      this.#earliest = Math.min(found, this.#written)
    }
  }
}
