// Finds keys whose versions are split across two tables of one level. Only the bug in google/leveldb issue
// 320 causes that.

import { realDisk } from '../../disk/real-disk.ts'
import { loadManifest } from '../level-files.ts'
import { sortedRuns, userKey } from '../level-records.ts'

/**
 * Returns the keys that end one table and begin the next table of the same level. If a compaction moves the
 * first table one level down, readers find the older version in the second table. The LevelDB may be open,
 * but must be idle.
 */
export async function keysSplitAcrossTables(directory: string): Promise<Buffer[]> {
  const { tables } = await loadManifest(realDisk, directory)
  return sortedRuns(tables).flatMap((run) =>
    run.flatMap(({ largestKey }, at) => {
      const nextTable = run[at + 1]
      return nextTable !== undefined && userKey(nextTable.smallestKey).equals(userKey(largestKey))
        ? [userKey(largestKey)]
        : []
    }),
  )
}
