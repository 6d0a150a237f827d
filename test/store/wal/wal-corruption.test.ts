// Tests how the write-ahead log classifies bad bytes: as a torn write or as corruption (safety rule 2).

import { describe, expect, it } from 'vitest'
import { batchBytes, batchHeaderBytes, sealBatch } from '../../../src/store/wal/wal-format.ts'
import type { MemoryDisk } from '../../../src/testing/simulator/storage/memory-disk.ts'
import {
  command,
  createLog,
  directory,
  emptyDisk,
  firstBatch,
  openLog,
  plain,
  readAll,
  refusal,
  segment,
} from '../../support/wal-fixtures.ts'

describe('a torn tail', () => {
  it('discards all of a torn append, even its intact later part, and never recovers it on a later restart (rule 2)', async () => {
    const disk = await emptyDisk()
    const wal = await createLog(disk)
    await wal.append({ entries: [command(1, 1, 'a')] })
    const torn = firstBatch(disk, 1) + 512
    // The append has two batches, because both entries do not fit into one.
    await wal.append({
      entries: [command(2, 1, Buffer.alloc(90_000, 2)), command(3, 1, Buffer.alloc(90_000, 3))],
    })
    disk.crash()
    disk.flip(segment(1), (torn + 1000) * 8)
    // Keep the old segment on disk. The log would remove it, because the new segment has all remaining
    // entries.
    disk.fail({ call: 'remove', code: 'EIO' })
    const notices: Error[] = []
    const opened = await openLog(disk, { onNotice: (error) => notices.push(error) })
    expect(opened.recovered.lastIndex).toBe(1)
    expect(opened.recovered.repaired.cutBytes).toBeGreaterThan(180_000)
    await opened.append({ entries: [command(2, 2, 'B')] })
    await opened.close()
    expect(notices.map(String)).toEqual(['Error: Old segments of the log in /data/log could not be removed.'])
    disk.flip(segment(1), (torn + 1000) * 8)
    const again = await openLog(disk)
    expect(plain(await readAll(again))).toEqual(plain([command(1, 1, 'a'), command(2, 2, 'B')]))
  })

  it('tells a torn write from corruption even if a value in it forges valid batch headers (rule 2)', async () => {
    const disk = await emptyDisk()
    const wal = await createLog(disk)
    await wal.append({ entries: [command(1, 1, 'a')] })
    const salt = Buffer.from(disk.contents(segment(1))).readUInt32LE(16)
    const start = firstBatch(disk, 1) + 512
    // The value begins 6 bytes into the body, after the entry's type, index, term and length.
    const value = Buffer.alloc(100 * 512)
    for (let sector = 1; sector < 99; sector++) {
      const position = { segment: 1, offset: start + sector * 512 }
      const forged = Buffer.alloc(batchBytes(0))
      const durable = { segment: 1, offset: start + 100 * 512 }
      sealBatch(
        forged,
        0,
        { ...position, salt },
        { bodyBytes: 0, durablePosition: durable, firstIndex: 0, entryCount: 0 },
      )
      forged.copy(value, sector * 512 - batchHeaderBytes - 6)
    }
    await wal.append({ entries: [command(2, 1, value)] })
    expect(plain(await wal.read({ from: 2, to: 2, maxBytes: 1 }))).toEqual(plain([command(2, 1, value)]))
    disk.crash()
    disk.flip(segment(1), start * 8)
    expect((await openLog(disk)).recovered).toMatchObject({ lastIndex: 1 })
  })

  it('removes a temporary segment file that a crash has left before its rename', async () => {
    const disk = await emptyDisk()
    await createLog(disk)
    let calls = 1
    while (!(await disk.list(directory)).some((name) => name.endsWith('.new'))) {
      disk.crash()
      const stopped = disk.stopAfter(calls++)
      openLog(disk).catch(() => {})
      await stopped
      disk.crash()
    }
    const opened = await openLog(disk)
    expect((await disk.list(directory)).filter((name) => name.endsWith('.new'))).toEqual([])
    expect(opened.recovered.incarnation).toBe(2)
  })
})

