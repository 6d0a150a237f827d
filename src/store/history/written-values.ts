// Finds the values that a sequence of changes wrote, for watchers. A change stores only the value that it
// replaced. So a written value is in the key's next change, or in the key's current record.
//
// If a key is written often, its next change is nearby. So the search first scans forward through the store's
// changes, for as long as that finds enough values. Each remaining value is looked up through the per-key
// index (`key-changes.ts`).

import { asBuffer } from '../../runtime/bytes.ts'
import { endOfRevision, successorOf, timelineEnd, timelineKey } from '../rows/history-keys.ts'
import { readRecord, rowName } from '../rows/record.ts'
import { recordKey } from '../rows/row-keys.ts'
import type { WrittenVersion } from '../watch-log/watch-log-reader.ts'
import type { FoundRecord, HistoryView, HistoryViewRunner } from './history-view.ts'
import { awaitAllReads, historyKeyOf, maxConcurrentKeyLookups, recordAt } from './key-changes.ts'
import { decodeChangeAt, decodeTimeline } from './timeline.ts'

/**
 * One sequential read of a store's changes costs about as much as looking up this many values individually.
 */
const scanCostInLookups = 2

/**
 * The forward scan for values may find nothing. It gives up once its wasted reads have cost this fraction of
 * looking up all values individually. Some waste is allowed, because with keys that are written round-robin,
 * the first matches come only after a full round.
 */
const maxWastedScanFraction = 1 / 8

/** A value that is being searched for. `isSearchFinished` is also set if the value was trimmed or purged. */
type WantedValue = WrittenVersion & {
  readonly rowKey: Buffer
  isSearchFinished: boolean
  value: Uint8Array | undefined
}

/**
 * Returns the value that each version wrote, or undefined for a trimmed or purged value. The versions must be
 * in revision order.
 */
export async function readWrittenValues(
  runInView: HistoryViewRunner,
  store: number,
  versions: readonly WrittenVersion[],
): Promise<(Uint8Array | undefined)[]> {
  if (versions.length === 0) return []
  const wantedValues = versions.map(({ key, revision }): WantedValue => {
    return { key, revision, rowKey: recordKey(store, key), isSearchFinished: false, value: undefined }
  })
  const unresolvedValues = () => wantedValues.filter(({ isSearchFinished }) => !isSearchFinished)
  await runInView(async (view) => {
    const records = await view.readCurrentRecords(wantedValues.map(({ rowKey }) => rowKey))
    for (const [at, wanted] of wantedValues.entries()) await storeValueIfWanted(view, wanted, records[at])
  })
  await scanForward(runInView, store, unresolvedValues())
  for (let pendingValues = unresolvedValues(); pendingValues.length > 0; pendingValues = unresolvedValues())
    await runInView((view) => findByKeyLookups(view, pendingValues))
  return wantedValues.map(({ value }) => value)
}

async function scanForward(
  runInView: HistoryViewRunner,
  store: number,
  wanted: readonly WantedValue[],
): Promise<void> {
  const [firstWanted] = wanted
  if (firstWanted === undefined) return
  const wantedByKey = Map.groupBy(wanted, ({ key }) => rowName(asBuffer(key)))
  let gte = timelineKey(store, { revision: firstWanted.revision, n: endOfRevision })
  /**
   * Scans the store's next changes in revision order. Returns the number of wanted values found, or undefined
   * after the last change.
   */
  const scanNextChunks = async (view: HistoryView): Promise<number | undefined> => {
    const { rows } = await view.readRows({ gte, lt: timelineEnd(store) }, 1000)
    let foundCount = 0
    for (const [chunkKey, chunk] of rows) {
      gte = successorOf(chunkKey)
      for (const { key, revision, offsetInChunk } of decodeTimeline(chunkKey, chunk)) {
        const wantedVersionsOfKey = wantedByKey.get(rowName(asBuffer(key)))
        if (wantedVersionsOfKey === undefined || offsetInChunk === undefined || revision <= view.header.since)
          continue
        // This change contains the value that it replaced, which is the key's last version before this
        // revision. So only the latest wanted version below this revision can match. Earlier wanted versions
        // are left to the individual lookups.
        let wantedValue: WantedValue | undefined
        while ((wantedVersionsOfKey[0]?.revision ?? revision) < revision)
          wantedValue = wantedVersionsOfKey.shift()
        if (
          wantedValue !== undefined &&
          (await storeValueIfWanted(view, wantedValue, decodeChangeAt(asBuffer(chunk), offsetInChunk).before))
        )
          foundCount += 1
      }
    }
    return rows.length === 0 ? undefined : foundCount
  }
  let remainingCount = wanted.length
  for (let scanBudget = remainingCount * maxWastedScanFraction; scanBudget >= scanCostInLookups;) {
    const foundCount = await runInView(scanNextChunks)
    if (foundCount === undefined) return
    remainingCount -= foundCount
    scanBudget = Math.min(scanBudget + foundCount - scanCostInLookups, remainingCount)
  }
}

async function findByKeyLookups(view: HistoryView, wanted: readonly WantedValue[]): Promise<void> {
  const findValue = async (wantedValue: WantedValue): Promise<void> => {
    // A version from before the start of the history cannot be found, because a trim has removed some of the
    // changes that lead to it. Its value stays undefined.
    if (wantedValue.revision >= view.header.since)
      await storeValueIfWanted(
        view,
        wantedValue,
        await recordAt(view, await historyKeyOf(view, wantedValue.rowKey), wantedValue.revision),
      )
    wantedValue.isSearchFinished = true
  }
  for (let from = 0; from < wanted.length && !view.isOverBudget; from += maxConcurrentKeyLookups)
    await awaitAllReads(wanted.slice(from, from + maxConcurrentKeyLookups).map(findValue))
}

/**
 * Stores the record's value in `wanted` if the record has the wanted revision, and returns whether it has.
 */
async function storeValueIfWanted(
  view: HistoryView,
  wanted: WantedValue,
  record: FoundRecord | undefined,
): Promise<boolean> {
  if (record?.metadata.revision !== wanted.revision) return false
  const row = await view.readFullRow(wanted.rowKey, record)
  wanted.value = row && readRecord(row).value
  wanted.isSearchFinished = true
  return true
}
