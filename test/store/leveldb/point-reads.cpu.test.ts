// Tests that point reads return the same as LevelDB's `get` during compactions and after restarts, and that
// they report corruption.

import { mkdir, mkdtemp, readdir, readFile, rm, truncate, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { Level } from 'level'
import { afterEach, beforeEach, describe, expect, it, vi } from 'vitest'
import { realClock } from '../../../src/runtime/clock.ts'
import { realDisk } from '../../../src/store/disk/real-disk.ts'
import { classifyLevelError, failureOf } from '../../../src/store/engine/failure.ts'
import { LevelOnDisk, writeRows } from '../../../src/store/engine/level.ts'
import type { Row } from '../../../src/store/engine/overlay.ts'
import { SlowReadDetector } from '../../../src/store/engine/slow-read-detector.ts'
import type { BlockHandle } from '../../../src/store/leveldb/block-cursor.ts'
import { loadManifest } from '../../../src/store/leveldb/level-files.ts'
import { blockSize } from '../../../src/store/leveldb/level-records.ts'
import { blockEndOffset, checkIndexAndFilter } from '../../../src/store/leveldb/level-table.ts'
import { ManifestFollower } from '../../../src/store/leveldb/manifest-follower.ts'
import { PointReads } from '../../../src/store/leveldb/point-reads.ts'
import { seeded } from '../../../src/testing/simulator/storage/memory-disk.ts'
import { clearFilters } from './table-corruption.ts'

const seed = Number(process.env['TRIVET_SEED'] ?? 1)
const never = Number.POSITIVE_INFINITY
const allRows = { first: Buffer.of(0), last: Buffer.alloc(400, 255) }

let directory: string
let level: LevelOnDisk
let random: () => number

beforeEach(async () => {
  directory = await mkdtemp(join(tmpdir(), 'trivet-point-reads-'))
  random = seeded(seed)
})

afterEach(async () => {
  vi.restoreAllMocks()
  await level.close()
  await rm(directory, { recursive: true })
})

async function open(minBytesForPointReads: number, writeBufferSize = 64 * 1024): Promise<void> {
  level = new LevelOnDisk(directory, { writeBufferSize, minBytesForPointReads })
  await level.open()
}

const randomBelow = (limit: number) => Math.floor(random() * limit)
const pool = Buffer.from(Array.from({ length: 2 ** 17 }, seeded(seed)).map((share) => share * 256))
function noise(length: number): Buffer {
  const from = randomBelow(pool.length - length)
  return pool.subarray(from, from + length)
}
const hex = (value: Uint8Array | undefined) => value && Buffer.from(value).toString('hex')

/**
 * Draws keys of every length modulo 4, with bytes above 127. Some keys are long, and some have another key as
 * their prefix.
 */
function drawKeys(count: number): Buffer[] {
  const keys: Buffer[] = []
  while (keys.length < count) {
    const start = randomBelow(3) === 0 ? keys[randomBelow(keys.length)] : undefined
    keys.push(
      Buffer.concat([
        start?.subarray(0, 300) ?? Buffer.of(1),
        noise(randomBelow(3) === 0 ? 300 : 1 + randomBelow(9)),
      ]),
    )
  }
  return keys
}

/**
 * Draws deletes, and values that are empty, compressible, incompressible, or larger than the lookup's shared
 * buffers.
 */
function drawRows(keys: readonly Buffer[], count: number): Row[] {
  return Array.from({ length: count }, () => {
    const kind = randomBelow(200)
    const size = kind === 199 ? 20_000 : randomBelow(400)
    const value = randomBelow(2) === 0 ? noise(size) : Buffer.alloc(size, String(random()))
    return {
      key: keys[randomBelow(keys.length)] as Buffer,
      value: kind < 40 ? undefined : kind < 45 ? Buffer.alloc(0) : value,
    }
  })
}

/** Reads a key through LevelDB itself, bypassing the point reads. */
const fromLevelDb = (key: Buffer) =>
  hex(Level.prototype.getSync.call(level, key, {}) as Uint8Array | undefined)

describe(`reads of single keys directly from LevelDB's table files (seed ${seed})`, () => {
  /**
   * Writes batches to `level`, and compares point reads with LevelDB during and after each batch. Returns how
   * many reads were answered from the tables.
   */
  async function compare(points: PointReads, keys: readonly Buffer[], batches: number): Promise<number> {
    let answered = 0
    const check = (some: readonly Uint8Array[]) => {
      for (const key of some) {
        const found = points.find(key)
        if (found === undefined) continue
        answered += 1
        if (hex(found.value) !== fromLevelDb(key as Buffer)) expect.fail(`the key ${hex(key)} differs`)
      }
    }
    const some = () => Array.from({ length: 40 }, () => keys[randomBelow(keys.length)] as Buffer)
    let latest: Uint8Array[] = []
    for (let batch = 0; batch < batches; batch++) {
      const rows = drawRows(keys, 1 + randomBelow(120))
      const written = points.trackBatch((onKey) => writeRows(level, rows, realClock, onKey))
      check(some())
      await written
      latest = [...rows.map(({ key }) => key), ...latest].slice(0, 300)
      if (randomBelow(2) === 0) await points.closeFiles()
      if (randomBelow(40) === 0)
        await level.tables.compact({ first: allRows.first, last: Buffer.of(1, randomBelow(64)) }, () => true)
      check([...latest, ...some()])
    }
    await points.closeFiles()
    return answered
  }

  /**
   * Repeats `compare` until the tables have answered enough reads, because their share depends on how fast
   * LevelDB compacts.
   */
  async function compareEnough(points: PointReads, keys: readonly Buffer[], reads: number): Promise<void> {
    let answered = 0
    for (let round = 0; round < 200 && answered < reads; round++) answered += await compare(points, keys, 10)
    expect(answered).toBeGreaterThanOrEqual(reads)
  }

  it('returns the same rows as LevelDB during batches and compactions, and after restarts', async () => {
    const keys = drawKeys(2000)
    await open(never)
    const points = new PointReads(new ManifestFollower(directory), 0)
    const manifest = join(directory, (await readFile(join(directory, 'CURRENT'), 'utf8')).trimEnd())
    // The MANIFEST is parsed incrementally, so make it grow past the end of its first block.
    while ((await readFile(manifest)).length < blockSize) await compare(points, keys, 10)
    await compareEnough(points, keys, 2000)
    for (let restart = 0; restart < 2; restart++) {
      await level.close()
      await open(never)
      await compareEnough(new PointReads(new ManifestFollower(directory), 0), keys, 500)
    }
  })

  it('returns the same rows as LevelDB while the MANIFEST cannot be read, and afterwards', async () => {
    const keys = drawKeys(2000)
    await open(never)
    const points = new PointReads(new ManifestFollower(directory), 0)
    const second = join(directory, 'MANIFEST-999999')
    for (let round = 0; round < 4; round++) {
      await compareEnough(points, keys, 200)
      await mkdir(second)
      await compare(points, keys, 1 + randomBelow(12))
      await rm(second, { recursive: true, force: true })
    }
  })

  /** Creates three tables, each with a third of these keys. */
  async function fillThreeTables(keys: readonly Buffer[], minBytesForPointReads = 0): Promise<void> {
    for (let table = 0; table < 3; table++) {
      await open(never, 2 ** 24)
      const third = keys.filter((_, at) => at % 3 === table)
      await level.write(
        third.map((key) => ({ key, value: key })),
        realClock,
      )
      await level.close()
    }
    await open(minBytesForPointReads, 2 ** 24)
    const trackBatch = vi.spyOn(PointReads.prototype, 'trackBatch')
    await level.write([{ key: Buffer.of(0), value: undefined }], realClock)
    await (trackBatch.mock.contexts[0] as PointReads).closeFiles()
  }

  /** Compacts an empty range. That makes LevelDB start a new log, and waits for a compaction in progress. */
  const compactNothing = () =>
    level.tables.compact({ first: Buffer.of(255), last: Buffer.of(255) }, () => true)

  const numbered = Array.from({ length: 3000 }, (_, n) =>
    Buffer.from(`key ${String((n + 1500) % 3000).padStart(4, '0')}`),
  )

  it("reads rows from the table files without triggering the compactions that LevelDB's own reads trigger", async () => {
    await fillThreeTables(numbered)
    const tables = async () => (await loadManifest(realDisk, directory)).tables.map(({ number }) => number)
    const before = await tables()

    expect(numbered.map((key) => hex(level.getSync(key)))).toEqual(numbered.map(hex))
    await compactNothing()
    expect(await tables()).toEqual(expect.arrayContaining(before))

    expect((await level.getMany(numbered)).map(hex)).toEqual(numbered.map(hex))
    let now = before
    for (let round = 0; round < 1000 && before.every((table) => now.includes(table)); round++) {
      for (const key of numbered.slice(0, 200)) fromLevelDb(key)
      await compactNothing()
      now = await tables()
    }
    expect(now).not.toEqual(expect.arrayContaining(before))
  })

  it('returns the latest write through `getSync` and `getMany`, in buffers that later reads do not overwrite', async () => {
    await fillThreeTables(numbered)
    const rows = numbered.slice(0, 90).map((key, at) => ({ key, value: [undefined, noise(9)][at % 2] }))
    await level.write(rows, realClock)
    const expected = [...rows.map(({ value }) => value), ...numbered.slice(rows.length)].map(hex)

    expect(numbered.map((key) => level.getSync(key)).map(hex)).toEqual(expected)
    expect((await level.getMany(numbered)).map(hex)).toEqual(expected)
  })

  it('falls back to LevelDB for a key that was being written while LevelDB switched log files', async () => {
    await fillThreeTables(numbered)
    const points = new PointReads(new ManifestFollower(directory), 0)
    const refresh = async () => {
      await points.trackBatch(async () => {})
      await points.closeFiles()
    }
    await refresh()
    const row = { key: numbered[0] as Buffer, value: noise(9) }
    await points.trackBatch(async (onKey) => {
      onKey(row.key)
      await refresh()
      await compactNothing()
      await refresh()
      await writeRows(level, [row], realClock)
    })
    await points.closeFiles()

    expect(points.find(numbered[1] as Buffer)).toBeDefined()
    expect(points.find(row.key)).toBeUndefined()
  })

  it("leaves the read of a newly written key to LevelDB if it could not list LevelDB's files after the write", async () => {
    await fillThreeTables(numbered)
    const points = new PointReads(new ManifestFollower(directory), 0)
    const write = async (...rows: Row[]) => {
      await points.trackBatch((onKey) => writeRows(level, rows, realClock, onKey))
      await points.closeFiles()
    }
    await write()
    await compactNothing()
    const row = { key: numbered[0] as Buffer, value: noise(9) }
    vi.spyOn(realDisk, 'list').mockRejectedValueOnce(new Error('Too many open files'))
    await write(row)
    await write()

    expect(points.find(numbered[1] as Buffer)).toBeDefined()
    expect(points.find(row.key)).toBeUndefined()
  })

  const inPlace = (change: (file: Buffer) => Buffer) => async (path: string) =>
    writeFile(path, change(await readFile(path)), { flag: 'r+' })

  /**
   * Corrupts the two older tables, which LevelDB has not opened yet. Returns the failure type of reading all
   * keys with `getSync` and with `getMany`.
   */
  async function failuresAfter(corrupt: (path: string) => Promise<void>, minBytesForPointReads = 0) {
    // On a starved machine `getMany` would leave its reads to LevelDB, which verifies no checksum.
    vi.spyOn(SlowReadDetector.prototype, 'prefersThreadPool', 'get').mockReturnValue(false)
    await fillThreeTables(numbered, minBytesForPointReads)
    const tables = (await readdir(directory)).filter((name) => name.endsWith('.ldb')).sort()
    for (const name of tables.slice(0, 2)) await corrupt(join(directory, name))
    const reads = [async () => numbered.map((key) => level.getSync(key)), () => level.getMany(numbered)]
    return Promise.all(
      reads.map((read) =>
        read().then(
          () => 'none',
          (error) => failureOf(classifyLevelError(error, 'read')).type,
        ),
      ),
    )
  }

  it.each([
    ['is truncated', (path: string) => truncate(path, 100)],
    ['is overwritten', inPlace((file) => noise(file.length))],
    [
      'has a block of zeros',
      inPlace((file) =>
        file.fill(0, 0, blockEndOffset(checkIndexAndFilter(file)[0]?.location as BlockHandle)),
      ),
    ],
    ['has filters that hide its keys', clearFilters],
    ['has a corrupt index', inPlace((file) => file.fill(1, file.length - 90, file.length - 88))],
  ])('a read reports corruption if a LevelDB table file is corrupt: the file %s', async (_, corrupt) => {
    expect(await failuresAfter(corrupt)).toEqual(['corrupt', 'corrupt'])
  })

  it.each([0, never])(
    'reports a disk failure, not corruption, if a table file is missing, with or without direct reads: threshold %d',
    async (from) => {
      expect(await failuresAfter((path) => rm(path), from)).toEqual(['disk', 'disk'])
    },
  )

  it('reports corruption if LevelDB itself finds a truncated table', async () => {
    expect(await failuresAfter((path) => truncate(path, 100), never)).toEqual(['corrupt', 'corrupt'])
  })
})
