// The reference model of a store's history: a list of all its changes. A past state is computed by replaying
// that list.

import type { StoreDefinition } from '../../../src/store/model/stores.ts'

export type PastRecord = {
  readonly value: string
  readonly contentType: string
  readonly revision: number
  readonly expires: number | undefined
}

export type PastChange = {
  readonly key: string
  readonly type: string
  readonly revision: number
  readonly time: number
  readonly by: string | undefined
  readonly before: PastRecord | undefined
  readonly after: PastRecord | undefined
}

/** A revision, or a log time. */
export type LogPoint = { readonly revision: number } | { readonly time: number }

export class HistoryModel {
  readonly changes: PastChange[] = []
  /** Each point at which the history was turned on. A lagging node may still read from an earlier start. */
  readonly begins = [{ revision: 0, time: 0 }]
  /** The revision of the command that created the store. */
  createdAt = 0
  /**
   * A trim may have removed the changes up to this revision. The model has only this bound, because it does
   * not know the sizes of rows.
   */
  trimmable = 0
  /** For each purged key: the revision below which its values are purged. */
  readonly #purged = new Map<string, number>()

  trim({ history = 0, historyBytes }: StoreDefinition, time: number, maxBytes: number): void {
    const isBounded = historyBytes !== undefined || maxBytes < 2 ** 20
    const last = this.changes.findLast((change) => isBounded || change.time < time - history)
    this.trimmable = Math.max(this.trimmable, last?.revision ?? 0)
  }

  purge(key: string): void {
    this.#purged.set(key, this.changes.findLast((change) => change.key === key)?.revision ?? 0)
  }

  isPurged(key: string, { revision }: PastRecord): boolean {
    return revision < (this.#purged.get(key) ?? 0)
  }

  /**
   * Returns the keys that existed at a point, in order, including purged keys. Each version has the last
   * expiry that it was given, which may only be known from the current record in `present`.
   */
  at(point: LogPoint, present: ReadonlyMap<string, PastRecord>): (readonly [string, PastRecord])[] {
    const records = new Map<string, PastRecord>()
    let time =
      'time' in point
        ? point.time
        : (this.begins.findLast(({ revision }) => revision <= point.revision)?.time ?? 0)
    const renew = (key: string, record: PastRecord | undefined) => {
      if (record !== undefined && records.get(key)?.revision === record.revision) records.set(key, record)
    }
    for (const change of this.changes) {
      if ('time' in point ? change.time > point.time : change.revision > point.revision) {
        renew(change.key, change.before)
        continue
      }
      time = Math.max(time, change.time)
      if (change.after === undefined) records.delete(change.key)
      else records.set(change.key, change.after)
    }
    for (const [key, record] of present) renew(key, record)
    return [...records]
      .filter(([, { expires }]) => expires === undefined || expires > time)
      .sort(([a], [b]) => (a < b ? -1 : 1))
  }
}
