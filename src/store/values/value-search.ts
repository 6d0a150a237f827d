// Finds the live rows of value files by scanning LevelDB for pointers. The scan is slow, so it is used only
// for corrupt files, which cannot be read sequentially.

import type { StateLevel } from '../engine/level.ts'
import { pagesUnderLock } from '../engine/pages.ts'
import { tableRange, watchLogTables } from '../rows/row-keys.ts'
import type { ValueFileRow } from './value-files.ts'
import { decodePointer, isPointer, rowPrefixOf } from './value-pointer.ts'

const [localTableByte, replacedTableByte] = watchLogTables.replaced

/**
 * The tables that contain pointers, in scan order. A concurrent batch can only move a pointer from a record
 * to the history or the watch log. So a scan that reads the records first cannot miss a pointer.
 */
const rangesWithPointers = [
  tableRange('records'),
  tableRange('historyValues'),
  { gte: Buffer.of(localTableByte, replacedTableByte), lt: Buffer.of(localTableByte, replacedTableByte + 1) },
]

/**
 * Yields the live rows of these value files, page by page, by scanning the pointers in LevelDB. A page may be
 * empty. `level` must be the underlying LevelDB, which returns pointers instead of following them.
 */
export async function* searchPointers(
  database: StateLevel,
  files: ReadonlySet<number>,
): AsyncGenerator<readonly ValueFileRow[], void> {
  for (const range of rangesWithPointers) {
    for await (const page of pagesUnderLock(database, range)) {
      yield page
        .filter(([, row]) => isPointer(row))
        .map(([key, row]) => ({ key, location: decodePointer(key, row), firstBytes: rowPrefixOf(row) }))
        .filter(({ location }) => files.has(location.file))
    }
  }
}
