// Answers reads of a store's history. A read first waits until all applied changes are in LevelDB, and then
// reads only LevelDB.

import { TrivetError } from '../../protocol/errors.ts'
import { raceWithAbort } from '../../runtime/abort.ts'
import { Semaphore } from '../../runtime/semaphore.ts'
import type { RowRange } from '../engine/level.ts'
import { readChanges, readEvents } from '../history/change-pages.ts'
import { readChangedKeys } from '../history/changed-keys.ts'
import { HistoryIterator } from '../history/history-iterator.ts'
import { HistoryView, type HistoryViewRunner, missingRowError, purgedError } from '../history/history-view.ts'
import { historyKeyOf, recordAt } from '../history/key-changes.ts'
import { readRevisionKeys } from '../history/revision-keys.ts'
import { readWrittenValues } from '../history/written-values.ts'
import { isExpired } from '../model/expiry.ts'
import { type HistoryPosition, historyPageBytes } from '../model/history.ts'
import type { ItemOrMetadata } from '../model/items.ts'
import type { KeyPrefix } from '../model/namespaces.ts'
import type { HistoryQuery, HistoryResults } from '../model/reads.ts'
import { endOfRevision, historyHeaderKey } from '../rows/history-keys.ts'
import { decodeHistoryHeader } from '../rows/history-rows.ts'
import { metaKey, recordKey } from '../rows/row-keys.ts'
import { decodeMeta } from '../rows/rows.ts'
import type { AuditTable } from '../tables/audit.ts'
import { isOpen } from '../tables/stores.ts'
import { readTombstones } from '../tables/tombstones.ts'
import type { WatchLogPage, WatchLogQuery, WrittenVersion } from '../watch-log/watch-log-reader.ts'
import { type KeyReadsOptions, requireKeyPrefix } from './key-reads.ts'
import { itemOf, readPage } from './list.ts'

type HistoryReadsOptions = Pick<KeyReadsOptions, 'database' | 'stores' | 'tombstones' | 'runGuardedRead'> & {
  readonly audit: Pick<AuditTable, 'page'>
  /** Resolves when everything applied so far is in LevelDB. */
  readonly flush: () => Promise<void>
}

export class HistoryReads {
  readonly #options: HistoryReadsOptions
  /**
   * Limits the number of concurrent history reads. A request reserves memory only for its results, and not
   * for the rows that the read scans and skips. So only this limit bounds that memory.
   */
  readonly #readSemaphore = new Semaphore(8)

  constructor(options: HistoryReadsOptions) {
    this.#options = options
  }

  /** Answers a query about a store's past. See `StateReader.readHistory`. */
  async read(
    query: HistoryQuery,
    signal: AbortSignal | undefined,
  ): Promise<HistoryResults[HistoryQuery['type']]> {
    const { stores, flush } = this.#options
    const keyPrefix = requireKeyPrefix(stores, query.store)
    if (stores.byNumber(keyPrefix.store)?.definition.history === undefined) throw noHistoryError()
    await raceWithAbort(flush(), signal)
    const runInView = this.#createViewRunner(keyPrefix.store, signal)
    switch (query.type) {
      case 'get':
        return runInView((view) => readItems(view, keyPrefix, query))
      case 'list': {
        const { revision, expiryCutoff } = await runInView(async (view) => ({
          revision: await view.resolveToRevision(query.at, 'at'),
          expiryCutoff: await view.logTimeAt(query.at),
        }))
        const rows = { iterator: (range: RowRange) => new HistoryIterator(runInView, revision, range) }
        return {
          ...(await readPage(rows, keyPrefix, { ...query, expiryCutoff, tombstones: [] }, signal)),
          revision,
        }
      }
      case 'changes':
        return readChanges(runInView, keyPrefix.prefix, query)
      case 'changedKeys':
        return readChangedKeys(runInView, keyPrefix, query)
      case 'revisionKeys':
        return runInView((view) => readRevisionKeys(view, keyPrefix.prefix, query))
      default:
        return query satisfies never
    }
  }

