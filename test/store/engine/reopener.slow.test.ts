// Tests that an old process costs no more than a new one: LevelDB's MANIFEST is followed, and LevelDB is
// reopened when that file or its LOG has grown (rule 28).

import assert from 'node:assert/strict'
import { randomBytes } from 'node:crypto'
import { existsSync, globSync, readdirSync, readFileSync, statSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { setImmediate as nextTurn } from 'node:timers/promises'
import { afterEach, beforeEach, describe, expect, it, vi } from 'vitest'
import { realClock } from '../../../src/runtime/clock.ts'
import { openLevel } from '../../../src/store/apply/open.ts'
import { realDisk } from '../../../src/store/disk/real-disk.ts'
import { LevelOnDisk } from '../../../src/store/engine/level.ts'
import { reopenAtBytes } from '../../../src/store/engine/reopener.ts'
import { blockSize, encodeManifest, readManifest } from '../../../src/store/leveldb/level-records.ts'
import { ManifestFollower } from '../../../src/store/leveldb/manifest-follower.ts'
import { metaKey } from '../../../src/store/rows/row-keys.ts'
import { hasProcfs } from '../../../src/testing/chaos/cluster/local-nodes.ts'
import { eventually } from '../../../src/testing/eventually.ts'
import { growLog, growManifest, manifestPathOf } from '../../support/ageing.ts'
import { set, TestStates } from '../../support/state-fixtures.ts'

const enoughSpace = { isLow: false, freeBytes: 2 ** 40 }
const keys = ['a', 'b', 'c']
const everything = { first: Buffer.of(0), last: Buffer.of(255) }
let states: TestStates

beforeEach(() => {
  states = new TestStates()
})

afterEach(async () => {
  vi.restoreAllMocks()
  await states[Symbol.asyncDispose]()
})

async function openState() {
  const directory = await states.directory()
  const level = await openLevel(directory, undefined, 0)
  const tables = level.tables ?? assert.fail()
  const notices: Error[] = []
  const machine = await states.open(level, { onNotice: (notice) => notices.push(notice) })
  const { state } = machine
  await machine.run(...keys.map((key) => set(key, key)))
  await state.flush()
  const reopen = vi.spyOn(tables, 'reopen')
  const { monotonic } = realClock
  let skippedMs = 0
  vi.spyOn(realClock, 'monotonic').mockImplementation(() => monotonic() + skippedMs)
  return {
    directory,
    level,
    tables,
    machine,
    state,
    reopen,
    notices,
    manifestBytes: () => statSync(manifestPathOf(directory)).size,
    openRead: () =>
      state.reads.openRead([{ store: 'default' }], { limit: 1, maxBytes: 1000, valueBytes: 10 }),
    async age(bytes = reopenAtBytes.manifest + blockSize) {
      growManifest(directory, bytes, 1000)
      await tables.compact(everything, () => false)
    },
    async maintainFor(seconds: number, space = enoughSpace) {
      for (let second = 0; second < seconds; second++) {
        skippedMs += 1000
        state.maintain(space)
        await Promise.allSettled([reopen.mock.results.at(-1)?.value])
        await nextTurn()
      }
    },
  }
}

function keepBatchesInLog(): void {
  vi.spyOn(
    LevelOnDisk.prototype as unknown as { compactRange(): Promise<void> },
    'compactRange',
  ).mockResolvedValue()
}

describe.skipIf(!hasProcfs)('a LevelDB that has been open for long', () => {
  it('reads no old record of its MANIFEST for a cleanup or a scrub, and sends none in a snapshot', async () => {
    const { directory, tables, state, age } = await openState()
    await age(8 * blockSize)
    // Any reader of the old records would now fail.
    writeFileSync(manifestPathOf(directory), Buffer.alloc(blockSize, 1), { flag: 'r+' })
    const allocate = vi.spyOn(Buffer, 'allocUnsafeSlow')
    await tables.compact(everything, () => true)
    expect(Math.max(...allocate.mock.calls.map(([bytes]) => bytes))).toBeLessThan(blockSize)
    await state.verifyRows({ checksTableFiles: true })
    const { files, close } = await state.copies.snapshotInFiles()
    await close()
    expect(files.find(({ name }) => name.startsWith('MANIFEST'))?.bytes).toBeLessThan(1000)
  })

  it('is reopened once at the limit of its MANIFEST, but not before, and not on a full disk', async () => {
    const { directory, reopen, age, maintainFor, manifestBytes } = await openState()
    await age(reopenAtBytes.manifest - blockSize)
    await maintainFor(900)
    await age(2 * blockSize)
    await maintainFor(900, { isLow: true, freeBytes: 0 })
    expect(reopen).not.toHaveBeenCalled()
    await maintainFor(900)
    expect(reopen).toHaveBeenCalledOnce()
    expect(manifestBytes()).toBeLessThan(1000)
    expect(readdirSync(join(directory, 'frozen'))).toEqual([])
    expect(states.failures).toEqual([])
  })

  it('drops its LOG at the limit', async () => {
    const { directory, tables, maintainFor, reopen } = await openState()
    growLog(directory, reopenAtBytes.log)
    await tables.flushMemtable()
    await maintainFor(900)
    expect(reopen).toHaveBeenCalledOnce()
    expect(statSync(join(directory, 'LOG')).size).toBeLessThan(10_000)
    expect(existsSync(join(directory, 'LOG.old'))).toBe(false)
  })

  it('serves writes, reads, listings and scrubs while it is reopened', async () => {
    const { level, tables, machine, state } = await openState()
    let reopenings = 0
    let readsWhileClosed = 0
    const repeat = async (step: () => Promise<unknown>) => {
      while (reopenings < 10) await step().then(() => nextTurn())
    }
    const options = { onError: vi.fn() }
    await Promise.all([
      repeat(async () => (await tables.reopen(options)) && reopenings++),
      repeat(async () => {
        const value = randomBytes(machine.next % 2 === 0 ? 10 : 400).toString('hex')
        const before = level.getSync(metaKey)
        await machine.run(set('a', value))
        await state.flush()
        expect(level.getSync(metaKey)).not.toEqual(before)
        expect(await machine.text('a')).toBe(value)
      }),
      repeat(async () => {
        if (level.status !== 'open') readsWhileClosed += 1
        assert(level.getSync(metaKey))
      }),
      repeat(async () => {
        const { items } = await state.reads.list({ store: 'default', limit: 10, maxBytes: 10_000 })
        expect(items).toHaveLength(keys.length)
      }),
      repeat(() => state.verifyRows()),
    ])
    await state.verifyRows()
    expect(readsWhileClosed).toBeGreaterThan(0)
    expect(options.onError).not.toHaveBeenCalled()
    expect(states.failures).toEqual([])
  })

  it('lets a long read finish before it is reopened, however large its files are', async () => {
    const { tables, reopen, age, openRead, maintainFor, manifestBytes } = await openState()
    await age(9 * reopenAtBytes.manifest)
    const read = await openRead()
    await maintainFor(900)
    expect(reopen).not.toHaveBeenCalled()
    // A read may also begin just before the reopening takes the lock.
    expect(await tables.reopen({ onError: vi.fn() })).toBe(false)
    expect(await Array.fromAsync(read.pages())).toHaveLength(keys.length)
    await maintainFor(2)
    expect(manifestBytes()).toBeLessThan(1000)
  })

  it.each([
    ['EMFILE', 'Too many open files'],
    ['ENOENT', 'a compaction has removed the table'],
  ])(
    'serves on, says why and tries again each minute while its checkpoint fails with %s',
    async (code, text) => {
      const cause = Object.assign(new Error(text), { code })
      const { machine, notices, reopen, age, maintainFor, manifestBytes } = await openState()
      await age()
      const link = vi.spyOn(realDisk, 'link').mockRejectedValue(cause)
      await maintainFor(890)
      expect(reopen.mock.calls.length).toBeLessThan(20)
      expect(notices[0]).toMatchObject({ message: expect.stringContaining('postponed'), cause })
      await machine.run(set('a', 'new'))
      expect(await machine.text('a')).toBe('new')
      link.mockRestore()
      await eventually('a new MANIFEST', () => maintainFor(60).then(() => manifestBytes() < 1000))
      expect(states.failures).toEqual([])
    },
  )

  it.each([
    ['lost its last batch', () => Buffer.alloc(0), 'lack the last batch'],
    ['a flipped bit', (log: Buffer) => log.fill(log.readUInt8(20) ^ 1, 20, 21), 'fails its checksum'],
  ])('reports corruption instead of opening a log that has %s', async (_, damage, text) => {
    const { directory, machine, state, age, maintainFor } = await openState()
    await age()
    keepBatchesInLog()
    await machine.run(set('a', 'new'))
    await state.flush()
    for (const log of globSync(join(directory, '*.log'))) writeFileSync(log, damage(readFileSync(log)))
    await maintainFor(1)
    expect(states.failures).toMatchObject([
      { type: 'corrupt', error: { message: expect.stringContaining(text) } },
    ])
  })

  it('reports corruption, and keeps its rows, if a record of its MANIFEST has rotted since it was read', async () => {
    const { directory, tables, machine, state, manifestBytes } = await openState()
    const recordStart = manifestBytes()
    await tables.flushMemtable()
    await tables.compact(everything, () => false)
    // LevelDB takes a record that reaches past the end for a torn write, and deletes the tables that it lists.
    const path = manifestPathOf(directory)
    writeFileSync(path, readFileSync(path).fill(0x40, recordStart + 5, recordStart + 6), { flag: 'r+' })
    // Under load the last batch is in the log, and so survives.
    keepBatchesInLog()
    await machine.run(set('a', 'new'))
    await state.flush()
    await expect(tables.reopen({ onError: vi.fn() })).rejects.toMatchObject({
      name: 'StateCorruptError',
    })
    const { items } = await state.reads.list({ store: 'default', limit: 10, maxBytes: 10_000 })
    expect(items).toHaveLength(keys.length)
  })

  it('notices that its MANIFEST has lost whole records since it was read', async () => {
    const { directory, tables } = await openState()
    const path = manifestPathOf(directory)
    const olderRecords = readFileSync(path)
    await tables.flushMemtable()
    const follower = new ManifestFollower(directory)
    await follower.read()
    writeFileSync(path, olderRecords)
    expect(await follower.findFaultInOldRecords()).toMatch('has lost its end')
  })

  it('reports corruption if it comes back without its last batch', async () => {
    const { directory, tables } = await openState()
    keepBatchesInLog()
    vi.spyOn(LevelOnDisk.prototype, 'open').mockImplementationOnce(function (this: LevelOnDisk) {
      for (const log of globSync(join(directory, '*.log'))) writeFileSync(log, '')
      return this.open()
    })
    const onError = vi.fn()
    await expect(tables.reopen({ onError })).rejects.toThrow('lack the last batch')
    expect(onError).toHaveBeenCalledOnce()
  })

  it('syncs the name of its new MANIFEST', async () => {
    const { directory, tables } = await openState()
    const syncDirectory = vi.spyOn(realDisk, 'syncDirectory')
    await tables.reopen({ onError: vi.fn() })
    expect(syncDirectory).toHaveBeenCalledWith(directory)
  })

  it('fails with a disk error, also for a waiting read, if LevelDB cannot be opened again, and loses nothing', async () => {
    const { directory, state, age, openRead, maintainFor } = await openState()
    await age()
    let waitingRead: Promise<unknown> | undefined
    vi.spyOn(LevelOnDisk.prototype, 'open').mockImplementationOnce(async () => {
      waitingRead = openRead().catch((error: unknown) => error)
      throw new Error('IO error: No space left on device')
    })
    await maintainFor(1)
    expect(states.failures).toMatchObject([{ type: 'disk' }])
    expect(await waitingRead).toMatchObject({ name: 'StateDiskError' })
    await state.close()
    expect(await (await states.open(await openLevel(directory))).text('c')).toBe('c')
  })

  it('closes cleanly while it is being reopened', async () => {
    const { directory, state, reopen, age } = await openState()
    await age()
    state.maintain(enoughSpace)
    await state.close()
    expect(reopen).toHaveResolvedWith(true)
    expect((await states.open(await openLevel(directory))).state.verified).toBe(true)
  })
})

it("a checkpoint's MANIFEST is read back alike, wherever its record ends in a block", () => {
  const counters = { comparator: 'c', logNumber: 7, nextFileNumber: 2 ** 33, lastSequence: 2 ** 45 }
  for (const blocks of [1, 3]) {
    for (let bytes = blocks * blockSize - 80; bytes < blocks * blockSize; bytes++) {
      const table = {
        level: 2,
        number: 5,
        bytes: 9,
        smallestKey: randomBytes(9),
        largestKey: randomBytes(bytes),
      }
      const manifest = { ...counters, tables: [table] }
      assert.deepEqual(readManifest(encodeManifest(manifest)), manifest)
    }
  }
})
