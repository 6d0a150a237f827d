// Verifies the rows that an interrupted run of an import has written, because somebody may have undone that run.
// It sets missing keys again, but overwrites none, because an application's write looks just like a revert.

import { defaultContentType } from '../../protocol/rest.ts'
import type { JsonBody } from '../client/api-requests.ts'
import type { ImportRow } from './rows.ts'
import type { ImportTarget, TargetOptions } from './target.ts'

/** The bound of each set of keys. Beyond it, a key that occurs in several rows may be reported as changed. */
const maxRememberedKeys = 100_000

type Target = Pick<ImportTarget, 'fullKeyOf' | 'readKeys' | 'writeRows'>

export class EarlierRows {
  readonly #target: Target
  readonly #keepsExistingKeys: boolean
  readonly #changedKeys = new Set<string>()
  /** The missing keys that this run has set. A later row of such a key may overwrite it. */
  readonly #recreatedKeys = new Set<string>()
  #recreatedCount = 0

  constructor(target: Target, { ifAbsent }: TargetOptions) {
    this.#target = target
    this.#keepsExistingKeys = ifAbsent === true
  }

  /** The keys that differ from their last row so far, as `store:key`. Always empty with `--if-absent`. */
  get changedKeys(): readonly string[] {
    return [...this.#changedKeys]
  }

  get recreatedCount(): number {
    return this.#recreatedCount
  }

  /** Verifies unexpired rows, in the source's order. Returns how many of them `--if-absent` has skipped. */
  async verify(rows: readonly ImportRow[]): Promise<number> {
    // The last row of a key decides, or with `--if-absent` the first.
    const orderedRows = this.#keepsExistingKeys ? rows.toReversed() : rows
    const decidingRows = [...new Map(orderedRows.map((row) => [this.#target.fullKeyOf(row), row])).values()]
    const comparison = await this.#compare(decidingRows)
    const { missing = [] } = comparison
    let { differing = [] } = comparison
    // An application may create a key between the read and the write.
    if ((await this.#target.writeRows(missing, { ifAbsent: true })) > 0)
      differing = [...differing, ...((await this.#compare(missing)).differing ?? [])]
    const differingRows = new Set(differing)
    const recreatedRows = missing.filter((row) => !differingRows.has(row))
    this.#recreatedCount += recreatedRows.length
    if (this.#keepsExistingKeys) return rows.length - decidingRows.length + differing.length

    this.recordWritten(decidingRows)
    const { own = [], changed = [] } = Object.groupBy(differing, (row) =>
      this.#recreatedKeys.has(this.#target.fullKeyOf(row)) ? 'own' : 'changed',
    )
    await this.#target.writeRows(own)
    this.#remember(this.#changedKeys, changed)
    this.#remember(this.#recreatedKeys, recreatedRows)
    return 0
  }

  /** Takes note that the keys of these rows are as the source wants them. */
  recordWritten(rows: readonly ImportRow[]): void {
    // A full set must stay full, because it may have left out a changed key.
    if (this.#changedKeys.size === 0 || this.#changedKeys.size === maxRememberedKeys) return
    for (const row of rows) this.#changedKeys.delete(this.#target.fullKeyOf(row))
  }

  async #compare(rows: readonly ImportRow[]) {
    const storedKeys = await this.#target.readKeys(rows)
    return Object.groupBy(rows, (row, index) => {
      const stored = storedKeys[index]
      if (stored === undefined) return 'missing'
      return holdsRow(stored, row) ? 'equal' : 'differing'
    })
  }

  #remember(keys: Set<string>, rows: readonly ImportRow[]): void {
    for (const row of rows.slice(0, maxRememberedKeys - keys.size)) keys.add(this.#target.fullKeyOf(row))
  }
}

/**
 * Whether the result of a `get` is what this row sets. Only an export has exact times of expiry, because other
 * sources may count from the import.
 */
function holdsRow(stored: JsonBody, { entry, isExported }: ImportRow): boolean {
  const { value, contentType, ttl = 'none', expires } = entry
  const doesExpire = ttl !== 'none' || expires !== undefined
  return (
    stored['value'] instanceof Uint8Array &&
    Buffer.compare(stored['value'], value) === 0 &&
    stored['contentType'] === (contentType || defaultContentType) &&
    (isExported && ttl === 'none' ? stored['expires'] === expires : 'expires' in stored === doesExpire)
  )
}
