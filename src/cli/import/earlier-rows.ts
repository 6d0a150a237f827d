// Verifies the rows that an interrupted run of an import has written, because somebody may have undone that run.
// It overwrites no key, because an application's write looks just like a revert. So does a delete, and missing keys
// are therefore set again only if the whole run was undone.

import { defaultContentType } from '../../protocol/rest.ts'
import type { JsonBody } from '../client/api-requests.ts'
import type { ImportRow } from './rows.ts'
import type { ImportTarget, TargetOptions } from './target.ts'

/** The bound of each set of keys. Beyond it, a key that occurs in several rows may be reported as changed. */
const maxRememberedKeys = 100_000

/** Each election moves the `expires` of all keys by some milliseconds (rule 23), which is no change of a key. */
const expiryToleranceMs = 1000

type Target = Pick<ImportTarget, 'fullKeyOf' | 'readKeys' | 'writeRows'>

/** Whether the key of any of these rows is as that row has set it. */
export async function hasIntactRow(target: Target, rows: readonly ImportRow[]): Promise<boolean> {
  return (await compare(target, rows)).equal !== undefined
}

export class EarlierRows {
  readonly #target: Target
  readonly #keepsExistingKeys: boolean
  readonly #isUndone: boolean
  readonly #changedKeys = new Set<string>()
  /** The missing keys that this run has set. A later row of such a key may overwrite it. */
  readonly #recreatedKeys = new Set<string>()
  #recreatedCount = 0

  constructor(
    target: Target,
    { ifAbsent, isUndone }: TargetOptions & { readonly isUndone: true | undefined },
  ) {
    this.#target = target
    this.#keepsExistingKeys = ifAbsent === true
    this.#isUndone = isUndone === true
  }

  /** The keys that differ from their last row so far, as `store:key`. With `--if-absent`, only missing keys. */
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
    const rowByKey = new Map(orderedRows.map((row) => [this.#target.fullKeyOf(row), row]))
    const decidingRows = rows.filter((row) => rowByKey.get(this.#target.fullKeyOf(row)) === row)
    const comparison = await compare(this.#target, decidingRows)
    const { missing = [] } = comparison
    let { differing = [] } = comparison
    const rowsToSet = this.#isUndone ? missing : []
    // An application may create a key between the read and the write.
    if ((await this.#target.writeRows(rowsToSet, { ifAbsent: true })) > 0)
      differing = [...differing, ...((await compare(this.#target, rowsToSet)).differing ?? [])]
    const differingRows = new Set(differing)
    const recreatedRows = rowsToSet.filter((row) => !differingRows.has(row))
    this.#recreatedCount += recreatedRows.length
    this.recordWritten(decidingRows)
    if (!this.#isUndone) this.#remember(this.#changedKeys, missing)
    if (this.#keepsExistingKeys) return rows.length - decidingRows.length + differing.length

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

  #remember(keys: Set<string>, rows: readonly ImportRow[]): void {
    for (const row of rows.slice(0, maxRememberedKeys - keys.size)) keys.add(this.#target.fullKeyOf(row))
  }
}

async function compare(target: Target, rows: readonly ImportRow[]) {
  const storedKeys = await target.readKeys(rows)
  return Object.groupBy(rows, (row, index) => {
    const stored = storedKeys[index]
    if (stored === undefined) return 'missing'
    return holdsRow(stored, row) ? 'equal' : 'differing'
  })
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
    (isExported && ttl === 'none' && expires !== undefined
      ? Math.abs(Date.parse(String(stored['expires'])) - Date.parse(expires)) <= expiryToleranceMs
      : 'expires' in stored === doesExpire)
  )
}
