// Scans all rows of a LevelDB directly from its table files. An iterator takes several times as long, because
// LevelDB's bindings allocate two Buffers and an array for each row.

import { join } from 'node:path'
import type { Disk } from '../disk/disk.ts'
import { loadManifest, withFile } from './level-files.ts'
import { selectLogFiles, sortedRuns } from './level-records.ts'
import { SortedRunCursor } from './table-run.ts'

/** Receives one row of a scan. The buffers are valid only until the function returns. */
export type RowCallback = (key: Buffer, value: Buffer) => void

/**
 * The scan yields after this many bytes of rows, so that the caller can pause it. Each row counts as its key
 * and value plus `rowOverheadBytes`.
 */
const bytesPerStep = 64 * 1024
const rowOverheadBytes = 100

/**
 * Calls `onRow` for the newest version of every row from the key `from` on, in key order. Yields
 * periodically, so that the caller can pause. The LevelDB must be closed, and its logs must be empty. Throws
 * `LevelFormatError` for a malformed table. It does not verify block checksums, because the caller verifies
 * the rows.
 */
export async function* scanTables(
  disk: Disk,
  directory: string,
  { from, onRow }: { readonly from: Uint8Array; readonly onRow: RowCallback },
): AsyncGenerator<void, void> {
  const { tables } = await loadManifest(disk, directory)
  const runs = sortedRuns(tables).map((run) => new SortedRunCursor(disk, directory, run, from))
  try {
    yield* mergeRuns(runs, onRow)
  } finally {
    for (const run of runs) await run.close()
  }
}

/**
 * Whether LevelDB's logs contain changes that are in no table yet. LevelDB flushes them to a table when it
 * opens the directory.
 */
export async function hasChangesInLogs(disk: Disk, directory: string): Promise<boolean> {
  const { logNumber = 0 } = await loadManifest(disk, directory)
  for (const { name } of selectLogFiles(await disk.list(directory), logNumber)) {
    if ((await withFile(disk, join(directory, name), (file) => file.size())) > 0) return true
  }
  return false
}

async function* mergeRuns(
  allRuns: readonly SortedRunCursor[],
  onRow: RowCallback,
): AsyncGenerator<void, void> {
  /** The runs that have rows left, sorted by their current row. */
  const runs: SortedRunCursor[] = []
  for (const run of allRuns) if (await run.seekToStart()) insertSorted(runs, run)
  let bytesSinceYield = 0
  for (let run = runs.shift(); run !== undefined; run = runs.shift()) {
    const [nextRun] = runs
    let order = nextRun === undefined ? -1 : run.compare(nextRun)
    let hasMoreRows = true
    do {
      if (order === 0 && nextRun !== undefined) nextRun.isOlderVersion = true
      const { keySize, valueStart, valueEnd } = run
      if (!run.isOlderVersion && !run.isDeletion) onRow(run.key.subarray(0, keySize), run.value)
      bytesSinceYield += keySize + valueEnd - valueStart + rowOverheadBytes
      if (bytesSinceYield >= bytesPerStep) {
        bytesSinceYield = 0
        yield
      }
      hasMoreRows = run.advance() || (await run.loadMoreRows())
      if (nextRun !== undefined) order = hasMoreRows ? run.compare(nextRun) : 1
    } while (hasMoreRows && order <= 0)
    if (hasMoreRows) insertSorted(runs, run)
  }
}

function insertSorted(runs: SortedRunCursor[], run: SortedRunCursor): void {
  const insertIndex = runs.findIndex((other) => run.compare(other) <= 0)
  runs.splice(insertIndex < 0 ? runs.length : insertIndex, 0, run)
}
