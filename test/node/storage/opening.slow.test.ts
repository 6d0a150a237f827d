// Tests how often a start reads a state with a corrupt value, on a real disk.

import { open, rm } from 'node:fs/promises'
import { join } from 'node:path'
import { expect, it, vi } from 'vitest'
import { Storage } from '../../../src/node/storage/storage.ts'
import { realClock } from '../../../src/runtime/clock.ts'
import { openLevel } from '../../../src/store/apply/open.ts'
import { realDisk } from '../../../src/store/disk/real-disk.ts'
import { checkLevelFiles } from '../../../src/store/leveldb/level-files.ts'
import { Wal } from '../../../src/store/wal/wal.ts'
import { batch, bootstrapRecord, entry, set, TestStates } from '../../support/state-fixtures.ts'

function openStorage(directory: string): Promise<Storage> {
  return Storage.open({
    disk: realDisk,
    directory,
    self: bootstrapRecord.configuration.members[0]?.peer ?? '',
    openLevel,
    checkFiles: (path, options) => checkLevelFiles(realDisk, path, options),
    clock: realClock,
    segmentBytes: 1024 * 1024,
    onNotice: () => {},
    onFailure: ({ error }) => expect.fail(error.message),
  })
}

/** Leaves a closed storage with 50 large values. */
async function fill(directory: string, { isVerified = true } = {}): Promise<void> {
  const storage = await openStorage(directory)
  await storage.bootstrap({ ...bootstrapRecord, valueBytes: 4096 })
  const entries = Array.from({ length: 50 }, (_, n) =>
    entry(n + 1, [batch([[n + 1, set(`key-${n}`, Buffer.alloc(4096, n))]])]),
  )
  await storage.log?.wal.append({ hardState: { term: 1, votedFor: undefined }, entries })
  await storage.logAndState?.machine.apply(entries)
  if (isVerified) await storage.recordRowsVerified()
  await storage.close()
}

const badByte = 1000

/** Starts on a disk whose first `badReads` reads of one byte of a value are wrong. */
async function start(directory: string, badReads = 0) {
  const openFile = realDisk.open
  let [openCount, readCount] = [0, 0]
  realDisk.open = async (path, access) => {
    const file = await openFile(path, access)
    if (!path.endsWith('.values')) return file
    openCount += 1
    const read = file.read.bind(file)
    file.read = async (position, into) => {
      const size = await read(position, into)
      if (position <= badByte && readCount++ < badReads) into[badByte - position] = 255
      return size
    }
    return file
  }
  try {
    const storage = await openStorage(directory)
    await storage.close()
    return { passes: openCount, repairs: storage.recentRepairs.length }
  } finally {
    realDisk.open = openFile
  }
}

it.each([
  { isVerified: true, passes: 1 },
  { isVerified: false, passes: 3 },
])(
  'gives up a corrupt value after $passes passes if verified is $isVerified',
  async ({ isVerified, passes }) => {
    await using testStates = new TestStates()
    const directory = await testStates.directory()
    await fill(directory, { isVerified })
    await using file = await open(join(directory, 'state-0/000001.values'), 'r+')
    await file.write('?', badByte)
    expect(await start(directory)).toEqual({ passes, repairs: 1 })
  },
)

it('keeps a state whose value is wrong in only two reads', async () => {
  await using testStates = new TestStates()
  const directory = await testStates.directory()
  await fill(directory)
  expect(await start(directory, 2)).toMatchObject({ repairs: 0 })
})

it.each(['at a start', 'at run time'])(
  'keeps the dispute about a state whose rows are copied %s (rule 9)',
  async (when) => {
    await using testStates = new TestStates()
    const directory = await testStates.directory()
    await fill(directory)
    const dispute = { index: 50, peers: ['another'] }
    const storage = await openStorage(directory)
    await storage.recordDispute(dispute)
    if (when === 'at run time') {
      const copy = await storage.recheckState({ knownCorruption: 'A read has failed twice.' })
      if (copy.type !== 'intact') return expect.fail(copy.why)
      const { lastApplied: index, lastAppliedTerm: term, configuration } = copy.machine
      await storage.install(copy, { index, term, configuration })
      expect.soft(storage.dispute).toMatchObject(dispute)
    }
    await storage.close()
    if (when === 'at a start') await rm(join(directory, 'state-0/CURRENT'))
    const reopened = await openStorage(directory)
    await reopened.close()
    expect(reopened.log?.wal.base.directory).toBe('state-1')
    expect(reopened.dispute).toMatchObject(dispute)
  },
)

it('keeps the dispute if the process ends as soon as the log names the copy (rule 9)', async () => {
  await using testStates = new TestStates()
  const directory = await testStates.directory()
  await fill(directory)
  const dispute = { index: 50, peers: ['another'] }
  const storage = await openStorage(directory)
  await storage.recordDispute(dispute)
  await storage.close()
  await rm(join(directory, 'state-0/CURRENT'))
  const { install } = Wal.prototype
  using installing = vi.spyOn(Wal.prototype, 'install')
  installing.mockImplementationOnce(async function (this: Wal, base) {
    await install.call(this, base)
    throw new Error('The process ends here.')
  })
  await expect(openStorage(directory)).rejects.toThrow('ends here')
  // The first of these starts removes the old directory.
  await (await openStorage(directory)).close()
  const reopened = await openStorage(directory)
  await reopened.close()
  expect(reopened.log?.wal.base.directory).toBe('state-1')
  expect(reopened.dispute).toMatchObject(dispute)
})
