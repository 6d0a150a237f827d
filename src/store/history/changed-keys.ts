// Reads the keys that have changed after a revision, in key order. A revert and the list of deleted keys use
// it.

import { TrivetError } from '../../protocol/errors.ts'
import { asBuffer } from '../../runtime/bytes.ts'
import { isExpired } from '../model/expiry.ts'
import {
  type ChangedKeyRow,
  type ChangedKeysPage,
  type ChangedKeysQuery,
  historyPageBytes,
} from '../model/history.ts'
import { isAuthor, nameOfAuthor } from '../model/identity.ts'
import type { KeyPrefix } from '../model/namespaces.ts'
import { successorOf } from '../rows/history-keys.ts'
import { rowName } from '../rows/record.ts'
import { narrowRange, type RecordRange } from '../rows/record-range.ts'
import { keyOfRecord, recordKey, recordRangeWithPrefix } from '../rows/row-keys.ts'
import { overlappingTombstones } from '../rows/tombstone.ts'
import {
  type FoundChange,
  type HistoryView,
  type HistoryViewRunner,
  maxReadCostPerPage,
} from './history-view.ts'
import {
  awaitAllReads,
  chainEndsAfter,
  changesAfter,
  firstChangeAfter,
  type HistoryKey,
  historyKeyOf,
  lastChangeAfter,
  maxConcurrentKeyLookups,
  mayHaveChanged,
  prefetchFirstChanges,
} from './key-changes.ts'
import {
  nextIndexReadSize,
  readExistingOrChangedKeys,
  readKeysWithIndexedChanges,
  readScatteredKeys,
} from './key-pages.ts'

type FirstAndLastChange = { readonly first: FoundChange | undefined; readonly last: FoundChange | undefined }

/**
 * Records who changed one key, for a query that filters by a token. `firstMatchingChange` is that token's
 * first change, and `changedByOthers` tells whether another token changed the key afterwards. The changes up
 * to `throughRevision` have been examined. With `latestStreak`, the record begins anew whenever the token
 * changes the key after another token. A query for `sharedRevisions` needs this record even without a token.
 */
type KeyAuthorship = {
  firstMatchingChange: FoundChange | undefined
  changedByOthers: boolean
  hasEarlierStreak: boolean
  sharedRevisions: number[]
  isSharedByOthers: boolean
  throughRevision: number
}

/** Listed keys count as scattered if a scan meets more than this many keys for each of them. */
const maxScannedKeysPerListedKey = 4
const scatteredKeysPerRead = 256

export async function readChangedKeys(
  runInView: HistoryViewRunner,
  keyPrefix: KeyPrefix,
  query: ChangedKeysQuery,
): Promise<ChangedKeysPage> {
  const { from, fromField = 'from', by } = query
  const afterRevision = await runInView(async (view) => {
    if (from === undefined) return view.header.since
    // A revert to a time before the store's creation would delete every key. That is more likely a mistyped
    // duration than intended, so it is refused.
    if (fromField === 'to' && by === undefined && view.isBeforeFirstKey(from))
      throw new TrivetError(
        'compacted',
        `to is before the first key of this store, so the revert would only delete: to do that, revert to the revision ${view.header.since}`,
        { field: 'to', revision: view.header.since },
      )
    return view.resolveToRevision(from, fromField)
  })
  const reader = new ChangedKeysReader(keyPrefix, query, afterRevision)
  for (let totalReadCost = 0; ;) {
    const { meta, readCost } = await runInView((view) => reader.read(view).then(() => view))
    totalReadCost += readCost
    if (
      reader.hasExaminedAllKeys ||
      reader.isFull ||
      (totalReadCost >= maxReadCostPerPage && !reader.hasPartlyExaminedKey)
    )
      return {
        keys: reader.keys,
        next: reader.hasExaminedAllKeys ? undefined : reader.lastExaminedKey,
        revision: meta.revision,
        from: afterRevision,
      }
  }
}

