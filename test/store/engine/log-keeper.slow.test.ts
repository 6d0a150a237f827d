// Tests that a state survives programs that delete, empty or skip the files named `*.log` (rule 9).

import assert from 'node:assert/strict'
import fs, { cpSync, globSync, readdirSync, renameSync, rmSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { afterEach, beforeEach, describe, expect, it, vi } from 'vitest'
import { realClock } from '../../../src/runtime/clock.ts'
import { openLevel } from '../../../src/store/apply/open.ts'
import { realDisk } from '../../../src/store/disk/real-disk.ts'
import { DiskSpaceReserve } from '../../../src/store/disk/reserve.ts'
import { LevelOnDisk } from '../../../src/store/engine/level.ts'
import { ManifestFollower } from '../../../src/store/leveldb/manifest-follower.ts'
import { seeded } from '../../../src/testing/simulator/storage/memory-disk.ts'
import { set, TestStates } from '../../support/state-fixtures.ts'

const limits = { largeBytes: 100, fullBytes: 10_000 }
const large = 'x'.repeat(500)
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
  const level = await openLevel(directory, limits)
  const notices: string[] = []
  const machine = await states.open(level, { onNotice: ({ message }) => notices.push(message) })
  const write = async (key: string) => {
    await machine.run(set(key, large))
    await machine.state.flush()
  }
  await write('a')
  return {
    directory,
    level,
    notices,
    write,
    state: machine.state,
    check: () => machine.state.copies.recreateDeletedFiles(),
    clean(harm: (path: string) => void = rmSync) {
      for (const path of globSync(join(directory, '*.log'))) harm(path)
    },
    /** Opens a copy of the files, which is what a kill would leave. */
    async expectAllOnDisk() {
      const copy = await states.directory()
      cpSync(directory, copy, { recursive: true })
      const found = await states.open(await openLevel(copy))
      expect(found.state.digest).toEqual(machine.state.digest)
      expect(await found.text('a')).toBe(large)
    },
  }
}

async function allocatedReserve() {
  const path = join(await states.directory(), 'reserve')
  const reserve = new DiskSpaceReserve({ disk: realDisk, path, bytes: 4000 })
  await reserve.allocate()
  return { reserve, path }
}

const empty = (path: string) => writeFileSync(path, '')

const reportFullDisk = () =>
  vi.spyOn(fs.promises, 'statfs').mockResolvedValue({ ...fs.statfsSync('.'), bavail: 0 })

/** LevelDB resolves a flush that has failed like any other. */
const failFlushes = () =>
  vi
    .spyOn(LevelOnDisk.prototype as unknown as { compactRange(): Promise<void> }, 'compactRange')
    .mockResolvedValue()

describe.each([
  ['deleted', (path: string) => rmSync(path)],
  ['emptied', empty],
  ['overwritten by `echo`', (path: string) => writeFileSync(path, '\n')],
  [
    'rotated',
    (path: string) => {
      renameSync(path, `${path}.1`)
      empty(path)
    },
  ],
])("LevelDB's log is %s", (_, harm) => {
  it('a running state saves its rows and says so once, whether it is idle or writes on', async () => {
    const { clean, check, write, notices, expectAllOnDisk } = await openState()
    for (const writesOn of [false, true]) {
      await write('b')
      clean(harm)
      if (writesOn) await write('c')
      await Promise.all([check(), check()])
      expect(notices.splice(0)).toEqual([expect.stringMatching(/\d\.log was deleted or emptied.*has saved/)])
      await expectAllOnDisk()
    }
  })

  it('the very next checkpoint has all rows, and so has the closed state', async () => {
    const { clean, state, write, expectAllOnDisk } = await openState()
    clean(harm)
    expect((await state.verifyRows()).index).toBe(state.lastApplied)
    await write('b')
    await state.close()
    clean(harm)
    await expectAllOnDisk()
  })
})

it.each([1, 2, 3, 4])('needs no log after a stop under overwrites of large values: seed %i', async (seed) => {
  const random = seeded(seed)
  const pick = (count: number) => Math.floor(random() * count)
  const directory = await states.directory()
  // The watch log keeps no replaced values, so each batch gives the sweeper work.
  const machine = await states.open(await openLevel(directory, limits), { watchLog: { ageMs: 0, bytes: 0 } })
  for (let batches = 5 + pick(10); batches > 0; batches--) {
    await machine.run(...Array.from({ length: 30 }, () => set(`k${pick(60)}`, large)))
    if (pick(2) === 0) await machine.state.flush()
  }
  await machine.state.close()
  const logs = globSync(join(directory, '*.log'))
  expect(logs.map((path) => fs.statSync(path).size)).toEqual([0])
  for (const path of logs) rmSync(path)
  const { state } = await states.open(await openLevel(directory, limits))
  await state.verifyRows()
  expect(state.digest).toEqual(machine.state.digest)
})

