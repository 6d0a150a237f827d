import { mkdtemp, readdir, rm, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { expect, it, onTestFinished } from 'vitest'
import { realClock } from '../../../src/runtime/clock.ts'
import { realDisk } from '../../../src/store/disk/real-disk.ts'
import { LevelOnDisk } from '../../../src/store/engine/level.ts'
import { removeUnfinishedFiles } from '../../../src/store/values/unfinished-files.ts'
import { encodeValueFile } from '../../../src/store/values/value-pointer.ts'

it("removes value files that LevelDB does not reference, unless one of LevelDB's table files is missing (rule 29)", async () => {
  const directory = await mkdtemp(join(tmpdir(), 'trivet-unfinished-'))
  onTestFinished(() => rm(directory, { recursive: true }))
  const namesEnding = async (end: string) =>
    (await readdir(directory)).filter((name) => name.endsWith(end)).sort()
  const level = new LevelOnDisk(directory, { writeBufferSize: 2 ** 20 })
  await level.open()
  // The row about the first file is in a table, and the row about the second file is in LevelDB's log.
  await level.write([encodeValueFile(1, { size: 1, garbageBytes: 0 })], realClock)
  await level.compact()
  await level.write([encodeValueFile(2, { size: 1, garbageBytes: 0 })], realClock)
  await level.close()
  for (const file of [1, 2, 3, 4]) await writeFile(join(directory, `00000${file}.values`), 'v')
  expect(await removeUnfinishedFiles(realDisk, directory)).toBe(true)
  expect(await namesEnding('.values')).toEqual(['000001.values', '000002.values'])
  await writeFile(join(directory, '000003.values'), 'v')
  for (const table of await namesEnding('.ldb')) await rm(join(directory, table))
  expect(await removeUnfinishedFiles(realDisk, directory)).toBe(false)
})
