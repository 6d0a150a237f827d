// Saves the counts of `PrefixUsageCache` in local rows, so that apply need not count every user's keys again after
// a restart (`safety.md`, rule 33).
//
// A wrong count would make members diverge. So each batch also writes a stamp, which has the digest of the state
// and the sum of the hashes of these rows. If a row is lost or corrupt, or an older version has applied entries
// since, the stamp does not match, and all counts are discarded.

import { RowSum } from '../engine/digest.ts'
import type { Rows } from '../engine/level.ts'
import type { Row } from '../engine/overlay.ts'
import { tableCodec, text, u8, u48 } from '../rows/layout.ts'
import { hashRow } from '../rows/row-hash.ts'
import { savedUsageRange } from '../rows/row-keys.ts'
import type { Digest, SealedRow } from '../rows/rows.ts'

/** Unless `isComplete`, the count stopped early, and the prefix has more than `keys` keys. */
export type PrefixUsage = { keys: number; bytes: number; readonly isComplete: boolean }

type UsageByPrefix = ReadonlyMap<string, Readonly<PrefixUsage>>

const format = 1
const stampKey = savedUsageRange.gte
const usageRows = tableCodec(stampKey, { prefix: text('latin1') }, format, {
  keys: u48,
  bytes: u48,
  complete: u8,
})

export class SavedUsage {
  readonly #savedByPrefix = new Map<string, PrefixUsage>()
  readonly #changedPrefixes = new Set<string>()
  #sum = new RowSum()

  /** Reads the counts that belong to the state with this digest. The next batch deletes any other counts. */
  static async load(database: Rows, digest: Digest): Promise<SavedUsage> {
    const saved = new SavedUsage()
    const rows = await database.iterator({ gt: stampKey, lt: savedUsageRange.lt }).all()
    if (rows.length === 0) return saved
    for (const [key, value] of rows) saved.#sum.add(hashRow(key, value))
    const stamp = await database.get(stampKey)
    if (stamp !== undefined && saved.#stampOf(digest).equals(stamp)) {
      for (const [key, value] of rows) {
        const { prefix, keys, bytes, complete } = usageRows.decode(key, value)
        saved.#savedByPrefix.set(prefix, { keys, bytes, isComplete: complete === 1 })
      }
    } else {
      saved.#sum = new RowSum()
      for (const [key] of rows) saved.markChanged(usageRows.readKey(key).prefix)
    }
    return saved
  }

  /** The counts as of the last batch. */
  get usageByPrefix(): UsageByPrefix {
    return this.#savedByPrefix
  }

  /** Call this whenever the count of a prefix is added, changed or dropped. */
  markChanged(prefix: string): void {
    this.#changedPrefixes.add(prefix)
  }

  /** Returns the rows for the next batch, which writes the state with this digest and these counts. */
  takeDirtyRows(usageByPrefix: UsageByPrefix, digest: Digest): readonly Row[] {
    const rows = [...this.#changedPrefixes].map((prefix) => this.#replace(prefix, usageByPrefix.get(prefix)))
    this.#changedPrefixes.clear()
    if (this.#savedByPrefix.size > 0) rows.push({ key: stampKey, value: this.#stampOf(digest) })
    return rows
  }

  #replace(prefix: string, usage: Readonly<PrefixUsage> | undefined): Row {
    const previousUsage = this.#savedByPrefix.get(prefix)
    if (previousUsage !== undefined) {
      const { key, value } = rowOf(prefix, previousUsage)
      this.#sum.remove(hashRow(key, value))
    }
    // A user without keys leaves no row behind. Deletes can take an incomplete count below zero.
    if (usage === undefined || usage.keys <= 0) {
      this.#savedByPrefix.delete(prefix)
      return { key: usageRows.keyOf({ prefix }), value: undefined }
    }
    const row = rowOf(prefix, usage)
    this.#sum.add(hashRow(row.key, row.value))
    this.#savedByPrefix.set(prefix, { ...usage })
    return row
  }

  #stampOf({ index, digest }: Digest): Buffer {
    return Buffer.from(`${format} ${index} ${digest} ${this.#sum.hex}`)
  }
}

function rowOf(prefix: string, { keys, bytes, isComplete }: Readonly<PrefixUsage>): SealedRow {
  // The bytes of an incomplete count decide nothing, and may be negative.
  return usageRows.encode({ prefix, keys, bytes: isComplete ? bytes : 0, complete: isComplete ? 1 : 0 })
}