class ChangedKeysReader {
  readonly keys: ChangedKeyRow[] = []
  hasExaminedAllKeys = false
  /** The last key that was examined. */
  lastExaminedKey: Uint8Array | undefined
  readonly #keyPrefix: KeyPrefix
  readonly #query: ChangedKeysQuery
  #afterRevision: number
  #resultBytes = 0
  /** How many rows of the history's per-key index the next read fetches, and how many current records. */
  #indexRowsPerRead = 256
  #recordsPerRead = 256
  #areListedKeysScattered = false
  readonly #listedNames: ReadonlySet<string> | undefined
  /** The key that the next read must continue with, because it has more changes than one read can examine. */
  #partlyExaminedKey: { readonly rowKey: Buffer; readonly authorship: KeyAuthorship } | undefined

  constructor(keyPrefix: KeyPrefix, query: ChangedKeysQuery, after: number) {
    this.#keyPrefix = keyPrefix
    this.#query = query
    this.#afterRevision = after
    this.lastExaminedKey = query.after
    this.#listedNames = query.keys && new Set(query.keys.map((key) => rowName(asBuffer(key))))
  }

  get isFull(): boolean {
    return this.keys.length >= this.#query.limit || this.#resultBytes > historyPageBytes
  }

  get hasPartlyExaminedKey(): boolean {
    return this.#partlyExaminedKey !== undefined
  }

