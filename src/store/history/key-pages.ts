// Reads the keys of a range page by page. Each key comes with its current record and its index rows, which
// lead to its changes.

import { asBuffer } from '../../runtime/bytes.ts'
import type { KeyValuePair } from '../engine/level.ts'
import { changeIndexKey, revisionOfChange, successorOf, userKeyOfChangeRow } from '../rows/history-keys.ts'
import { rowName } from '../rows/record.ts'
import type { RecordRange } from '../rows/record-range.ts'
import { recordKey } from '../rows/row-keys.ts'
import type { HistoryView } from './history-view.ts'
import { awaitAllReads, type HistoryKey, indexRangeAfter, maxConcurrentKeyLookups } from './key-changes.ts'

type KeyPage = {
  /**
   * The keys of the page, in the direction of reading. No key of the range is missing up to `lastCoveredKey`.
   */
  readonly keys: readonly HistoryKey[]
  /** The last row key that the page covers; undefined if the page reaches the end of the range. */
  readonly lastCoveredKey: Buffer | undefined
  /** The number of distinct keys among the index rows that were read. */
  readonly indexedKeyCount: number
}

type KeyPageOptions = {
  readonly afterRevision: number
  /** The most rows to read from `historyChanges`. */
  readonly maxIndexRows: number
  readonly reverse?: boolean
}

/**
 * Reads a page of the keys that exist now or have a row in the history's per-key index. Every removal has an
 * index row, so the page misses no key that has ever changed. It reads at most `maxRecords` current records.
 */
export async function readExistingOrChangedKeys(
  view: HistoryView,
  range: RecordRange,
  options: KeyPageOptions & { readonly maxRecords: number },
): Promise<KeyPage> {
  const { reverse = false } = options
  const currentRecords = await view.readRows({ ...range, reverse, follows: () => false }, options.maxRecords)
  const lastRecordKey = currentRecords.isEnd ? undefined : currentRecords.rows.at(-1)?.[0]
  const coveredRange = lastRecordKey === undefined ? range : splitRange(range, lastRecordKey, reverse).first
  const indexPage = await readIndex(view, coveredRange, options)
  const lastCoveredKey = indexPage.lastCoveredKey ?? (lastRecordKey && asBuffer(lastRecordKey))
  const direction = reverse ? -1 : 1
  const keys = new Map<string, HistoryKey>(indexPage.keys.map((key) => [rowName(key.rowKey), key]))
  for (const [storedKey, row] of currentRecords.rows) {
    if (lastCoveredKey !== undefined && direction * Buffer.compare(storedKey, lastCoveredKey) > 0) break
    const rowKey = asBuffer(storedKey)
    const name = rowName(rowKey)
    keys.set(name, {
      indexRows: [],
      ...keys.get(name),
      ...view.keyStateOf(rowKey, await view.decodeCurrentRecord(rowKey, row)),
    })
  }
  const sortedKeys = [...keys].sort(([a], [b]) => (a < b ? -direction : direction)).map(([, key]) => key)
  return { keys: sortedKeys, lastCoveredKey, indexedKeyCount: indexPage.indexedKeyCount }
}

/**
 * Reads a page of the keys that have an indexed change after the revision. That includes every key that was
 * deleted since, unless a tombstone hides the key.
 */
export async function readKeysWithIndexedChanges(
  view: HistoryView,
  range: RecordRange,
  options: KeyPageOptions,
): Promise<KeyPage> {
  const { keys, ...page } = await readIndex(view, range, options)
  const changedKeys = keys.filter(({ indexRows }) => indexRows?.length !== 0)
  const records = await view.readCurrentRecords(changedKeys.map(({ rowKey }) => rowKey))
  return {
    ...page,
    keys: changedKeys.map((key, at) => ({ ...key, ...view.keyStateOf(key.rowKey, records[at]) })),
  }
}

/** Reads these keys with one seek each, which is cheaper than a scan if many other keys lie between them. */
export async function readScatteredKeys(
  view: HistoryView,
  rowKeys: readonly Buffer[],
  afterRevision: number,
): Promise<HistoryKey[]> {
  const records = await view.readCurrentRecords(rowKeys)
  const states = rowKeys.map((rowKey, at) => view.keyStateOf(rowKey, records[at]))
  const keys: HistoryKey[] = []
  for (let from = 0; from < states.length; from += maxConcurrentKeyLookups) {
    const reads = states.slice(from, from + maxConcurrentKeyLookups).map(async (state) => {
      const range = indexRangeAfter(state.rowKey, afterRevision)
      const { rows, isEnd } = await view.readRows(range, nextIndexReadSize(1))
      return { ...state, indexRows: isEnd ? rows : undefined }
    })
    keys.push(...(await awaitAllReads(reads)))
  }
  return keys
}

/** Reads a page of keys from the index `historyChanges` alone, so the keys have no records yet. */
async function readIndex(
  view: HistoryView,
  { gte, lt }: RecordRange,
  { afterRevision, maxIndexRows, reverse = false }: KeyPageOptions,
): Promise<KeyPage> {
  const { rows, isEnd } = await view.readRows(
    { gte: changeIndexKey(gte, 0), lt: changeIndexKey(lt, 0), reverse },
    maxIndexRows,
  )
  const keys: {
    readonly rowKey: Buffer
    readonly record: undefined
    indexRows: KeyValuePair[] | undefined
  }[] = []
  for (const row of rows) {
    const rowKey = recordKey(view.header.store, userKeyOfChangeRow(row[0]))
    if (keys.at(-1)?.rowKey.equals(rowKey) !== true) keys.push({ rowKey, record: undefined, indexRows: [] })
    if (revisionOfChange(row[0]) > afterRevision) keys.at(-1)?.indexRows?.push(row)
  }
  if (reverse) for (const key of keys) key.indexRows?.reverse()
  const lastKey = isEnd ? undefined : keys.at(-1)
  if (lastKey !== undefined) lastKey.indexRows = undefined
  return { keys, lastCoveredKey: lastKey?.rowKey, indexedKeyCount: keys.length }
}

/** Splits a range after this key, in the direction of reading. */
export function splitRange(
  { gte, lt }: RecordRange,
  key: Uint8Array,
  reverse: boolean,
): { readonly first: RecordRange; readonly rest: RecordRange } {
  const bound = reverse ? asBuffer(key) : successorOf(key)
  const lowerRange = { gte, lt: bound }
  const upperRange = { gte: bound, lt }
  return reverse ? { first: upperRange, rest: lowerRange } : { first: lowerRange, rest: upperRange }
}

/** A seek costs about as much as reading this many rows. */
const rowsPerSeek = 32

/**
 * Returns how many index rows to read next, given how many distinct keys the last read found. Few keys mean
 * that each key has many rows. It is then cheaper to read a few rows and seek to the next key.
 */
export function nextIndexReadSize(keyCount: number): number {
  return Math.min(1000, rowsPerSeek * Math.max(1, keyCount))
}