it('collects no more value files once the sweeper is stopped, so that a stop does not wait for that', async () => {
  const directory = await states.directory()
  const level = await openLevel(directory, limits)
  const machine = await states.open(level, { watchLog: { ageMs: 0, bytes: 0 } })
  await level.stopSweeping?.()
  for (let round = 0; round < 5; round++) {
    await machine.run(...Array.from({ length: 30 }, (_, key) => set(`k${key}`, large)))
    await machine.state.flush()
  }
  await machine.state.close()
  expect(fs.readdirSync(directory)).toContain('000001.values')
})

it('reports no loss while batches, flushes and reopenings overlap', async () => {
  const { level, check, write, notices } = await openState()
  const tables = level.tables ?? assert.fail()
  // This batch overtakes its flush, so the new log is empty although a batch came later.
  const native = LevelOnDisk.prototype as unknown as { compactRange(...range: unknown[]): Promise<void> }
  vi.spyOn(native, 'compactRange').mockImplementationOnce(async function (this: typeof native, ...range) {
    await write('b')
    await this.compactRange(...range)
  })
  await tables.flushMemtable()
  await check()
  for (let round = 0; round < 5; round++) {
    let isDone = false
    const flush = round % 4 === 0 ? tables.reopen({ onError: vi.fn() }) : tables.flushMemtable()
    const work = Promise.all([write('b'), flush]).finally(() => {
      isDone = true
    })
    while (!isDone) await check()
    await work
    await check()
  }
  expect(notices).toEqual([])
})

it('releases the reserve on a full disk, and waits for space instead of risking the flush', async () => {
  const { state, clean, check, notices, expectAllOnDisk } = await openState()
  const statfs = reportFullDisk()
  clean(empty)
  await expect(check()).rejects.toThrow('Free some space')
  await expect(state.copies.backup().next()).rejects.toMatchObject({ code: 'storage-full' })
  const { reserve } = await allocatedReserve()
  vi.spyOn(reserve, 'release').mockImplementation(async () => {
    statfs.mockRestore()
    return true
  })
  state.useReserve(reserve)
  await check()
  expect(notices.at(-1)).toContain('has saved')
  await expectAllOnDisk()
})

it('leaves a part of the reserve for the next start when it closes on a full disk', async () => {
  const { state } = await openState()
  const { reserve, path } = await allocatedReserve()
  state.useReserve(reserve)
  reportFullDisk()
  await state.close()
  expect(fs.statSync(path).size).toBe(1000)
  expect(reserve.isAllocated).toBe(false)
})

it('saves the rows of a lost log when a failed state is closed, even if no space is reported', async () => {
  const { state, clean, write, expectAllOnDisk, level } = await openState()
  await write('b')
  vi.spyOn(level, 'sweepFiles').mockRejectedValue(new Error('No space left on device'))
  state.maintain({ isLow: true, freeBytes: 0 })
  reportFullDisk()
  clean()
  await state.close()
  expect(states.failures).toMatchObject([{ type: 'disk' }])
  await expectAllOnDisk()
})

it('never claims a flush that has failed, and still closes', async () => {
  const { state, clean, check, notices } = await openState()
  failFlushes()
  clean(empty)
  await expect(check()).rejects.toThrow('only in memory')
  await expect(check()).rejects.toThrow('only in memory')
  await state.close()
  expect(notices.at(-1)).toContain('still hold data')
})

it('flushes nothing into a copy that has replaced its directory', async () => {
  const { directory, state } = await openState()
  const moved = join(await states.directory(), 'moved')
  renameSync(directory, moved)
  cpSync(moved, directory, { recursive: true })
  const names = readdirSync(directory)
  await state.close()
  expect(readdirSync(directory)).toEqual(names)
})

it('reads no old row from a table if each new log is deleted before it was seen', async () => {
  const level = new LevelOnDisk(await states.directory(), {
    writeBufferSize: 2 ** 20,
    minBytesForPointReads: 0,
  })
  await level.open()
  const write = async (value: string, ...keys: string[]) => {
    await level.write(
      keys.map((key) => ({ key: Buffer.from(key), value: Buffer.from(value) })),
      realClock,
    )
    // This waits behind the refresh that the batch has started.
    await (await level.createCheckpoint()).close()
  }
  for (const keys of [
    ['a', 'm', 'z'],
    ['a', 'z'],
  ]) {
    await write('old', ...keys)
    await level.tables.flushMemtable()
  }
  await write('old', 'a')
  // The listing lacks the logs, and the MANIFEST is as it was before the flush ended.
  const manifest = await new ManifestFollower(level.location).read()
  await level.tables.flushMemtable()
  vi.spyOn(realDisk, 'list').mockResolvedValueOnce([manifest.name])
  vi.spyOn(ManifestFollower.prototype, 'read').mockResolvedValueOnce(manifest)
  await write('new', 'm')
  await write('new', 'a')
  expect(Buffer.from(level.getSync(Buffer.from('m')) ?? []).toString()).toBe('new')
  await level.close()
})