  /**
   * Yields a watcher's events from the history, up to a revision that is in LevelDB. Throws `compacted` if
   * some of the events were trimmed.
   */
  async *readWatcherEvents(query: WatchLogQuery, through: number): AsyncGenerator<WatchLogPage, void> {
    const runInView = this.#createViewRunner(query.store, undefined)
    let after: HistoryPosition = { revision: query.after.revision, n: query.after.n ?? endOfRevision }
    for (;;) {
      const remainingQuery = { ...query, after, through }
      const { events, next } = await readEvents(runInView, query.store, remainingQuery)
      yield { events, through: next === undefined ? through : next.revision - 1 }
      if (next === undefined) return
      after = next
    }
  }

  /**
   * Looks up the values that these versions of keys had, for the watch log. The watch log keeps no copy of a
   * replaced value that the store's history has (`WatchLogSource.findValuesInHistory`).
   */
  async writtenValues(
    store: number,
    versions: readonly WrittenVersion[],
  ): Promise<(Uint8Array | undefined)[]> {
    try {
      return await readWrittenValues(this.#createViewRunner(store, undefined), store, versions)
    } catch (error) {
      // The store keeps no history any more, so none of the values is available.
      if (error instanceof TrivetError && error.code === 'compacted') return []
      throw error
    }
  }

  /**
   * Returns the revision at which a store was created. Only the audit log records that revision. So the
   * result is undefined once the audit log has evicted the entry of the creation.
   */
  #creationRevisionOf(storeNumber: number): number | undefined {
    const { stores, audit } = this.#options
    const store = stores.byNumber(storeNumber)
    // The audit log is searched by the store's name. A dropped store gets no result, because a newer store
    // may have reused its name.
    if (store === undefined || !isOpen(store)) return undefined
    return audit.page({ action: 'store-create', store: store.definition.name, limit: 1 }).entries[0]?.revision
  }

  #createViewRunner(store: number, signal: AbortSignal | undefined): HistoryViewRunner {
    const { database, runGuardedRead } = this.#options
    const key = historyHeaderKey(store)
    const openView = async (): Promise<HistoryView> => {
      signal?.throwIfAborted()
      const [metaRow, headerRow] = await database.getMany([metaKey, key])
      if (metaRow === undefined) throw missingRowError()
      const meta = decodeMeta(metaRow)
      const header = headerRow && decodeHistoryHeader(key, headerRow)
      if (header?.clusterId !== meta.clusterId) throw noHistoryError()
      const tombstones = await readTombstones(database, meta, this.#options.tombstones.all)
      return new HistoryView(database, { meta, header, tombstones }, () => this.#creationRevisionOf(store))
    }
    return (read) =>
      this.#readSemaphore.run(() =>
        runGuardedRead(() => database.lock.read(async () => read(await openView()))),
      )
  }
}

async function readItems(
  view: HistoryView,
  keyPrefix: KeyPrefix,
  query: Extract<HistoryQuery, { type: 'get' }>,
): Promise<HistoryResults['get']> {
  const { at, keys, maxBytes = Number.POSITIVE_INFINITY, valueCount = keys.length } = query
  const revision = await view.resolveToRevision(at, 'at')
  const items: (ItemOrMetadata | undefined)[] = []
  let time: number | undefined
  let bytes = 0
  for (const key of keys) {
    if (bytes > historyPageBytes || (view.isOverBudget && items.length > 0)) break
    const rowKey = recordKey(keyPrefix.store, Buffer.concat([keyPrefix.prefix, key]))
    const record = await recordAt(view, await historyKeyOf(view, rowKey), revision)
    if (record?.metadata.expires !== undefined) time ??= await view.logTimeAt(at)
    if (record === undefined || isExpired(record.metadata, time ?? 0)) {
      items.push(undefined)
      continue
    }
    if (record.storage === 'purged') throw purgedError()
    const valueFits = items.length < valueCount && bytes + record.metadata.size <= maxBytes
    const row = valueFits ? await view.readFullRow(rowKey, record) : undefined
    if (valueFits) bytes += record.metadata.size
    items.push(row === undefined ? { key, ...record.metadata } : itemOf(keyPrefix, rowKey, row))
  }
  return { items }
}

function noHistoryError(): TrivetError {
  return new TrivetError(
    'compacted',
    'This store keeps no history: an admin must set its `history`, such as 24h',
    { field: 'history' },
  )
}
