// Finds keys that have versions in two tables of one level. Only a LevelDB with issue 320 produces them.

import { realDisk } from '../disk/real-disk.ts'
import { manifestOf } from './level-files.ts'
import { byFirstRow, type LiveTable, userKey } from './level-records.ts'

/**
 * The keys that are the last of one table and the first of the next table in the same level. The LevelDB may be open, but must not be
 * working. If a compaction moves the first of these tables one level down, readers find the older version in the second table.
 */
export async function tornKeys(directory: string): Promise<Buffer[]> {
  const { tables } = await manifestOf(realDisk, directory)
  const torn: Buffer[] = []
  const before = new Map<number, Buffer>()
  for (const { level, smallest, largest } of tables.filter(isSorted).sort(byFirstRow)) {
    const first = userKey(smallest)
    if (before.get(level)?.equals(first)) torn.push(first)
    before.set(level, userKey(largest))
  }
  return torn
}

function isSorted({ level }: LiveTable): boolean {
  return level > 0
}
