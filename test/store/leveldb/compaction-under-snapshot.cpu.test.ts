// LevelDB 1.20 can return an older value if it compacts while a snapshot is open (google/leveldb issue 320).
// Wrong values are rare, but their precondition is common: two versions of a key split across two tables of
// one level. This test looks for such split keys.

import { describe, expect, it } from 'vitest'
import { LevelOnDisk } from '../../../src/store/engine/level.ts'
import { ReadWriteLock } from '../../../src/store/engine/read-write-lock.ts'
import { keysSplitAcrossTables } from '../../../src/store/leveldb/legacy/torn-keys.ts'
import { LevelFormatError } from '../../../src/store/leveldb/level-bytes.ts'
import { xorshift } from '../../../src/testing/simulator/storage/memory-state.ts'
import { batch, bootstrapRecord, entry, set, TestStates } from '../../support/state-fixtures.ts'

/**
 * There are few keys, so that each key gets about ten versions during one long read. Most tables then end
 * between two versions of a key.
 */
const keys = 2000
const valueBytes = 2048
const setsPerEntry = 50
const entries = 2000
/**
 * The test looks for split keys after every this many entries, because the next compaction may merge them
 * again.
 */
const splitCheckInterval = 10
/** After every this many entries, the test checks all values, ends the long reads and starts new ones. */
const valueCheckInterval = 400

const noise = Buffer.alloc(valueBytes * 64)
const fill = xorshift(1)
for (let at = 0; at < noise.length; at += 4) noise.writeUInt32LE(Math.floor(fill() * 2 ** 32), at)

/** Returns an incompressible value that begins with the number of the set that wrote it. */
function bytesOf(number: number): Buffer {
  const from = (number * 7) % (noise.length - valueBytes)
  const value = Buffer.from(noise.subarray(from, from + valueBytes))
  value.writeUInt32LE(number, 0)
  return value
}

const keyOf = (key: number): Buffer => Buffer.from(`key/${String(key).padStart(8, '0')}`)

/** A broken lock that lets batches run while there are readers. */
class NoLock extends ReadWriteLock {
  override write<T>(run: () => Promise<T>): Promise<T> {
    return run()
  }
}

/** A LevelDB without the protection: batches do not wait, and long reads keep a LevelDB snapshot open. */
class UnlockedLevel extends LevelOnDisk {
  override readonly lock = new NoLock()
}

/** Counts the split keys. Retries while LevelDB is appending to its MANIFEST. */
async function countSplitKeys(directory: string): Promise<number> {
  for (;;) {
    try {
      return (await keysSplitAcrossTables(directory)).length
    } catch (error) {
      if (!(error instanceof LevelFormatError)) throw error
    }
  }
}

type Found = { readonly splitKeys: number; readonly wrong: readonly string[] }

/** Writes random keys during long reads, and stops early if a key is split across two tables of one level. */
async function load(Level: typeof LevelOnDisk, seed: number): Promise<Found> {
  await using testStates = new TestStates()
  const directory = await testStates.directory()
  const level = new Level(directory, { writeBufferSize: 4 * 1024 * 1024 })
  await level.open()
  const { state } = await testStates.open(level, { bootstrapRecord: { ...bootstrapRecord, valueBytes } })
  const random = xorshift(seed)
  const newest = new Map<number, number>()
  const wrong: string[] = []
  let splitKeys = 0
  let number = 0
  let endReads: () => Promise<unknown> = async () => undefined
  for (let index = 1; index <= entries; index++) {
    const acked = number
    const commands = Array.from({ length: setsPerEntry }, () => {
      const key = Math.floor(random() * keys)
      number += 1
      newest.set(key, number)
      return [number, set(keyOf(key), bytesOf(number))] as const
    })
    await state.apply([entry(index, [batch(commands, { acked })])])
    if (index % splitCheckInterval !== 0) continue
    // Flush now, because otherwise timers would decide how many versions of a key reach LevelDB.
    await state.flush()
    splitKeys = await countSplitKeys(directory)
    if (splitKeys > 0) break
    if (index % valueCheckInterval !== 0) continue
    await endReads()
    for (const [key, expected] of newest) {
      const item = await state.reads.get('default', keyOf(key))
      const found = item === undefined ? 0 : Buffer.from(item.value).readUInt32LE(0)
      if (found !== expected) wrong.push(`${keyOf(key)} is ${found}, not ${expected}`)
    }
    endReads = await beginReads()
  }
  await endReads()
  // Once a key is split, any compaction may resurrect its older value, and the digest would then differ.
  if (splitKeys === 0) {
    await state.verifyRows()
    expect(testStates.failures).toEqual([])
  }
  return { splitKeys, wrong }

  /** Starts each kind of long read, and leaves it unfinished. Returns a function that ends them. */
  async function beginReads(): Promise<() => Promise<unknown>> {
    if (level instanceof UnlockedLevel) {
      const iterator = level.iterator()
      await iterator.next()
      return () => iterator.close()
    }
    const read = await state.reads.openRead([{ store: 'default' }], { limit: 100, maxBytes: 65_536 })
    await read.pages().next()
    const snapshot = await state.copies.snapshot()
    await snapshot.chunk(undefined, 65_536)
    return () => Promise.all([read.close(), snapshot.close()])
  }
}

describe('LevelDB under concurrent writes and long reads', () => {
  it("with the read-write lock, a key's versions never end up in several tables of one level (rule 28)", async () => {
    const seed = Number(process.env['SEED'] ?? 1)
    expect(await load(LevelOnDisk, seed)).toEqual({ splitKeys: 0, wrong: [] })
  })

  it("without the read-write lock, LevelDB's compaction bug splits a key's versions across tables", async () => {
    expect((await load(UnlockedLevel, 1)).splitKeys).toBeGreaterThan(0)
  })
})
