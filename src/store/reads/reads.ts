// Assembles the state machine's reads of keys, of their history and of the watch log. Every read rejects once
// the state has failed or is closing.

import type { Item } from '../model/items.ts'
import type { HistoryQuery, HistoryResults, LocalState } from '../model/reads.ts'
import type { WatchLog } from '../watch-log/watch-log.ts'
import { openWatchLog, type WatchLogLoss, type WatchLogReader } from '../watch-log/watch-log-reader.ts'
import { HistoryReads } from './history-reads.ts'
import { KeyReads } from './key-reads.ts'
import type { RangeReads } from './range-reads.ts'

export type Reads = Pick<
  LocalState,
  'get' | 'getAll' | 'getAcrossStores' | 'list' | 'openRead' | 'readHistory'
> & {
  /** The number of reads of ranges that pin an earlier state. */
  longReadCount(): number
  readonly historyEvents: HistoryReads['readWatcherEvents']
  /**
   * Opens a reader of the watch log, up to the last applied change. If `store` is given, the reader starts at
   * the oldest revision from which all values of that store are still available.
   */
  openWatchLog(store?: number): Promise<WatchLogReader>
  /**
   * Long reads await this between pages, so that they do not slow down a large command that is being applied.
   */
  waitForLargeCommand(): Promise<void> | undefined
}

type ReadsOptions = ConstructorParameters<typeof KeyReads>[0] &
  ConstructorParameters<typeof HistoryReads>[0] & {
    readonly rangeReads: RangeReads
    readonly watchLog: Pick<WatchLog, 'durableRange'>
    readonly waitForLargeCommand: Reads['waitForLargeCommand']
    /** Throws if the state has failed or is closing. */
    readonly checkUsable: () => void
  }

export function readsOf(options: ReadsOptions): Reads {
  const { database, runGuardedRead, flush, rangeReads, checkUsable } = options
  const keyReads = new KeyReads(options)
  const historyReads = new HistoryReads(options)
  const lostValues: WatchLogLoss = { lostThroughRevision: 0, trimmedThroughByStore: new Map() }
  const findValuesInHistory = historyReads.writtenValues.bind(historyReads)
  return {
    // The cast is safe, because without a limit on bytes every item has its value.
    get: async (store, key) => (await keyReads.getAll(store, [key], {}))[0] as Item | undefined,
    getAll: (store, keys, budget = {}) => keyReads.getAll(store, keys, budget),
    getAcrossStores: (keys, budget) => keyReads.getAcrossStores(keys, budget),
    async list(query, options) {
      checkUsable()
      return rangeReads.list(query, options)
    },
    async openRead(ranges, size) {
      checkUsable()
      return rangeReads.openRead(ranges, size)
    },
    async readHistory<Query extends HistoryQuery>(
      query: Query,
      options?: { signal?: AbortSignal | undefined },
    ) {
      checkUsable()
      return (await historyReads.read(query, options?.signal)) as HistoryResults[Query['type']]
    },
    longReadCount: () => rangeReads.longReadCount,
    waitForLargeCommand: options.waitForLargeCommand,
    historyEvents: (query, through) => historyReads.readWatcherEvents(query, through),
    async openWatchLog(store) {
      await flush()
      checkUsable()
      return openWatchLog(
        { level: database, guardRead: runGuardedRead, loss: lostValues, findValuesInHistory },
        options.watchLog.durableRange,
        store,
      )
    },
  }
}
