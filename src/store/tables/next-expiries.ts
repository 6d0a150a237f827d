// Keeps the head of the expiry index in memory. Each moved expiry leaves a deleted row in LevelDB, and an iterator
// steps over all of those before the next live row. So a scan begins where the last one has ended, and the records
// that expire earlier are kept here. The outcomes of commands never depend on this.

import { rowName } from '../rows/record.ts'
import { keyOfRecord, recordKey, storeNumberOfRecord } from '../rows/row-keys.ts'
import type { ExpiryRow } from '../rows/rows.ts'

type Expiry = Pick<ExpiryRow, 'expires' | 'revision'>
type NamedExpiry = readonly [recordName: string, expiry: Expiry]

/** The rows from the start of a scan. They include every record that expires before `end`. */
export type ScannedExpiries = { readonly rows: readonly ExpiryRow[]; readonly end: number }

/** Holds the results of two scans. */
const maxRecords = 2048

export class NextExpiries {
  /** Exactly the records that expire before `#scanStart`. */
  readonly #records = new Map<string, Expiry>()
  /** For each running scan, the changes that it may miss. */
  readonly #changesDuringScans = new Set<Map<string, Expiry | undefined>>()
  #scanStart = 0
  #earliestExpiry = 0
  #ttlWriteCount = 0

  /** No record expires before this time. */
  get earliestExpiry(): number {
    return this.#earliestExpiry
  }

  /** Returns how many records with an expiry were written since the last call. */
  takeWriteCount(): number {
    const writeCount = this.#ttlWriteCount
    this.#ttlWriteCount = 0
    return writeCount
  }

  /** Must be called with each change of the index. `expiry` is undefined if the record has left it. */
  recordChange(name: string, expiry: Expiry | undefined): void {
    if (expiry !== undefined) this.#ttlWriteCount += 1
    for (const changes of this.#changesDuringScans) changes.set(name, expiry)
    this.#set(name, expiry)
  }

  /** Returns up to `limit` expired records, earliest first. Calls `scan` unless all are in memory. */
  async findExpired(
    now: number,
    limit: number,
    scan: (start: number) => Promise<ScannedExpiries>,
  ): Promise<readonly ExpiryRow[]> {
    if (this.#earliestExpiry > now) return []
    const expired: NamedExpiry[] = []
    this.#earliestExpiry = this.#scanStart
    for (const [name, expiry] of this.#records) {
      this.#earliestExpiry = Math.min(this.#earliestExpiry, expiry.expires)
      if (expiry.expires <= now) expired.push([name, expiry])
    }
    const knownRows = expired.sort(inIndexOrder).slice(0, limit).map(rowOf)
    if (knownRows.length === limit || this.#scanStart > now) return knownRows
    const scannedRows = await this.#extend(scan)
    return [...knownRows, ...scannedRows.filter(({ expires }) => expires <= now)].slice(0, limit)
  }

  async #extend(scan: (start: number) => Promise<ScannedExpiries>): Promise<readonly ExpiryRow[]> {
    const start = this.#scanStart
    const changes = new Map<string, Expiry | undefined>()
    this.#changesDuringScans.add(changes)
    try {
      const { rows, end } = await scan(start)
      // Otherwise records before `start` may have been forgotten, or another scan has come further.
      if (this.#scanStart === start) {
        this.#scanStart = end
        for (const { store, key, expires, revision } of rows)
          this.#set(rowName(recordKey(store, key)), { expires, revision })
        for (const [name, expiry] of changes) this.#set(name, expiry)
      }
      return rows
    } finally {
      this.#changesDuringScans.delete(changes)
    }
  }

  #set(name: string, expiry: Expiry | undefined): void {
    if (expiry === undefined || expiry.expires >= this.#scanStart) {
      this.#records.delete(name)
      return
    }
    this.#records.set(name, expiry)
    this.#earliestExpiry = Math.min(this.#earliestExpiry, expiry.expires)
    if (this.#records.size > maxRecords) this.#forgetLaterHalf()
  }

  #forgetLaterHalf(): void {
    const times = Float64Array.from(this.#records.values(), ({ expires }) => expires).sort()
    this.#scanStart = times[maxRecords / 2] ?? 0
    for (const [name, { expires }] of this.#records)
      if (expires >= this.#scanStart) this.#records.delete(name)
  }
}

function inIndexOrder([leftName, left]: NamedExpiry, [rightName, right]: NamedExpiry): number {
  return left.expires - right.expires || (leftName < rightName ? -1 : 1)
}

function rowOf([name, expiry]: NamedExpiry): ExpiryRow {
  const key = Buffer.from(name, 'latin1')
  return { ...expiry, store: storeNumberOfRecord(key), key: keyOfRecord(key) }
}
