// Corrupts a table in a way that LevelDB does not notice.

import { readFile, writeFile } from 'node:fs/promises'
import {
  blockEndOffset,
  checkIndexAndFilter,
  footerSize,
  readFooter,
  trailerSize,
} from '../../../src/store/leveldb/level-table.ts'

/**
 * Zeroes a table's Bloom filters, so that they rule out every key. The file is changed in place, because
 * LevelDB may have mapped it.
 */
export async function clearFilters(path: string): Promise<void> {
  const file = await readFile(path)
  const from = Math.max(...checkIndexAndFilter(file).map(({ location }) => blockEndOffset(location)))
  const to = readFooter(file.subarray(-footerSize)).metaindex.offset - trailerSize
  const starts = from + file.readUInt32LE(to - 5)
  for (let at = starts; at < to - 5; at += 4) {
    const start = from + file.readUInt32LE(at)
    // The last byte of a filter is the number of its probes.
    file.fill(0, start, Math.max(start, from + file.readUInt32LE(at + 4) - 1))
  }
  await writeFile(path, file, { flag: 'r+' })
}
