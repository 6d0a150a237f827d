// Reads the keys that have changed after a revision, in the order of the keys: what a revert needs, and the list of deleted keys.

import { isExpired } from '../commands/expiry.ts'
import type { KeyPrefix } from '../list.ts'
import {
  type ChangedKeyRow,
  type ChangedKeysPage,
  type ChangedKeysQuery,
  historyPageBytes,
} from '../past-types.ts'
import { changeKey, successorOf } from '../rows/past-keys.ts'
import type { StoredChange } from '../rows/past-rows.ts'
import { narrowed, type RecordRange } from '../rows/record-range.ts'
import { keyOfRecord, recordKey, recordsWith } from '../rows/rows.ts'
import { type InView, type KeyChanges, nextReadSize, type PastView } from './past-view.ts'

/** A page ends after so many reads, even if it is empty. */
const maxReads = 64

/** What the changes of one key up to the revision `through` say about the token `by`. */
type Authorship = { first: StoredChange | undefined; changedByOthers: boolean; through: number }

export async function readChangedKeys(
  inView: InView,
  part: KeyPrefix,
  query: ChangedKeysQuery,
): Promise<ChangedKeysPage> {
  const { from } = query
  const after = await inView(async (view) =>
    from === undefined ? view.header.since : view.resolve(from, query.fromField ?? 'from'),
  )
  const reader = new ChangedKeysReader(part, query, after)
  for (let reads = 1; ; reads++) {
    const revision = await inView((view) => reader.read(view).then(() => view.meta.revision))
    if (reader.isEnd || reader.isFull || (reads >= maxReads && !reader.isWithinKey))
      return { keys: reader.keys, next: reader.isEnd ? undefined : reader.last, revision, from: after }
  }
}

class ChangedKeysReader {
  readonly keys: ChangedKeyRow[] = []
  isEnd = false
  /** The last key that was looked at. */
  last: Uint8Array | undefined
  readonly #part: KeyPrefix
  readonly #query: ChangedKeysQuery
  #after: number
  #bytes = 0
  #readSize = 256
  /** A key with more changes than one read takes. */
  #unfinished: { readonly rowKey: Buffer; readonly authorship: Authorship } | undefined

  constructor(part: KeyPrefix, query: ChangedKeysQuery, after: number) {
    this.#part = part
    this.#query = query
    this.#after = after
    this.last = query.after
  }

  get isFull(): boolean {
    return this.keys.length >= this.#query.limit || this.#bytes > historyPageBytes
  }

  get isWithinKey(): boolean {
    return this.#unfinished !== undefined
  }

  async read(view: PastView): Promise<void> {
    if (this.#query.from === undefined) this.#after = view.header.since
    view.checkKept(this.#after, this.#query.fromField ?? 'from')
    const { keys, isEnd } =
      this.#unfinished === undefined
        ? await view.changesByKey(this.#range(), { after: this.#after, limit: this.#readSize })
        : { keys: [{ rowKey: this.#unfinished.rowKey, rows: undefined }], isEnd: false }
    this.#readSize = nextReadSize(keys.length)
    const changed = keys.filter(({ rows }) => rows?.length !== 0)
    await view.load(changed.flatMap(({ rows = [] }) => rows))
    const records = await view.current(changed.map(({ rowKey }) => rowKey))
    for (const [at, changes] of changed.entries()) {
      if (this.isFull) return
      const { rowKey } = changes
      const last = await view.change('last', changes, this.#after)
      const { first, changedByOthers = false } = await this.#select(view, changes, last)
      if (this.isWithinKey) return
      this.last = keyOfRecord(rowKey).subarray(this.#part.prefix.length)
      if (first === undefined || last === undefined) continue
      const record = records[at]
      const exists = record !== undefined && !isExpired(record.head, view.meta.time)
      const before = first.before && (await view.versionOf(rowKey, first.before, this.#query.values))
      const current = exists ? await view.versionOf(rowKey, record, false) : undefined
      const { type, revision, time, by } = last
      this.keys.push({ key: this.last, before, current, last: { type, revision, time, by }, changedByOthers })
      this.#bytes += rowKey.length + (before?.value?.length ?? 0)
    }
    this.isEnd = isEnd
  }

  /** `first` is the change whose replaced version the query asks for; undefined if the key does not match. */
  async #select(
    view: PastView,
    changes: KeyChanges,
    last: StoredChange | undefined,
  ): Promise<Partial<Authorship>> {
    const { by, deleted } = this.#query
    if (deleted === true)
      return last?.type !== 'set' && (by === undefined || last?.by === by) ? { first: last } : {}
    if (by === undefined) return { first: await view.change('first', changes, this.#after) }
    const { rowKey } = changes
    const earlier = this.#unfinished?.authorship
    const authorship = earlier ?? { first: undefined, changedByOthers: false, through: this.#after }
    const { rows, isEnd } =
      changes.rows === undefined
        ? await view.rows(
            { gt: changeKey(rowKey, authorship.through), lt: changeKey(successorOf(rowKey), 0) },
            1000,
          )
        : { rows: changes.rows, isEnd: true }
    addAuthors(authorship, await view.load(rows), by)
    this.#unfinished = isEnd || authorship.changedByOthers ? undefined : { rowKey, authorship }
    if (earlier?.first === undefined || this.isWithinKey) return authorship
    // Read again, because the change may have been purged or trimmed since an earlier read.
    view.checkKept(earlier.first.revision - 1, this.#query.fromField ?? 'from')
    return { ...authorship, first: await view.change('first', changes, earlier.first.revision - 1) }
  }

  #range(): RecordRange {
    const { store, prefix: namespace } = this.#part
    const { key, prefix = new Uint8Array() } = this.#query
    const beyond = (key: Uint8Array | undefined) =>
      key && successorOf(recordKey(store, Buffer.concat([namespace, key])))
    return narrowed(
      recordsWith(store, Buffer.concat([namespace, key ?? prefix])),
      beyond(this.last),
      beyond(key),
    )
  }
}

function addAuthors(authorship: Authorship, changes: readonly StoredChange[], by: string): void {
  for (const change of changes) {
    if (change.by === by) authorship.first ??= change
    else if (authorship.first !== undefined && change.by !== undefined) authorship.changedByOthers = true
    authorship.through = change.revision
  }
}
