import { mkdtemp, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterEach, beforeEach, describe, expect, it } from 'vitest'
import { LevelOnDisk } from '../../../src/store/engine/level.ts'
import { keysSplitAcrossTables } from '../../../src/store/leveldb/legacy/torn-keys.ts'

let directory: string
let level: LevelOnDisk

beforeEach(async () => {
  directory = await mkdtemp(join(tmpdir(), 'trivet-state-level-'))
  level = new LevelOnDisk(directory, { writeBufferSize: 1024 * 1024 })
  await level.open()
})

afterEach(async () => {
  await level.close()
  await rm(directory, { recursive: true })
})

const key = Buffer.from('torn')

/** Returns a large random value, because LevelDB would compress many regular values into one table. */
function value(number: number): Buffer {
  const bytes = Buffer.from(crypto.getRandomValues(new Uint8Array(65_536)))
  return Buffer.concat(
    [Buffer.from([number]), ...Array<Buffer>(12).fill(bytes)].map((part) => Buffer.from(part)),
  )
}

describe('a full LevelDB compaction', () => {
  it("merges a key's versions into one table file after open LevelDB snapshots had spread them over several (rule 28)", async () => {
    // Write batches while snapshots are open, as older versions of Trivet did.
    const snapshots = []
    for (let number = 1; number <= 12; number++) {
      await level.batch().put(key, value(number)).write()
      const snapshot = level.iterator()
      await snapshot.next()
      snapshots.push(snapshot)
    }
    await level.compact()
    expect(await keysSplitAcrossTables(directory)).not.toEqual([])
    for (const snapshot of snapshots) await snapshot.close()

    await level.compact()

    expect(await keysSplitAcrossTables(directory)).toEqual([])
    expect((await level.get(key))?.[0]).toBe(12)
  })
})
