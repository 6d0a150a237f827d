// Tests the file that reserves disk space for the time when the disk is full (rule 27).

import { mkdtemp, readdir, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { expect, it, onTestFinished } from 'vitest'
import { realDisk } from '../../../src/store/disk/real-disk.ts'
import { DiskSpaceReserve } from '../../../src/store/disk/reserve.ts'

it('frees the space of a reserve that is released while it is being allocated', async () => {
  const directory = await mkdtemp(join(tmpdir(), 'trivet-reserve-'))
  onTestFinished(() => rm(directory, { recursive: true }))
  const reserve = new DiskSpaceReserve({ disk: realDisk, path: join(directory, 'reserve'), bytes: 4096 })
  expect(await Promise.all([reserve.allocate(), reserve.release()])).toEqual([true, true])
  expect(reserve.isAllocated).toBe(false)
  expect(await readdir(directory)).toEqual([])
})
