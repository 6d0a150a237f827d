// Scans all rows of a checkpoint, including the large rows in its value files.

import type { Checkpoint } from '../engine/level.ts'
import { groupRows, type ValueFiles } from './value-files.ts'
import { decodePointer, isPointer, type ValueLocation } from './value-pointer.ts'

type Scan = NonNullable<Checkpoint['scan']>
type PointedRow = { readonly key: Buffer; readonly location: ValueLocation }

/** Large rows are read concurrently, in groups of about this many bytes. */
const bytesPerReadGroup = 256 * 1024

/**
 * Wraps a scan of LevelDB so that it delivers each large row from its value file, instead of the row's
 * pointer. Large rows are read in groups, so they arrive slightly out of key order. `openValueFiles` is
 * called at the first large row, and the scan closes the files.
 */
export function scanWithValues(scan: Scan, openValueFiles: () => Promise<ValueFiles>): Scan {
  return async function* (from, onRow) {
    let files: ValueFiles | undefined
    const largeRows: PointedRow[] = []
    const rows = scan(from, (key, value) => {
      if (isPointer(value)) largeRows.push({ key: Buffer.from(key), location: decodePointer(key, value) })
      else onRow(key, value)
    })
    async function* deliverLargeRows(): AsyncGenerator<void, void> {
      if (largeRows.length === 0) return
      files ??= await openValueFiles()
      const openFiles = files
      for (const group of groupRows(largeRows.splice(0), bytesPerReadGroup)) {
        const pendingReads = group.map(async ({ key, location }) => ({
          key,
          value: await openFiles.read(location),
        }))
        for (const { key, value } of await Promise.all(pendingReads)) onRow(key, value)
        yield
      }
    }
    try {
      for await (const _ of rows) {
        yield
        yield* deliverLargeRows()
      }
      yield* deliverLargeRows()
    } finally {
      await files?.close()
    }
  }
}
