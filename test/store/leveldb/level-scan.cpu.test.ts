// Reads LevelDB's tables without LevelDB, and compares the rows with those that LevelDB returns.

import { cp, mkdtemp, readdir, readFile, rm, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { Level } from 'level'
import { afterAll, beforeAll, describe, expect, it } from 'vitest'
import { realDisk } from '../../../src/store/disk/real-disk.ts'
import { LevelFormatError } from '../../../src/store/leveldb/level-bytes.ts'
import { compareTablesByFirstRow, type LiveTable } from '../../../src/store/leveldb/level-records.ts'
import { hasChangesInLogs, scanTables } from '../../../src/store/leveldb/level-scan.ts'
import { seeded } from '../../../src/testing/simulator/storage/memory-disk.ts'

const directories: string[] = []

async function temporary(): Promise<string> {
  const directory = await mkdtemp(join(tmpdir(), 'trivet-scan-'))
  directories.push(directory)
  return directory
}

afterAll(async () => {
  for (const directory of directories) await rm(directory, { recursive: true, force: true })
})

const encodings = { keyEncoding: 'buffer', valueEncoding: 'buffer' } as const

async function openLevel(directory: string): Promise<Level<Buffer, Buffer>> {
  const level = new Level<Buffer, Buffer>(directory, { ...encodings, writeBufferSize: 64 * 1024 })
  await level.open()
  return level
}

/**
 * Returns keys that often share prefixes. One key is empty, and some are longer than the cursor's initial
 * buffer.
 */
function keyOf(random: () => number, keyCount: number): Buffer {
  const number = Math.floor(random() * keyCount)
  const kind = number % 7
  if (number === 0) return Buffer.alloc(0)
  if (kind === 0) return Buffer.from(`${'long/'.repeat(90)}${number}`)
  if (kind === 1) return Buffer.from([number & 255, 0, 255, number >> 8])
  return Buffer.from(`key/${number}`)
}

function someValue(random: () => number): Buffer {
  const size = Math.floor(random() ** 4 * 9000)
  const isNoise = random() < 0.5
  return Buffer.from(
    Array.from({ length: size }, (_, at) => (isNoise ? Math.floor(random() * 256) : at & 15)),
  )
}

/**
 * Writes, overwrites and deletes rows, some while a snapshot is open, so that tables have several versions of
 * a row.
 */
async function fill(directory: string, seed: number): Promise<void> {
  const random = seeded(seed)
  const keyCount = 20 + Math.floor(random() * 800)
  for (let round = 0; round < 4; round++) {
    const level = await openLevel(directory)
    const snapshot = random() < 0.5 ? level.snapshot() : undefined
    for (let step = 0; step < 12; step++) {
      const batch = level.batch()
      for (let row = 0; row < 20; row++) {
        if (random() < 0.25) batch.del(keyOf(random, keyCount))
        else batch.put(keyOf(random, keyCount), someValue(random))
      }
      await batch.write()
    }
    await snapshot?.close()
    await level.close()
  }
  // Reopen once, so that LevelDB flushes its log to a table.
  await (await openLevel(directory)).close()
}

type Row = readonly [key: string, value: string]

async function scanned(directory: string, from: Buffer = Buffer.alloc(0)): Promise<readonly Row[]> {
  const rows: Row[] = []
  const onRow = (key: Buffer, value: Buffer) => void rows.push([key.toString('hex'), value.toString('hex')])
  for await (const _ of scanTables(realDisk, directory, { from, onRow }))
    expect(rows.length).toBeGreaterThan(0)
  return rows
}

async function listed(directory: string, from: Buffer = Buffer.alloc(0)): Promise<readonly Row[]> {
  const level = await openLevel(directory)
  const rows = await level.iterator({ gte: from }).all()
  await level.close()
  return rows.map(([key, value]) => [key.toString('hex'), value.toString('hex')])
}

describe("scanning LevelDB's table files directly", () => {
  it.each([1, 2, 3, 4, 5, 6, 7, 8])(
    'scans the same rows from the table files as LevelDB returns (seed %i)',
    async (seed) => {
      const directory = await temporary()
      await fill(directory, seed)
      expect(await hasChangesInLogs(realDisk, directory)).toBe(false)
      const random = seeded(seed)
      const froms = [Buffer.alloc(0), keyOf(random, 800), Buffer.from('key/5'), Buffer.of(255, 255, 255)]
      const found = []
      for (const from of froms) found.push(await scanned(directory, from))
      for (const [at, from] of froms.entries()) expect(found[at]).toEqual(await listed(directory, from))
      expect(found[0]?.length).toBeGreaterThan(10)
    },
  )

  it('sorts table files by their first key, and puts the table with the newer version first if the keys are equal', () => {
    const table = (key: string, change: number): LiveTable => {
      const smallest = Buffer.concat([Buffer.from(key), Buffer.of(1, change, 0, 0, 0, 0, 0, 0)])
      return { level: 1, number: change, bytes: 0, smallestKey: smallest, largestKey: smallest }
    }
    const tables = [table('b', 5), table('a\0', 4), table('a', 1), table('a', 3)]
    expect(tables.sort(compareTablesByFirstRow).map(({ number }) => number)).toEqual([3, 1, 4, 5])
  })

  it("reports that LevelDB's log has changes that are in no table yet", async () => {
    const directory = await temporary()
    const level = await openLevel(directory)
    await level.put(Buffer.from('a'), Buffer.from('b'))
    await level.close()
    expect(await hasChangesInLogs(realDisk, directory)).toBe(true)
  })

  describe('with a corrupt table', () => {
    let directory: string
    let table: string
    let intact: Buffer

    beforeAll(async () => {
      directory = await temporary()
      const level = await openLevel(directory)
      const batch = level.batch()
      for (let row = 0; row < 30; row++) batch.put(Buffer.from(`key-${row}`), Buffer.alloc(60, `${row} `))
      await batch.write()
      await level.close()
      await (await openLevel(directory)).close()
      table = join(directory, (await readdir(directory)).find((name) => name.endsWith('.ldb')) ?? '')
      intact = await readFile(table)
    })

    it('finishes or throws LevelFormatError when it scans a table with any byte changed', async () => {
      const intactRows = await scanned(directory)
      expect(intactRows).toHaveLength(30)
      const outcomes = new Set<string>()
      for (let at = 0; at < intact.length; at++) {
        for (const flip of [1, 128]) {
          const bytes = Buffer.from(intact)
          bytes[at] = (bytes[at] ?? 0) ^ flip
          await writeFile(table, bytes)
          try {
            await scanned(directory)
            outcomes.add('rows')
          } catch (error) {
            expect(error).toBeInstanceOf(LevelFormatError)
            outcomes.add('error')
          }
        }
      }
      expect(outcomes).toEqual(new Set(['rows', 'error']))
      await writeFile(table, intact)
    })

    it('throws LevelFormatError when it scans a truncated table', async () => {
      const copy = await temporary()
      await cp(directory, copy, { recursive: true })
      await writeFile(join(copy, table.slice(directory.length)), intact.subarray(0, -20))
      await expect(scanned(copy)).rejects.toThrow(LevelFormatError)
    })
  })
})
