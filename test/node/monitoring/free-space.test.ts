// Tests when a node reports too little free disk space, and the reserve file that it keeps for that case
// (rule 27).

import { describe, expect, it } from 'vitest'
import { LowSpaceDetector } from '../../../src/node/monitoring/free-space.ts'
import { DiskSpaceReserve } from '../../../src/store/disk/reserve.ts'
import { MemoryDisk } from '../../../src/testing/simulator/storage/memory-disk.ts'

const MiB = 1024 * 1024

describe('the free space monitor', () => {
  it('reports low space below 256 MiB and recovery above 320 MiB, once each (rule 27)', () => {
    const detector = new LowSpaceDetector()
    const free = [300, 256, 255, 100, 300, 320, 321, 400, 257, 10]
    const changes = free.map((each) => detector.observe(each * MiB))
    expect(changes).toEqual([
      'unchanged',
      'unchanged',
      'low',
      'unchanged',
      'unchanged',
      'unchanged',
      'clear',
      'unchanged',
      'unchanged',
      'low',
    ])
    expect(detector.isLow).toBe(true)
  })
})

describe('the file that reserves disk space', () => {
  const reserveFile = { path: '/data/reserve', bytes: 3 * MiB + 512 }

  async function make(capacity?: number) {
    const disk = new MemoryDisk({ seed: 1, ...(capacity === undefined ? {} : { capacity }) })
    await disk.makeDirectory('/data')
    await disk.syncDirectory('/')
    return { disk, reserve: new DiskSpaceReserve({ disk, ...reserveFile }) }
  }

  it('allocates the reserve file durably, releases it once, and allocates it again (rule 27)', async () => {
    const { disk, reserve } = await make()
    expect(await reserve.release()).toBe(false)
    expect(await reserve.allocate()).toBe(true)
    disk.losePower({ keep: 0 })
    expect(disk.contents(reserveFile.path)).toHaveLength(reserveFile.bytes)
    expect(await reserve.release()).toBe(true)
    expect(await reserve.release()).toBe(false)
    disk.losePower({ keep: 0 })
    expect(await disk.list('/data')).toEqual([])
    expect(await reserve.allocate()).toBe(true)
  })

  it('allocates no reserve file unless all of it fits on the disk', async () => {
    const { disk, reserve } = await make(2 * MiB)
    expect(await reserve.allocate()).toBe(false)
    expect(await disk.list('/data')).toEqual([])
  })

  it('resumes the allocation of the reserve file after a crash', async () => {
    const { disk } = await make()
    const stopped = disk.stopAfter(4)
    void new DiskSpaceReserve({ disk, ...reserveFile }).allocate()
    await stopped
    disk.crash()
    expect(disk.contents(reserveFile.path).length).toBeLessThan(reserveFile.bytes)
    expect(await new DiskSpaceReserve({ disk, ...reserveFile }).allocate()).toBe(true)
    expect(disk.contents(reserveFile.path)).toHaveLength(reserveFile.bytes)
  })
})
