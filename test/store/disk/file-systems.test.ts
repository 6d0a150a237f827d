// Tests the store against the habits of other file systems, and against single errors of a disk.
// `npm run test:disks` has the real file systems.

import { readFileSync } from 'node:fs'
import { constants } from 'node:os'
import { join } from 'node:path'
import { deflateSync } from 'node:zlib'
import { afterEach, expect, it, vi } from 'vitest'
import { openLevel } from '../../../src/store/apply/open.ts'
import { isDiskFull } from '../../../src/store/disk/disk.ts'
import { freeBytesOf, realDisk } from '../../../src/store/disk/real-disk.ts'
import { DiskSpaceReserve } from '../../../src/store/disk/reserve.ts'
import { set, TestStates } from '../../support/state-fixtures.ts'

const limits = { largeBytes: 100, fullBytes: 10_000 }
const ioError = Object.assign(new Error('EIO: i/o error'), { code: 'EIO' })

afterEach(() => {
  vi.restoreAllMocks()
})

it('counts free space in fragments where Node reports them, and as a safe integer', () => {
  expect(freeBytesOf({ bavail: 10, bsize: 2 ** 20, frsize: 4096 })).toBe(40_960)
  expect(freeBytesOf({ bavail: 10, bsize: 4096 })).toBe(40_960)
  expect(freeBytesOf({ bavail: 2 ** 51, bsize: 4096 })).toBe(Number.MAX_SAFE_INTEGER)
})

it('takes a used-up quota for a full disk', async () => {
  const errno = -constants.errno.EDQUOT
  const error = Object.assign(new Error(`Unknown system error ${errno}`), { errno })
  expect([isDiskFull(error), isDiskFull(ioError)]).toEqual([true, false])
  await using states = new TestStates()
  const machine = await states.open(await openLevel(await states.directory(), limits))
  await machine.run(set('a', 'x'.repeat(500)))
  vi.spyOn(realDisk, 'link').mockRejectedValue(error)
  await expect(machine.state.copies.backup().next()).rejects.toMatchObject({ code: 'storage-full' })
})

it('reserves space with bytes that do not compress', async () => {
  await using states = new TestStates()
  const path = join(await states.directory(), 'reserve')
  await new DiskSpaceReserve({ disk: realDisk, path, bytes: 65_536 }).allocate()
  expect(deflateSync(readFileSync(path)).length).toBeGreaterThan(65_000)
})

it.each([false, true])(
  'removes a checkpoint after closing its value files, also if that fails: %s',
  async (fails) => {
    await using states = new TestStates()
    const level = await openLevel(await states.directory(), limits)
    const machine = await states.open(level)
    await machine.run(set('a', 'x'.repeat(500)))
    await machine.state.flush()
    const checkpoint = await level.createCheckpoint()
    const open = vi.spyOn(realDisk, 'open')
    await checkpoint.open()
    const file =
      await open.mock.results[open.mock.calls.findIndex(([path]) => path.endsWith('.values'))]?.value
    const closeFile = file.close.bind(file)
    const close = vi.spyOn(file, 'close').mockImplementation(async () => {
      await closeFile()
      if (fails) throw ioError
    })
    const remove = vi.spyOn(realDisk, 'removeDirectory')
    expect(await checkpoint.close().catch((error: unknown) => error)).toBe(fails ? ioError : undefined)
    expect(remove).toHaveBeenCalledAfter(close)
  },
)

it.each(['open', 'list', 'removeDirectory', 'syncDirectory'] as const)(
  'opens a state again after an opening has failed in %s',
  async (call) => {
    await using states = new TestStates()
    const directory = await states.directory()
    vi.spyOn(realDisk, call).mockRejectedValueOnce(ioError)
    await expect(openLevel(directory, limits)).rejects.toThrow()
    await states.open(await openLevel(directory, limits))
  },
)

it('reports a failed close only once, so that the next attempt of a repair gets further', async () => {
  await using states = new TestStates()
  const directory = await states.directory()
  const { state } = await states.open(await openLevel(directory, limits))
  await state.copies.snapshot()
  vi.spyOn(realDisk, 'removeDirectory').mockRejectedValueOnce(ioError)
  await expect(state.close()).rejects.toThrow('EIO')
  await state.close()
  await states.open(await openLevel(directory, limits))
})
