// Tests that a table lookup verifies a block at every read, and never uses a cached block that a later read
// has overwritten.

import { randomBytes } from 'node:crypto'
import { readdir, readFile, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { expect, it, onTestFinished } from 'vitest'
import { realClock } from '../../../src/runtime/clock.ts'
import { realDisk } from '../../../src/store/disk/real-disk.ts'
import { LevelOnDisk } from '../../../src/store/engine/level.ts'
import { LevelFormatError } from '../../../src/store/leveldb/level-bytes.ts'
import { loadManifest } from '../../../src/store/leveldb/level-files.ts'
import type { LiveTable } from '../../../src/store/leveldb/level-records.ts'
import { closeTables, hashOfKey, TableLookup } from '../../../src/store/leveldb/table-lookup.ts'
import { TestStates } from '../../support/state-fixtures.ts'

it('detects corruption of a block that was read before, and still finds the rows in other blocks', async () => {
  await using testStates = new TestStates()
  onTestFinished(closeTables)
  const directory = await testStates.directory()
  // Each row fills a block, and is incompressible.
  const good = { key: Buffer.of(1, 1), value: randomBytes(8000) }
  const bad = { key: Buffer.of(1, 2), value: randomBytes(8000) }
  for (const rows of [[good, bad], []]) {
    // The second opening moves the rows into a table.
    const level = new LevelOnDisk(directory, { writeBufferSize: 64 * 1024 })
    await level.open()
    if (rows.length > 0) await level.write(rows, realClock)
    await level.close()
  }
  const path = join(directory, (await readdir(directory)).find((name) => name.endsWith('.ldb')) ?? '')
  const table = new TableLookup(path, (await loadManifest(realDisk, directory)).tables[0] as LiveTable)
  const find = ({ key }: typeof good) => table.find(key, hashOfKey(key))?.value
  expect(find(bad)).toEqual(bad.value)
  expect(find(good)).toEqual(good.value)
  const file = await readFile(path)
  const at = file.indexOf(bad.value)
  await writeFile(path, file.fill(0, at, at + 100))
  for (let again = 0; again < 2; again++) expect(() => find(bad)).toThrow(LevelFormatError)
  expect(find(good)).toEqual(good.value)
})