  async read(view: HistoryView): Promise<void> {
    if (this.#query.from === undefined) this.#afterRevision = view.header.since
    const afterRevision = this.#afterRevision
    view.requireChangesKeptAfter(afterRevision, this.#query.fromField ?? 'from')
    const partlyExaminedKey = this.#partlyExaminedKey
    this.#partlyExaminedKey = undefined
    const { keys, lastCoveredKey } =
      partlyExaminedKey === undefined
        ? await this.#nextKeys(view)
        : {
            keys: [await historyKeyOf(view, partlyExaminedKey.rowKey)],
            lastCoveredKey: partlyExaminedKey.rowKey,
          }
    const possiblyChangedKeys = keys.filter((key) => mayHaveChanged(key, afterRevision))
    await view.loadIndexedChanges(possiblyChangedKeys.flatMap(({ indexRows = [] }) => indexRows))
    await prefetchFirstChanges(view, possiblyChangedKeys, afterRevision)
    for (let from = 0; from < possiblyChangedKeys.length; from += maxConcurrentKeyLookups) {
      const keyGroup = possiblyChangedKeys.slice(from, from + maxConcurrentKeyLookups)
      const firstAndLastChanges = await awaitAllReads(
        keyGroup.map((key) => this.#firstAndLastChange(view, key)),
      )
      for (const { key, first, last } of firstAndLastChanges) {
        if (this.isFull) return
        const authorship = await this.#applyFilters(view, key, { first, last }, partlyExaminedKey?.authorship)
        if (this.hasPartlyExaminedKey) return
        this.lastExaminedKey = this.#clientKeyOf(key.rowKey)
        if (last !== undefined) await this.#addKey(view, key, { ...authorship, last })
      }
      if (view.isOverBudget) return
    }
    if (lastCoveredKey === undefined) this.hasExaminedAllKeys = true
    else this.lastExaminedKey = this.#clientKeyOf(lastCoveredKey)
  }

  async #nextKeys(
    view: HistoryView,
  ): Promise<{ readonly keys: readonly HistoryKey[]; readonly lastCoveredKey: Buffer | undefined }> {
    const options = {
      afterRevision: this.#afterRevision,
      maxIndexRows: this.#indexRowsPerRead,
      maxRecords: this.#recordsPerRead,
    }
    const listedKeys = this.#remainingListedKeys()
    if (listedKeys?.length === 0) return { keys: [], lastCoveredKey: undefined }
    if (listedKeys !== undefined && this.#areListedKeysScattered) {
      const rowKeys = listedKeys.slice(0, scatteredKeysPerRead).map((key) => this.#rowKeyOf(key))
      const keys = await readScatteredKeys(view, rowKeys, this.#afterRevision)
      return { keys, lastCoveredKey: rowKeys.length < listedKeys.length ? rowKeys.at(-1) : undefined }
    }
    const range = this.#remainingRange(listedKeys)
    const canUseIndexAlone =
      this.#query.deleted === true && overlappingTombstones(view.tombstones, range).length === 0
    const page = await (canUseIndexAlone ? readKeysWithIndexedChanges : readExistingOrChangedKeys)(
      view,
      range,
      options,
    )
    const keys = page.keys.filter(
      ({ rowKey }) => this.#listedNames?.has(rowName(asBuffer(this.#clientKeyOf(rowKey)))) ?? true,
    )
    this.#areListedKeysScattered = page.keys.length > maxScannedKeysPerListedKey * keys.length
    this.#indexRowsPerRead = nextIndexReadSize(page.indexedKeyCount)
    this.#recordsPerRead = Math.min(1000, 2 * Math.max(4, keys.length))
    return { keys, lastCoveredKey: page.lastCoveredKey }
  }

  #remainingListedKeys(): readonly Uint8Array[] | undefined {
    const { keys } = this.#query
    const after = this.lastExaminedKey
    return after === undefined ? keys : keys?.filter((key) => Buffer.compare(key, after) > 0)
  }

  /** Finds the first and the last change of a key, as far as the query needs them. */
  async #firstAndLastChange(
    view: HistoryView,
    key: HistoryKey,
  ): Promise<FirstAndLastChange & { readonly key: HistoryKey }> {
    const { deleted = false } = this.#query
    const latestChange =
      deleted && key.record !== undefined ? undefined : await lastChangeAfter(view, key, this.#afterRevision)
    return {
      key,
      last: latestChange,
      first: deleted ? latestChange : await firstChangeAfter(view, key, this.#afterRevision),
    }
  }

  /**
   * Applies the query's filters to a key. In the result, `firstMatchingChange` is the earliest change that
   * matches the query, or undefined if the key does not match. The caller returns the value from before that
   * change.
   */
  async #applyFilters(
    view: HistoryView,
    key: HistoryKey,
    { first, last }: FirstAndLastChange,
    earlierAuthorship: KeyAuthorship | undefined,
  ): Promise<Partial<KeyAuthorship>> {
    const { by, deleted, latestStreak = false, maxSharedRevisions } = this.#query
    if (by === undefined && maxSharedRevisions === undefined) return { firstMatchingChange: first }
    if (deleted === true) return isAuthor(last?.by, this.#query) ? { firstMatchingChange: first } : {}
    const authorship = earlierAuthorship ?? {
      firstMatchingChange: undefined,
      changedByOthers: false,
      hasEarlierStreak: false,
      sharedRevisions: [],
      isSharedByOthers: false,
      throughRevision: this.#afterRevision,
    }
    const previouslyFoundChange = earlierAuthorship?.firstMatchingChange
    // A query without `from` begins at the oldest kept revision. A trim may have raised that revision since
    // the last read, so skip the trimmed changes.
    authorship.throughRevision = Math.max(authorship.throughRevision, this.#afterRevision)
    let isDone: boolean
    do {
      const { changes, isEnd } = await (by === undefined ? chainEndsAfter : changesAfter)(
        view,
        key,
        authorship.throughRevision,
        maxConcurrentKeyLookups,
      )
      updateAuthorship(view, authorship, changes, this.#query)
      isDone = isEnd || (authorship.changedByOthers && !latestStreak)
    } while (!isDone && !view.isOverBudget)
    this.#partlyExaminedKey = isDone ? undefined : { rowKey: key.rowKey, authorship }
    if (by === undefined) return { firstMatchingChange: first, sharedRevisions: authorship.sharedRevisions }
    if (
      previouslyFoundChange === undefined ||
      previouslyFoundChange !== authorship.firstMatchingChange ||
      !isDone
    )
      return authorship
    // The first change was found by an earlier read. A purge or a trim may have removed its value since then,
    // so it is read again.
    view.requireChangesKeptAfter(previouslyFoundChange.revision - 1, this.#query.fromField ?? 'from')
    return {
      ...authorship,
      firstMatchingChange: await firstChangeAfter(view, key, previouslyFoundChange.revision - 1),
    }
  }

  async #addKey(
    view: HistoryView,
    { rowKey, record }: HistoryKey,
    {
      firstMatchingChange,
      last,
      changedByOthers = false,
      hasEarlierStreak = false,
      sharedRevisions = [],
      isSharedByOthers = false,
    }: Partial<KeyAuthorship> & { readonly last: FoundChange },
  ): Promise<void> {
    if (firstMatchingChange === undefined) return
    const keyExists = record !== undefined && !isExpired(record.metadata, view.meta.time)
    const versionBefore =
      firstMatchingChange.before &&
      (await view.readValueVersion(rowKey, firstMatchingChange.before, this.#query.values))
    const currentVersion = keyExists ? await view.readValueVersion(rowKey, record, false) : undefined
    const { type, revision, time, by } = last
    this.keys.push({
      key: this.#clientKeyOf(rowKey),
      before: versionBefore,
      current: currentVersion,
      last: { type, revision, time, by: nameOfAuthor(by) },
      changedByOthers,
      hasEarlierStreak,
      ...(this.#query.maxSharedRevisions !== undefined && { sharedRevisions, isSharedByOthers }),
    })
    this.#resultBytes += rowKey.length + (versionBefore?.value?.length ?? 0) + 8 * sharedRevisions.length
  }

  /** Returns the key as the client sees it, without the prefix of an app's user. */
  #clientKeyOf(rowKey: Buffer): Uint8Array {
    return keyOfRecord(rowKey).subarray(this.#keyPrefix.prefix.length)
  }

  #rowKeyOf(clientKey: Uint8Array): Buffer {
    return recordKey(this.#keyPrefix.store, Buffer.concat([this.#keyPrefix.prefix, clientKey]))
  }

  #remainingRange(listedKeys: readonly Uint8Array[] | undefined): RecordRange {
    const { store, prefix: namespace } = this.#keyPrefix
    const { key, prefix = new Uint8Array() } = this.#query
    const rowKeyAfter = (key: Uint8Array | undefined) => key && successorOf(this.#rowKeyOf(key))
    const firstListedKey = listedKeys?.[0]
    return narrowRange(
      recordRangeWithPrefix(store, Buffer.concat([namespace, key ?? prefix])),
      firstListedKey ? this.#rowKeyOf(firstListedKey) : rowKeyAfter(this.lastExaminedKey),
      rowKeyAfter(listedKeys?.at(-1) ?? key),
    )
  }
}

function updateAuthorship(
  view: HistoryView,
  authorship: KeyAuthorship,
  changes: readonly FoundChange[],
  query: ChangedKeysQuery,
): void {
  for (const change of changes) {
    if (query.by === undefined ? change.by !== undefined : isAuthor(change.by, query)) {
      if (query.latestStreak === true && authorship.changedByOthers) {
        authorship.firstMatchingChange = change
        authorship.changedByOthers = false
        authorship.hasEarlierStreak = true
        authorship.sharedRevisions = []
        authorship.isSharedByOthers = false
      }
      authorship.firstMatchingChange ??= change
      if (
        authorship.sharedRevisions.length < (query.maxSharedRevisions ?? 0) &&
        view.mayShareRevision(change)
      )
        authorship.sharedRevisions.push(change.revision)
    } else if (authorship.firstMatchingChange !== undefined && change.by !== undefined) {
      authorship.changedByOthers = true
      authorship.isSharedByOthers ||= view.mayShareRevision(change)
    }
    authorship.throughRevision = change.revision
  }
}
