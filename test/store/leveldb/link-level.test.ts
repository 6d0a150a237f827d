import { existsSync } from 'node:fs'
import { mkdtemp, readdir, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { Level } from 'level'
import { afterEach, beforeEach, describe, expect, it } from 'vitest'
import { linkLevel } from '../../../src/store/leveldb/link-level.ts'
import { ManifestFollower } from '../../../src/store/leveldb/manifest-follower.ts'
import { xorshift } from '../../../src/testing/simulator/storage/memory-state.ts'

const encodings = { keyEncoding: 'utf8', valueEncoding: 'view' } as const
type Bytes = Level<string, Uint8Array>

let directory: string
let level: Bytes

beforeEach(async () => {
  directory = await mkdtemp(join(tmpdir(), 'trivet-link-level-'))
  level = new Level(join(directory, 'level'), { ...encodings, writeBufferSize: 256 * 1024 })
  await level.open()
})

afterEach(async () => {
  await level.close()
  await rm(directory, { recursive: true })
})

const random = xorshift(3)

/** Writes enough rows for many tables, and returns while LevelDB is still compacting them. */
async function write(): Promise<void> {
  for (let round = 0; round < 20; round++) {
    const batch = level.batch()
    for (let n = 0; n < 50; n++) {
      const value = Buffer.alloc(2048)
      for (let at = 0; at < value.length; at += 4) value.writeUInt32LE(Math.floor(random() * 2 ** 32), at)
      batch.put(`key-${Math.floor(random() * 400)}`, value)
    }
    await batch.write()
  }
}

async function rowsOf(rows: Bytes): Promise<readonly string[]> {
  const all = await rows.iterator().all()
  return all.map(([key, value]) => `${key} ${Buffer.from(value).toString('base64')}`)
}

async function rowsIn(copy: string): Promise<readonly string[]> {
  const opened: Bytes = new Level(copy, { ...encodings, createIfMissing: false })
  await opened.open()
  const rows = await rowsOf(opened)
  await opened.close()
  return rows
}

describe('a linked copy of an open LevelDB', () => {
  it('copies exactly the rows of one point in time while LevelDB compacts', async () => {
    for (let round = 0; round < 5; round++) {
      await write()
      const copy = join(directory, `copy-${round}`)
      await linkLevel(new ManifestFollower(level.location), copy)
      const expected = await rowsOf(level)
      await write()
      expect(await rowsIn(copy)).toEqual(expected)
    }
  })

  it.skipIf(!existsSync('/dev/shm'))(
    'falls back to copying the tables if hard links are not possible',
    async () => {
      await write()
      const elsewhere = await mkdtemp('/dev/shm/trivet-link-level-')
      try {
        await linkLevel(new ManifestFollower(level.location), join(elsewhere, 'copy'))
        expect(await rowsIn(join(elsewhere, 'copy'))).toEqual(await rowsOf(level))
      } finally {
        await rm(elsewhere, { recursive: true })
      }
    },
  )

  it('leaves no directory behind if the copy fails', async () => {
    await expect(
      linkLevel(new ManifestFollower(join(directory, 'nowhere')), join(directory, 'copy')),
    ).rejects.toThrow('ENOENT')
    expect(await readdir(directory)).toEqual(['level'])
  })
})