describe('corruption', () => {
  async function logOf(appends: number): Promise<{ disk: MemoryDisk; start: number }> {
    const disk = await emptyDisk()
    const wal = await createLog(disk)
    for (let index = 1; index <= appends; index++)
      await wal.append({ entries: [command(index, 1, `v${index}`)] })
    disk.crash()
    return { disk, start: firstBatch(disk, 1) }
  }

  it('reports a corrupt batch length as corruption, with the file and the position (rule 2)', async () => {
    const { disk, start } = await logOf(3)
    disk.flip(segment(1), (start + 12) * 8 + 13)
    const error = await refusal(openLog(disk))
    expect(error.code).toBe('corrupt')
    expect(error.message).toContain(
      `The log is corrupt: in ${segment(1)} at position ${start}, a batch cannot be read, although a later record ` +
        'shows that it was durable.',
    )
    expect(error.message).not.toContain('\n')
  })

  it('detects a batch that the disk wrote to the wrong offset', async () => {
    const { disk, start } = await logOf(3)
    const bytes = Buffer.from(disk.contents(segment(1)))
    const file = await disk.open(segment(1), { access: 'write', durable: true })
    await file.write(start + 512, bytes.subarray(start + 1024, start + 1536))
    await file.write(start + 1024, Buffer.alloc(512))
    await file.close()
    const error = await refusal(openLog(disk))
    expect(error.code).toBe('corrupt')
    expect(error.message).toContain(`at position ${start + 512}`)
  })

  it('treats a corrupt last batch as a torn write only after a crash, and only if it was never applied (rule 2)', async () => {
    const last = async (how: 'crash' | 'close' | 'applied') => {
      const disk = await emptyDisk()
      const wal = await createLog(disk)
      await wal.append({ entries: [command(1, 1, 'a')] })
      await wal.append({ entries: [command(2, 1, 'b')] })
      if (how === 'close') await wal.close()
      disk.crash()
      disk.flip(segment(1), (firstBatch(disk, 1) + 512 + 60) * 8)
      return openLog(disk, how === 'applied' ? { applied: { index: 2, term: 1 } } : {})
    }
    expect((await last('crash')).recovered).toMatchObject({ lastIndex: 1, repaired: { cutBytes: 512 } })
    expect((await refusal(last('close'))).code).toBe('corrupt')
    expect((await refusal(last('applied'))).message).toContain(
      'ends with entry 1, but entry 2 has been applied',
    )
  })

  it('reports a flipped bit in the entries that a restart has rewritten as corruption, not as a torn write', async () => {
    const { disk } = await logOf(2)
    await openLog(disk)
    disk.crash()
    disk.flip(segment(2), (firstBatch(disk, 2) + 60) * 8)
    expect((await refusal(openLog(disk))).code).toBe('corrupt')
  })

  it('refuses to open a log whose entry has a different term than the entry that was applied at that index', async () => {
    const disk = await emptyDisk()
    const wal = await createLog(disk)
    await wal.append({ entries: [command(1, 1, 'a'), command(2, 1, 'b'), command(3, 1, 'c')] })
    await wal.append({ entries: [command(2, 2, 'B')] })
    disk.crash()
    disk.flip(segment(1), (firstBatch(disk, 1) + 512 + 60) * 8)
    const error = await refusal(openLog(disk, { applied: { index: 2, term: 2 } }))
    expect(error.message).toContain('entry 2 is of term 1, but the one of term 2')
  })

  it('reports a corrupt segment header, and a missing, misnamed or foreign segment, as corruption', async () => {
    const build = async () => {
      const disk = await emptyDisk()
      const wal = await createLog(disk, { segmentBytes: 8192 })
      for (let index = 1; index < 12; index++)
        await wal.append({ entries: [command(index, 1, Buffer.alloc(3000))] })
      expect(wal.counters().segments).toBeGreaterThan(3)
      await wal.close()
      return disk
    }
    const headerFlipped = await build()
    headerFlipped.flip(segment(3), 100 * 8)
    expect((await refusal(openLog(headerFlipped))).message).toContain('does not match its checksum')
    const middleGone = await build()
    await middleGone.remove(segment(2))
    expect((await refusal(openLog(middleGone))).message).toContain('segment 3 follows 1')
    const firstGone = await build()
    await firstGone.remove(segment(1))
    expect((await refusal(openLog(firstGone))).message).toContain('segments 1 to 1 are missing')
    const swapped = await build()
    await swapped.rename(segment(2), segment(3))
    expect((await refusal(openLog(swapped))).message).toContain('does not match its name')
    const { disk: mixed } = await logOf(3)
    await openLog(mixed)
    const { disk: shorter } = await logOf(2)
    await openLog(shorter)
    const file = await mixed.open(segment(2), { access: 'write' })
    await file.write(0, shorter.contents(segment(2)))
    expect((await refusal(openLog(mixed))).message).toContain('does not continue')
  })

  it('changes no file when it refuses to open a corrupt log', async () => {
    const { disk, start } = await logOf(3)
    disk.flip(segment(1), (start + 70) * 8)
    const before = disk.contents(segment(1))
    await refusal(openLog(disk))
    expect(await disk.list(directory)).toEqual(['segment-0000000001.wal'])
    expect(disk.contents(segment(1))).toEqual(before)
  })

  it('rejects a read of an open log that includes a corrupt batch', async () => {
    const disk = await emptyDisk()
    const wal = await createLog(disk)
    await wal.append({ entries: [command(1, 1, 'a')] })
    await wal.append({ entries: [command(2, 1, 'b')] })
    disk.flip(segment(1), (firstBatch(disk, 1) + 52) * 8)
    expect((await refusal(wal.read({ from: 1, to: 2, maxBytes: 1000 }))).code).toBe('corrupt')
    expect(await wal.read({ from: 2, to: 2, maxBytes: 1000 })).toHaveLength(1)
  })
})

describe('the marker that confirms that the last append is complete', () => {
  it('an idle log writes a marker after its last append, so that corruption there is not taken for a torn write', async () => {
    const disk = await emptyDisk()
    const wal = await createLog(disk)
    await wal.append({ entries: [command(1, 1, 'a')] })
    const at = (firstBatch(disk, 1) + 60) * 8
    await wal.confirmTail()
    const { syncs } = wal.counters()
    await wal.confirmTail()
    expect(wal.counters().syncs).toBe(syncs + 1)
    await wal.confirmTail()
    await wal.confirmTail()
    expect(wal.counters().syncs).toBe(syncs + 1)
    disk.crash()
    disk.flip(segment(1), at)
    expect((await refusal(openLog(disk))).code).toBe('corrupt')
  })

  it('an append that arrives while the marker is being written succeeds, and both entries are readable', async () => {
    const wal = await createLog(await emptyDisk())
    await wal.append({ entries: [command(1, 1, 'a')] })
    await wal.confirmTail()
    const confirming = wal.confirmTail()
    await wal.append({ entries: [command(2, 1, 'b')] })
    await confirming
    expect(plain(await wal.read({ from: 1, to: 2, maxBytes: 1000 }))).toEqual(
      plain([command(1, 1, 'a'), command(2, 1, 'b')]),
    )
  })
})
