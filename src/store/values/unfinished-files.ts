// Removes the value files of a batch that failed on a full disk, while LevelDB is closed. LevelDB needs free
// space to open, and these files may have used it up.

import { join } from 'node:path'
import type { Disk } from '../disk/disk.ts'
import { salvageLevel } from '../leveldb/level-salvage.ts'
import { valueFilesRange } from '../rows/row-keys.ts'
import { numberOfFile } from './value-files.ts'
import { decodeValueFile } from './value-pointer.ts'

/**
 * Removes the value files that no successful batch has recorded in LevelDB, and returns whether there were
 * any. Opening the state would remove the same files.
 *
 * If one of LevelDB's tables is corrupt, the list of recorded files may be incomplete, so nothing is removed.
 * A torn end of LevelDB's log does not count as corruption, because a write on a full disk normally ends that
 * way.
 */
export async function removeUnfinishedFiles(disk: Disk, directory: string): Promise<boolean> {
  let isCorrupt = false
  let lastListedFileNumber = 0
  const rows = salvageLevel({
    disk,
    directory,
    onCorruption: ({ file }) => {
      isCorrupt ||= !file.endsWith('.log')
    },
  })
  for await (const { key, valuesNewestFirst } of rows) {
    if (key.compare(valueFilesRange.lt) >= 0) break
    const [value] = valuesNewestFirst
    if (value !== undefined && key.compare(valueFilesRange.gte) >= 0)
      [lastListedFileNumber] = decodeValueFile(key, value)
  }
  if (isCorrupt) return false
  const names = (await disk.list(directory)).filter(
    (name) => (numberOfFile(name) ?? 0) > lastListedFileNumber,
  )
  for (const name of names) await disk.remove(join(directory, name))
  return names.length > 0
}
