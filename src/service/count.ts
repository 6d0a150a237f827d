// Counts the keys of a range and their bytes, in total and by prefix.

import { countLimits, type KeyCount, type PrefixCount } from '../protocol/levels.ts'
import { commonPrefix, type DelimiterOptions } from '../store/model/delimiters.ts'
import { type ItemOrMetadata, valueSize } from '../store/model/items.ts'
import type { KeyRange } from '../store/model/reads.ts'
import { checkDelimiters, checkLimit } from './limits.ts'
import type { Permit } from './permit.ts'
import type { Reads, Scan } from './reads.ts'

/** The range to count. The result lists the `limit` largest prefixes. */
export type CountQuery = Omit<KeyRange, 'store' | 'reverse'> & { readonly limit?: number | undefined }

/**
 * Counts the keys of a range at one revision. The counter loads no values, and keeps one page of keys in
 * memory at a time. The caller must close the counter.
 */
export class KeyCounter {
  readonly #scan: Scan
  readonly #delimiterOptions: DelimiterOptions
  readonly #maxPrefixes: number
  #keyCount = 0
  #totalBytes = 0
  /**
   * The prefix that is being counted, with its keys and bytes so far. Keys arrive sorted, so a prefix is
   * complete as soon as the next prefix begins.
   */
  #currentPrefix: { readonly prefix: Buffer; count: number; bytes: number } | undefined
  #largestPrefixes: PrefixCount[] = []

  /** Begins a count. Rejects with the same errors as `Reads.scan`. */
  static async open(reads: Reads, permit: Permit, query: CountQuery): Promise<KeyCounter> {
    const { delimiters, limit = countLimits.defaultPrefixes, ...range } = query
    permit.requireGrant('read', range.prefix ?? new Uint8Array())
    checkDelimiters(delimiters)
    checkLimit(limit, countLimits.prefixes)
    return new KeyCounter(await reads.scan(permit, range, { values: false }), query, limit)
  }

  private constructor(scan: Scan, grouping: DelimiterOptions, limit: number) {
    this.#scan = scan
    this.#delimiterOptions = grouping
    this.#maxPrefixes = limit
  }

  get revision(): number {
    return this.#scan.revision
  }

  get isShort(): boolean {
    return this.#scan.isShort
  }

  /** The number of keys that have been counted so far. */
  get countedKeys(): number {
    return this.#keyCount
  }

  /** Counts one page of keys. Resolves with the total if no page is left, and otherwise with undefined. */
  async countNextPage(): Promise<KeyCount | undefined> {
    const page = await this.#scan.next()
    if (page !== undefined) {
      for (const item of page) this.#countItem(item)
      return undefined
    }
    const totals = { count: this.#keyCount, bytes: this.#totalBytes, revision: this.revision }
    if (this.#delimiterOptions.delimiters === undefined) return totals
    this.#finishCurrentPrefix()
    this.#keepLargestPrefixes()
    return { ...totals, prefixes: this.#largestPrefixes }
  }

  /** Counts all remaining pages, and closes the counter. */
  async countToEnd(): Promise<KeyCount> {
    try {
      for (;;) {
        const result = await this.countNextPage()
        if (result !== undefined) return result
      }
    } finally {
      await this.close()
    }
  }

  close(): Promise<void> {
    return this.#scan.close()
  }

  #countItem(item: ItemOrMetadata): void {
    const keyAndValueBytes = item.key.length + valueSize(item)
    this.#keyCount += 1
    this.#totalBytes += keyAndValueBytes
    const prefix = commonPrefix(item.key, this.#delimiterOptions)
    if (prefix === undefined) return
    if (this.#currentPrefix?.prefix.equals(prefix) === false) this.#finishCurrentPrefix()
    this.#currentPrefix ??= { prefix, count: 0, bytes: 0 }
    this.#currentPrefix.count += 1
    this.#currentPrefix.bytes += keyAndValueBytes
  }

  #finishCurrentPrefix(): void {
    if (this.#currentPrefix === undefined) return
    this.#largestPrefixes.push({ ...this.#currentPrefix, prefix: this.#currentPrefix.prefix.toString() })
    this.#currentPrefix = undefined
    if (this.#largestPrefixes.length >= 2 * this.#maxPrefixes) this.#keepLargestPrefixes()
  }

  /**
   * Keeps only the prefixes with the most bytes. The sort is stable, so prefixes of equal size stay in byte
   * order.
   */
  #keepLargestPrefixes(): void {
    this.#largestPrefixes = this.#largestPrefixes
      .sort((left, right) => right.bytes - left.bytes)
      .slice(0, this.#maxPrefixes)
  }
}
