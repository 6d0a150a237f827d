// Tests the base of the write-ahead log: after a compaction, after a snapshot install, and when a log is
// created for an existing state (safety rule 6).

import { describe, expect, it } from 'vitest'
import { recordedLogIdentityAt } from '../../../src/node/model/membership.ts'
import { lastCompactableIndex } from '../../../src/node/repair/compaction.ts'
import { maxRememberedStarts } from '../../../src/raft/log-identity.ts'
import type { Entry } from '../../../src/raft/types.ts'
import type { Wal } from '../../../src/store/wal/wal.ts'
import { salvageLog } from '../../../src/store/wal/wal-segment.ts'
import type { MemoryDisk } from '../../../src/testing/simulator/storage/memory-disk.ts'
import {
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

describe('compaction', () => {
  /** Creates a log with small segments and entries of about 3 kB. The third entry is a configuration. */
  async function logOf(disk: MemoryDisk, entries: number): Promise<Wal> {
    const wal = await createLog(disk, { segmentBytes: 8192 })
    await wal.append({ hardState: { term: 3, votedFor: 'v' }, entries: [] })
    for (let index = 1; index <= entries; index++) await wal.append({ entries: [entryAt(index)] })
    return wal
  }

  function entryAt(index: number): Entry {
    return index === 3
      ? { type: 'configuration', index, term: 2, configuration: configurationOf('n3') }
      : command(index, 2, Buffer.alloc(3000, index))
  }

  it.each([8, 9])(
    'removes compacted segments even if nothing more is appended (rule 27): compacted up to entry %i',
    async (index) => {
      const disk = await emptyDisk()
      const wal = await logOf(disk, 9)
      wal.compact({ index, term: 2 })
      for (let call = 0; call < 4; call++) await wal.confirmTail()
      expect(wal.base.index).toBe(index)
      await wal.close()
      expect((await disk.list(directory)).length).toBeLessThanOrEqual(2)
      const again = await openLog(disk)
      expect(again.recovered).toMatchObject({ base: { index }, lastIndex: 9 })
      await again.close()
    },
  )

  it('removes fully compacted segments, and keeps the term, vote and configuration (rule 4)', async () => {
    const disk = await emptyDisk()
    const wal = await logOf(disk, 9)
    const before = wal.counters().segments
    wal.compact({ index: 8, term: 2 })
    expect(wal.base.index).toBe(0)
    for (let index = 10; wal.base.index === 0; index++) await wal.append({ entries: [entryAt(index)] })
    const base = { ...initialBase, index: 8, term: 2, configuration: configurationOf('n3') }
    expect(wal.base).toEqual(base)
    await wal.close()
    expect(wal.counters().segments).toBeLessThan(before)
    expect(await disk.list(directory)).toHaveLength(wal.counters().segments)
    disk.losePower({ keep: 0 })
    const again = await openLog(disk)
    expect(again.recovered).toMatchObject({ base, hardState: { term: 3, votedFor: 'v' } })
    expect(again.recovered.terms).toEqual([{ index: 9, term: 2 }])
    expect(again.recovered.configurations).toEqual([{ index: 8, configuration: configurationOf('n3') }])
    expect(plain(await readAll(again))[0]).toEqual(plain([entryAt(9)])[0])
    await expect(again.read({ from: 8, to: 9, maxBytes: 1 })).rejects.toThrow('only entries of the log')
  })

  it('reopens a compacted log whichever segment removals survive a power loss (rule 4)', async () => {
    for (let seed = 0; seed < 40; seed++) {
      const disk = await emptyDisk({ seed })
      const wal = await logOf(disk, 12)
      wal.compact({ index: 11, term: 2 })
      // Hang the sync of the directory, so that the removals never become durable.
      const release = disk.hang('syncDirectory', { skip: 2 })
      for (let index = 13; wal.base.index === 0; index++) await wal.append({ entries: [entryAt(index)] })
      disk.losePower({ keep: 0.5 })
      release()
      expect((await openLog(disk)).recovered).toMatchObject({
        base: { index: 11 },
        hardState: { term: 3, votedFor: 'v' },
      })
    }
  })

  it('lets a read in progress finish before a compaction removes its segments', async () => {
    const disk = await emptyDisk()
    const wal = await logOf(disk, 9)
    wal.compact({ index: 9, term: 2 })
    const release = disk.hang('read', { count: 1 })
    const reading = wal.read({ from: 1, to: 9, maxBytes: 100_000 })
    for (let index = 10; wal.base.index === 0; index++) await wal.append({ entries: [entryAt(index)] })
    release()
    expect(plain(await reading)).toEqual(plain(Array.from({ length: 9 }, (_, at) => entryAt(at + 1))))
  })

  it('reports the size of the log after an index', async () => {
    const disk = await emptyDisk()
    const wal = await logOf(disk, 9)
    const one = wal.bytesAfter(8)
    expect(one).toBe(3072)
    expect([wal.bytesAfter(9), wal.bytesAfter(7), wal.bytesAfter(3)]).toEqual([0, 2 * one, 6 * one])
    wal.compact({ index: 6, term: 2 })
    for (let index = 10; wal.base.index === 0; index++) await wal.append({ entries: [entryAt(index)] })
    const last = wal.bytesAfter(7) / one
    expect(wal.bytesAfter(6)).toBe((last + 1) * one)
  })

  it('compaction removes the empty segment files that repeated restarts have left behind', async () => {
    const disk = await emptyDisk()
    let wal = await logOf(disk, 1)
    for (let start = 0; start < 10; start++) {
      await wal.close()
      wal = await openLog(disk)
    }
    await wal.append({ entries: [{ type: 'noop', index: 2, term: 3 }] })
    const bytesAfter = (index: number) => wal.fileBytesAfter(index)
    const index = lastCompactableIndex({
      baseIndex: 0,
      durableIndex: 2,
      indexesNeededByMembers: [],
      bytesAfter,
      keptLogBytes: 8 * 65_536,
    })
    expect(index).toBe(1)
    wal.compact({ index, term: entryAt(1).term })
    await wal.confirmTail()
    await wal.confirmTail()
    await wal.close()
    expect(await disk.list(directory)).toHaveLength(2)
  })

  it('refuses to compact to an entry that the log lacks, and to replace compacted entries', async () => {
    const wal = await logOf(await emptyDisk(), 5)
    expect(() => wal.compact({ index: 6, term: 2 })).toThrow('one of its entries')
    expect(() => wal.compact({ index: 4, term: 1 })).toThrow('one of its entries')
    wal.compact({ index: 4, term: 2 })
    await expect(wal.append({ entries: [command(4, 3, 'x')] })).rejects.toThrow(
      'committed entries must not be replaced',
    )
  })

  it('reports corruption in a needed segment after a compaction, but ignores it in obsolete segments', async () => {
    const disk = await emptyDisk()
    const wal = await logOf(disk, 12)
    wal.compact({ index: 10, term: 2 })
    disk.fail({ call: 'remove', code: 'EIO' })
    const notices: string[] = []
    await wal.close()
    const opened = await openLog(disk, {
      segmentBytes: 8192,
      onNotice: (error) => notices.push(error.message),
    })
    opened.compact({ index: 10, term: 2 })
    for (let index = 13; opened.base.index === 0; index++) await opened.append({ entries: [entryAt(index)] })
    await opened.close()
    expect(notices).toHaveLength(1)
    const names = [...(await disk.list(directory))].sort()
    disk.flip(`${directory}/${names[0]}`, 100 * 8)
    const again = await openLog(disk)
    expect(again.base.index).toBe(10)
    await again.close()
    const [oldest] = [...(await disk.list(directory))].sort()
    const number = Number(oldest?.slice(8, 18))
    disk.flip(segment(number), (firstBatch(disk, number) + 100) * 8)
    expect((await refusal(openLog(disk))).code).toBe('corrupt')
  })
})

describe('installing a snapshot', () => {
  const configuration = configurationOf('n9')

  async function logOf(entries: number): Promise<{ disk: MemoryDisk; wal: Wal }> {
    const disk = await emptyDisk()
    const wal = await createLog(disk)
    await wal.append({ hardState: { term: 5, votedFor: undefined }, entries: [] })
    for (let index = 1; index <= entries; index++)
      await wal.append({ entries: [command(index, 2, `${index}`)] })
    return { disk, wal }
  }

  it.each([
    ['keeps the later entries when it installs a snapshot at an entry of the log', 4, 2, [5, 6]],
    ['empties the log when it installs a snapshot beyond its end', 20, 5, []],
    ['empties the log when it installs a snapshot at an entry of another term', 4, 3, []],
  ] as const)('%s', async (_, index, term, left) => {
    const { disk, wal } = await logOf(6)
    const base = { directory: 'state-1', index, term, configuration }
    await wal.install(base)
    expect(wal.base).toEqual({ ...base, bootstrapRecord })
    disk.losePower({ keep: 0 })
    const again = await openLog(disk)
    expect(again.recovered).toMatchObject({ base: { ...base, bootstrapRecord }, hardState: { term: 5 } })
    expect((await readAll(again)).map((entry) => entry.index)).toEqual(left)
    const next = index + left.length + 1
    await again.append({ entries: [command(next, 5, 'goes on')] })
    disk.losePower({ keep: 0 })
    expect((await openLog(disk)).recovered.lastIndex).toBe(next)
  })

  it.each([
    ['keeps a later configuration if an install keeps its entry', 2, 7, configurationOf('n8')],
    ['drops a later configuration if an install drops its entry', 3, 4, configuration],
  ])('%s (rule 6)', async (_, term, index, latest) => {
    const { disk, wal } = await logOf(6)
    await wal.append({
      entries: [{ type: 'configuration', index: 7, term: 2, configuration: configurationOf('n8') }],
    })
    await wal.install({ directory: 'state-1', index: 4, term, configuration })
    await wal.close()
    const { header } = (await salvageLog({ disk, directory, node })) ?? {}
    expect(header?.configuration).toEqual({ index, configuration: latest })
  })

  it('recovers either the old or the new log after a power loss at any disk call of an install (rule 6)', async () => {
    for (let stop = 1; ; stop++) {
      const { disk, wal } = await logOf(6)
      const stopped = disk.stopAfter(stop).then(() => 'stopped' as const)
      const install = { directory: 'state-1', index: 20, term: 5, configuration }
      const done = await Promise.race([stopped, wal.install(install).then(() => wal.close())])
      disk.losePower({ keep: stop % 2 })
      const { recovered } = await openLog(disk)
      if (recovered.base.index === 20) expect(recovered).toMatchObject({ lastIndex: 20, base: install })
      else expect(recovered).toMatchObject({ lastIndex: 6, base: initialBase })
      if (done !== 'stopped') return expect(recovered.base.index).toBe(20)
    }
  })

  it('refuses to install a snapshot that is older than the start of the log, or during an append (rule 6)', async () => {
    const { disk, wal } = await logOf(6)
    await wal.install({ directory: 'state-1', index: 4, term: 2, configuration })
    const older = { directory: 'state-2', index: 3, term: 2, configuration }
    await expect(wal.install(older)).rejects.toThrow('no older state')
    // A node whose LevelDB is corrupt installs a snapshot at the same position again.
    await wal.install({ ...older, index: 4 })
    expect(wal.base.directory).toBe('state-2')
    const release = disk.hang('write', { count: 1 })
    const appending = wal.append({ entries: [command(7, 2, 'x')] })
    await expect(wal.install({ ...older, index: 6 })).rejects.toThrow('appends must not overlap')
    release()
    await appending
  })

  it('installs a snapshot correctly while the log is writing the marker that confirms its last append', async () => {
    const { wal } = await logOf(6)
    await wal.confirmTail()
    const confirming = wal.confirmTail()
    await wal.install({ directory: 'state-1', index: 4, term: 2, configuration })
    await confirming
    const installing = wal.install({ directory: 'state-2', index: 5, term: 2, configuration })
    await wal.confirmTail()
    await installing
    expect(wal.base).toMatchObject({ index: 5, directory: 'state-2' })
  })
})

describe('a log created for an existing state', () => {
  it('creates a log that starts at a given index and term, and recovers its later entries after a power loss', async () => {
    const disk = await emptyDisk()
    const base = {
      ...initialBase,
      directory: 'state-4',
      index: 70,
      term: 6,
      configuration: configurationOf('n1'),
    }
    const wal = await createLog(disk, {
      base,
      hardState: { term: 7, votedFor: 'v' },
      previousIncarnation: 900,
    })
    expect(wal.recovered).toMatchObject({
      base,
      incarnation: 901,
      lastIndex: 70,
      hardState: { term: 7, votedFor: 'v' },
    })
    await wal.append({ entries: [command(71, 7, 'a')] })
    disk.losePower({ keep: 0 })
    const again = await openLog(disk, { applied: { index: 70, term: 6 } })
    expect(plain(await readAll(again))).toEqual(plain([command(71, 7, 'a')]))
    expect((await refusal(openLog(disk, { applied: { index: 72, term: 7 } }))).code).toBe('corrupt')
  })
})

it('the log counts only a limited number of node restarts until a configuration entry records one of them (rule 7)', async () => {
  const disk = await emptyDisk()
  let wal = await createLog(disk)
  const restart = async () => {
    await wal.close()
    wal = await openLog(disk)
    return wal.recovered.identity.starts
  }
  for (let start = 1; start < maxRememberedStarts; start++) await restart()
  expect(await restart()).toBe(maxRememberedStarts)
  const log = recordedLogIdentityAt(1, wal.recovered.identity)
  const members = configurationOf('n1').members.map((member) => ({ ...member, peer: node, log }))
  await wal.append({
    hardState: { term: 1, votedFor: undefined },
    entries: [{ type: 'configuration', index: 1, term: 1, configuration: { members } }],
  })
  expect(await restart()).toBe(maxRememberedStarts + 1)
})
