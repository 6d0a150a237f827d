// Tests the guarantees of the write-ahead log (safety rules 1, 3 and 4), and the cases in which it refuses to
// open or append.

import { execFile } from 'node:child_process'
import { mkdtemp, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { fileURLToPath } from 'node:url'
import { promisify } from 'node:util'
import { describe, expect, it } from 'vitest'
import { realClock } from '../../../src/runtime/clock.ts'
import { realDisk } from '../../../src/store/disk/real-disk.ts'
import { encodeBootstrapRecord } from '../../../src/store/model/bootstrap-record.ts'
import { Wal } from '../../../src/store/wal/wal.ts'
import { encodeHeader, readHeader } from '../../../src/store/wal/wal-segment.ts'
import {
  beginning,
  bootstrapRecord,
  command,
  configurationOf,
  createLog,
  directory,
  emptyDisk,
  firstBatch,
  initialBase,
  node,
  openLog,
  plain,
  readAll,
  refusal,
  segment,
} from '../../support/wal-fixtures.ts'

it('refuses to open an empty log if LevelDB has applied an entry', async () => {
  const disk = await emptyDisk()
  await createLog(disk)
  expect((await openLog(disk, { applied: beginning })).recovered.lastIndex).toBe(0)
  expect((await refusal(openLog(disk, { applied: { index: 1, term: 1 } }))).code).toBe('corrupt')
})

it.skipIf(process.platform !== 'linux')(
  'stops appending after a write error on the real disk, and reopens with all acknowledged entries',
  async () => {
    const parent = await mkdtemp(join(tmpdir(), 'trivet-log-'))
    try {
      const place = join(parent, 'log')
      const child = fileURLToPath(new URL('limited-child.ts', import.meta.url))
      // The limit is in blocks of 512 or 1,024 bytes, depending on the shell. Either way it is more than a
      // header and less than a segment.
      const limited = `ulimit -f 300; exec "${process.execPath}" "${child}" "${place}"`
      const { stdout } = await promisify(execFile)('sh', ['-c', limited])
      const report: { acknowledged: number; error: string; again: string } = JSON.parse(stdout)
      expect(report.error).toContain('EFBIG')
      expect(report.again).toContain('accepts no more entries')
      expect(report.acknowledged).toBeGreaterThan(20)
      const options = { disk: realDisk, directory: place, node, clock: realClock, applied: undefined }
      const onNotice = (error: Error) => expect.fail(error.message)
      const { recovered } = await Wal.open({ ...options, onNotice })
      expect(recovered.lastIndex).toBeGreaterThanOrEqual(report.acknowledged)
    } finally {
      await rm(parent, { recursive: true })
    }
  },
)

describe('a log', () => {
  it('creates a log with the bootstrap record, at term 0 and without a vote', async () => {
    const disk = await emptyDisk()
    expect(await Wal.peek({ disk, directory })).toBeUndefined()
    const wal = await createLog(disk)
    const { configuration } = bootstrapRecord
    expect(wal.recovered).toEqual({
      base: { directory: 'state-0', index: 0, term: 0, configuration, bootstrapRecord },
      hardState: { term: 0, votedFor: undefined },
      incarnation: 1,
      identity: { id: expect.stringMatching(/^[0-9a-f]{32}$/), starts: 1, nonces: [expect.any(Number)] },
      lastIndex: 0,
      terms: [],
      configurations: [{ index: 0, configuration }],
      repaired: { cutBytes: 0, rewrittenEntries: 0 },
    })
    disk.losePower({ keep: 0 })
    expect(await Wal.peek({ disk, directory })).toEqual({ base: wal.recovered.base, node, incarnation: 1 })
  })

  it("keeps the log's id and its count of restarts after a downgrade has written a segment header without them", async () => {
    const disk = await emptyDisk()
    const wal = await createLog(disk)
    await wal.append({ hardState: { term: 1, votedFor: undefined }, entries: [command(1, 1, 'one')] })
    await wal.append({ entries: [command(2, 1, 'two')] })
    await wal.confirmTail()
    await wal.confirmTail()
    await wal.close()
    await (await openLog(disk)).close()
    const file = await disk.open(segment(2), { access: 'write' })
    const { header, end } = await readHeader(file, segment(2))
    const older = encodeHeader({ ...header, identity: undefined })
    await file.write(0, Buffer.concat([older], end))
    await file.close()
    const { id, nonces } = wal.recovered.identity
    expect((await openLog(disk)).recovered).toMatchObject({
      lastIndex: 2,
      identity: { id, starts: 2, nonces: [expect.any(Number), ...nonces] },
    })
  })

  it('recovers entries, term, vote and configurations after a power loss', async () => {
    const disk = await emptyDisk()
    const wal = await createLog(disk)
    const configuration = configurationOf('n1', 'n2')
    const entries = [
      { type: 'noop' as const, index: 1, term: 2 },
      command(2, 2, 'two'),
      { type: 'configuration' as const, index: 3, term: 3, configuration },
      command(4, 3, Buffer.alloc(300_000, 4)),
    ]
    await wal.append({ hardState: { term: 3, votedFor: '12D3KooWn2' }, entries: entries.slice(0, 3) })
    await wal.append({ entries: entries.slice(3) })
    disk.losePower({ keep: 0 })
    const again = await openLog(disk)
    expect(plain(await readAll(again))).toEqual(plain(entries))
    expect(again.recovered).toMatchObject({
      hardState: { term: 3, votedFor: '12D3KooWn2' },
      lastIndex: 4,
      terms: [
        { index: 1, term: 2 },
        { index: 3, term: 3 },
      ],
      configurations: [
        { index: 0, configuration: bootstrapRecord.configuration },
        { index: 3, configuration },
      ],
    })
  })

  it('appends, reopens and reads a log of several segments on the real disk', async () => {
    const parent = await mkdtemp(join(tmpdir(), 'trivet-log-'))
    try {
      const place = {
        disk: realDisk,
        directory: join(parent, 'log'),
        node,
        clock: realClock,
        onNotice: (error: Error) => expect.fail(error.message),
        segmentBytes: 100_000,
      }
      const wal = await Wal.create({ ...place, base: initialBase })
      const entries = Array.from({ length: 50 }, (_, at) => command(at + 1, 1, Buffer.alloc(at * 300, at)))
      for (const entry of entries)
        await wal.append({ hardState: { term: 1, votedFor: node }, entries: [entry] })
      expect(wal.counters()).toMatchObject({ syncs: 50 })
      expect(wal.counters().segments).toBeGreaterThan(3)
      await wal.close()
      const again = await Wal.open({ ...place, applied: { index: 50, term: 1 } })
      expect(again.recovered.incarnation).toBeGreaterThan(wal.recovered.incarnation)
      expect(plain(await readAll(again))).toEqual(plain(entries))
      await again.close()
    } finally {
      await rm(parent, { recursive: true })
    }
  })

  it('replaces the last entries by appending, and never overwrites written bytes (rule 3)', async () => {
    const disk = await emptyDisk()
    const wal = await createLog(disk)
    const configuration = configurationOf('n1')
    await wal.append({
      entries: [
        command(1, 1, 'a'),
        command(2, 1, 'b'),
        { type: 'configuration', index: 3, term: 1, configuration },
      ],
    })
    const used = firstBatch(disk, 1) + 512
    const before = disk.contents(segment(1)).subarray(0, used)
    await wal.append({ hardState: { term: 2, votedFor: undefined }, entries: [command(2, 2, 'B')] })
    expect(disk.contents(segment(1)).subarray(0, used)).toEqual(before)
    expect(plain(await wal.read({ from: 1, to: 2, maxBytes: 1000 }))).toEqual(
      plain([command(1, 1, 'a'), command(2, 2, 'B')]),
    )
    disk.losePower({ keep: 0 })
    const again = await openLog(disk)
    expect(plain(await readAll(again))).toEqual(plain([command(1, 1, 'a'), command(2, 2, 'B')]))
    expect(again.recovered.configurations).toHaveLength(1)
  })

  it('reads at least one entry, and about as many bytes as requested', async () => {
    const disk = await emptyDisk()
    const wal = await createLog(disk)
    const entries = Array.from({ length: 20 }, (_, at) => command(at + 1, 1, Buffer.alloc(1000, at)))
    for (const entry of entries.slice(0, 10)) await wal.append({ entries: [entry] })
    await wal.append({ entries: entries.slice(10) })
    const indexes = async (from: number, to: number, maxBytes: number) =>
      (await wal.read({ from, to, maxBytes })).map(({ index }) => index)
    expect(await indexes(3, 20, 1)).toEqual([3])
    expect(await indexes(4, 6, 100_000)).toEqual([4, 5, 6])
    expect(await indexes(15, 20, 3500)).toEqual([15, 16, 17])
    expect((await indexes(1, 20, 8000)).length).toBeGreaterThan(3)
    expect(await indexes(1, 20, 100_000)).toHaveLength(20)
  })

  it('gives each start of a node a higher number than the last start, even if the clock goes back', async () => {
    const disk = await emptyDisk()
    const wal = await createLog(disk, { clock: { ...realClock, wall: () => 5_000_900 } })
    expect(wal.recovered.incarnation).toBe(5000)
    expect((await openLog(disk, { clock: { ...realClock, wall: () => 1_000 } })).recovered.incarnation).toBe(
      5001,
    )
    disk.losePower({ keep: 0 })
    expect((await openLog(disk, { clock: { ...realClock, wall: () => 1_000 } })).recovered.incarnation).toBe(
      5002,
    )
    expect(
      (await openLog(disk, { clock: { ...realClock, wall: () => 9_000_000 } })).recovered.incarnation,
    ).toBe(9000)
  })

  it('repeats the current term and vote in each segment header, so that older segments can be removed (rule 4)', async () => {
    const disk = await emptyDisk()
    const wal = await createLog(disk, { segmentBytes: 8192 })
    const hardState = { term: 4, votedFor: '12D3KooWn3' }
    const configuration = configurationOf('n1', 'n9')
    await wal.append({ hardState, entries: [{ type: 'configuration', index: 1, term: 4, configuration }] })
    for (let index = 2; index < 8; index++)
      await wal.append({ entries: [command(index, 4, Buffer.alloc(3000))] })
    expect(wal.counters().segments).toBeGreaterThan(2)
    const bytes = Buffer.from(disk.contents(segment(3)))
    const header: unknown = JSON.parse(bytes.subarray(24, 24 + bytes.readUInt32LE(12)).toString())
    expect(header).toMatchObject({
      cluster: bootstrapRecord.clusterId,
      node,
      segment: 3,
      boot: 1,
      base: { index: 0, directory: 'state-0' },
      hardState,
      configuration: { index: 1, configuration },
      founding: encodeBootstrapRecord(bootstrapRecord),
    })
  })

  it('serves log reads while a write hangs, and acknowledges no append before its sync', async () => {
    const disk = await emptyDisk()
    const wal = await createLog(disk)
    await wal.append({ entries: [command(1, 1, 'a')] })
    const release = disk.hang('write')
    let acknowledged = false
    const appending = wal.append({ entries: [command(2, 1, 'b')] }).then(() => {
      acknowledged = true
    })
    await expect(wal.append({ entries: [command(3, 1, 'c')] })).rejects.toThrow('appends must not overlap')
    expect(plain(await wal.read({ from: 1, to: 1, maxBytes: 100 }))).toEqual(plain([command(1, 1, 'a')]))
    await expect(wal.read({ from: 2, to: 2, maxBytes: 100 })).rejects.toThrow('only entries of the log')
    expect(acknowledged).toBe(false)
    release()
    await appending
  })

  it('rejects an append with a lower term, a changed vote or a gap in the indexes', async () => {
    const disk = await emptyDisk()
    const wal = await createLog(disk)
    await wal.append({ hardState: { term: 2, votedFor: 'a' }, entries: [command(1, 2, 'a')] })
    const none = { entries: [] }
    await expect(wal.append({ hardState: { term: 1, votedFor: 'a' }, ...none })).rejects.toThrow(
      'never goes back',
    )
    await expect(wal.append({ hardState: { term: 2, votedFor: 'b' }, ...none })).rejects.toThrow('given once')
    await expect(wal.append({ entries: [command(3, 2, 'c')] })).rejects.toThrow('follow the log')
    await expect(wal.append({ entries: [command(2, 1, 'b')] })).rejects.toThrow('follow the log')
    await expect(wal.append({ entries: [command(2, 2, 'b'), command(4, 2, 'd')] })).rejects.toThrow(
      'consecutive',
    )
  })
})

describe('readable but unsynced data', () => {
  it('makes entries that are readable but were never synced durable by rewriting them when it opens the log (rule 1)', async () => {
    const disk = await emptyDisk()
    const wal = await createLog(disk)
    await wal.append({ entries: [command(1, 1, 'a')] })
    // The write reaches the page cache, but its sync fails. So the entries are readable, but were never
    // acknowledged.
    disk.fail({ call: 'sync', code: 'EIO' })
    await expect(
      wal.append({
        hardState: { term: 1, votedFor: 'v' },
        entries: [command(2, 1, 'b'), command(3, 1, 'c')],
      }),
    ).rejects.toMatchObject({ code: 'EIO' })
    const opened = await openLog(disk)
    expect(opened.recovered).toMatchObject({ lastIndex: 3, repaired: { rewrittenEntries: 2 } })
    disk.losePower({ keep: 0 })
    const again = await openLog(disk)
    expect(again.recovered).toMatchObject({ lastIndex: 3, hardState: { term: 1, votedFor: 'v' } })
    expect(plain(await readAll(again)).slice(1)).toEqual(plain([command(2, 1, 'b'), command(3, 1, 'c')]))
  })

  it('syncs the directory before it adds a segment, so that a power loss leaves no gap between segments', async () => {
    const counted = await emptyDisk()
    await createLog(counted)
    const before = counted.changingCallCount
    await openLog(counted)
    const last = counted.changingCallCount - before
    // Stop two consecutive openings at every relevant disk call, and then lose a random subset of the
    // unsynced file names.
    for (let first = last - 8; first <= last; first++) {
      for (let second = last; second <= last + 3; second++) {
        for (let seed = 0; seed < 8; seed++) {
          const disk = await emptyDisk({ seed })
          await createLog(disk)
          for (const calls of [first, second]) {
            await Promise.race([disk.stopAfter(calls), openLog(disk)])
            if (calls === first) disk.crash()
          }
          disk.losePower({ keep: 0.5 })
          expect((await openLog(disk)).recovered.incarnation).toBeGreaterThan(1)
        }
      }
    }
  })

  it('refuses all appends and reads after a failed sync (rule 1)', async () => {
    const disk = await emptyDisk()
    const wal = await createLog(disk)
    await wal.append({ entries: [command(1, 1, 'a')] })
    disk.fail({ call: 'sync', code: 'EIO' })
    await expect(wal.append({ entries: [command(2, 1, 'b')] })).rejects.toMatchObject({ code: 'EIO' })
    await expect(wal.append({ entries: [command(2, 1, 'b')] })).rejects.toThrow('accepts no more entries')
    await expect(wal.read({ from: 1, to: 1, maxBytes: 1 })).rejects.toThrow('accepts no more entries')
    await wal.close()
    disk.losePower({ keep: 0 })
    expect((await openLog(disk)).recovered.lastIndex).toBe(1)
  })

  it('does not rewrite entries on opening if they are already known to be durable', async () => {
    const disk = await emptyDisk()
    const wal = await createLog(disk)
    await wal.append({ entries: [command(1, 1, 'a')] })
    await wal.append({ entries: [command(2, 1, 'b')] })
    disk.crash()
    const crashed = await openLog(disk)
    expect(crashed.recovered.repaired).toEqual({ cutBytes: 0, rewrittenEntries: 1 })
    await crashed.append({ entries: [command(3, 1, 'c')] })
    await crashed.close()
    const closed = await openLog(disk)
    expect(closed.recovered.repaired).toEqual({ cutBytes: 0, rewrittenEntries: 0 })
    await closed.append({ entries: [command(4, 1, 'd')] })
    disk.crash()
    const applied = await openLog(disk, { applied: { index: 4, term: 1 } })
    expect(applied.recovered.repaired).toEqual({ cutBytes: 0, rewrittenEntries: 0 })
  })
})

describe('preallocated zeros', () => {
  it('never overwrites appended entries with preallocated zeros', async () => {
    const disk = await emptyDisk()
    const wal = await createLog(disk)
    const release = disk.hang('write', { skip: 1, count: 1 })
    await wal.append({ entries: [command(1, 1, 'a')] })
    // This append reaches into the range of the hung preallocation.
    const entry = command(2, 1, Buffer.alloc(50_000, 2))
    const appending = wal.append({ entries: [entry] })
    await new Promise(setImmediate)
    release()
    await appending
    await wal.close()
    disk.losePower({ keep: 0 })
    const again = await openLog(disk)
    expect(plain(await readAll(again)).slice(1)).toEqual(plain([entry]))
  })
})

describe('a log that must not be opened', () => {
  it("refuses another node's log with an error that names both nodes, and leaves the log untouched", async () => {
    const disk = await emptyDisk()
    await createLog(disk)
    const error = await refusal(openLog(disk, { node: '12D3KooWOther' }))
    expect(error.code).toBe('foreign')
    expect(error.message).toBe(
      `The log in ${directory} belongs to node ${node} (cluster ${bootstrapRecord.clusterId}), not to 12D3KooWOther: start ` +
        'that node on this directory, or give this one a directory of its own.',
    )
    expect(await disk.list(directory)).toHaveLength(1)
  })

  it('refuses a log in a newer format with an error that names the format', async () => {
    const disk = await emptyDisk()
    await createLog(disk)
    const bytes = Buffer.from(disk.contents(segment(1)))
    const { crc32 } = await import('node:zlib')
    bytes.writeUInt32LE(2, 8)
    bytes.writeUInt32LE(crc32(bytes.subarray(24), crc32(bytes.subarray(8, 20))), 20)
    const file = await disk.open(segment(1), { access: 'write' })
    await file.write(0, bytes)
    for (const opening of [openLog(disk), Wal.peek({ disk, directory })]) {
      const error = await refusal(opening)
      expect(error.code).toBe('unknown-format')
      expect(error.message).toContain('is written in format 2, and this version of Trivet knows only 1')
    }
  })

  it('refuses to open a missing log, and to create a log over an existing log', async () => {
    const disk = await emptyDisk()
    expect((await refusal(openLog(disk))).code).toBe('absent')
    await createLog(disk)
    expect((await refusal(createLog(disk))).code).toBe('exists')
  })
})

describe('a full disk', () => {
  it('rejects the append that does not fit on a full disk, and loses no acknowledged entry', async () => {
    const disk = await emptyDisk({ capacity: 100_000 })
    const wal = await createLog(disk)
    let acknowledged = 0
    const failing = async () => {
      for (;;) {
        await wal.append({ entries: [command(acknowledged + 1, 1, Buffer.alloc(2000, acknowledged))] })
        acknowledged += 1
      }
    }
    await expect(failing()).rejects.toMatchObject({ code: 'full' })
    // Preallocation must not waste space: every append that fits has been acknowledged.
    expect(acknowledged).toBeGreaterThan(35)
    await wal.close()
    disk.capacity = 1_000_000
    disk.losePower({ keep: 0.5 })
    const again = await openLog(disk)
    expect(again.recovered.lastIndex).toBe(acknowledged)
    await again.append({ entries: [command(acknowledged + 1, 1, 'room again')] })
  })

  it('fails an append after a disk error during the preallocation', async () => {
    const disk = await emptyDisk()
    const wal = await createLog(disk)
    disk.fail({ call: 'write', code: 'EIO', skip: 1 })
    await wal.append({ entries: [command(1, 1, 'a')] })
    const failing = async () => {
      for (let index = 2; index < 20; index++) await wal.append({ entries: [command(index, 1, 'b')] })
    }
    await expect(failing()).rejects.toMatchObject({ code: 'EIO' })
  })
})

describe('a full disk on which reserved space can be freed', () => {
  it('asks for space to be freed when an append fills the disk, and continues without losing an entry (rule 27)', async () => {
    for (const segmentBytes of [30_000, 1_000_000]) {
      const disk = await emptyDisk({ capacity: 100_000 })
      let freed = 0
      const reclaimSpace = async () => {
        freed += 1
        disk.capacity += 20_000
        return freed <= 3
      }
      const wal = await createLog(disk, { segmentBytes, reclaimSpace })
      let acknowledged = 0
      const failing = async () => {
        for (;;) {
          await wal.append({ entries: [command(acknowledged + 1, 1, Buffer.alloc(900, acknowledged))] })
          acknowledged += 1
        }
      }
      await expect(failing()).rejects.toMatchObject({ code: 'full' })
      expect(freed).toBe(4)
      // A refused append has not changed the log. With enough space, the same append succeeds.
      disk.capacity += 1_000_000
      await wal.append({ entries: [command(acknowledged + 1, 1, 'room again')] })
      disk.losePower({ keep: 0 })
      expect((await openLog(disk)).recovered.lastIndex).toBe(acknowledged + 1)
    }
  })
})
