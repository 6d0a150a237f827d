// Runs the disk contract on the real disk and on the in-memory disk, and tests the faults that the in-memory
// disk can simulate.

import { mkdtemp, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterAll, describe, expect, it } from 'vitest'
import type { DiskFile } from '../../../src/store/disk/disk.ts'
import { realDisk } from '../../../src/store/disk/real-disk.ts'
import { MemoryDisk } from '../../../src/testing/simulator/storage/memory-disk.ts'
import { diskContract } from './disk-contract.ts'

const directories: string[] = []

afterAll(async () => {
  for (const directory of directories) await rm(directory, { recursive: true })
})

diskContract('the real disk', async () => {
  const directory = await mkdtemp(join(tmpdir(), 'trivet-disk-'))
  directories.push(directory)
  return { disk: realDisk, directory }
})

diskContract('the disk in memory', async () => {
  const disk = new MemoryDisk({ seed: 1 })
  await disk.makeDirectory('/data')
  return { disk, directory: '/data' }
})

describe('the in-memory disk', () => {
  const sector = 512

  async function fileOn(disk: MemoryDisk, how: { durable?: boolean } = {}): Promise<DiskFile> {
    const file = await disk.open('/a', { access: 'create', ...how })
    await disk.syncDirectory('/')
    return file
  }

  it('keeps unsynced bytes and new files through a process crash, and loses them on power loss', async () => {
    const disk = new MemoryDisk({ seed: 1 })
    const file = await fileOn(disk)
    await file.write(0, Buffer.alloc(sector, 1))
    await file.sync()
    await file.write(sector, Buffer.alloc(sector, 2))
    await disk.open('/b', { access: 'create' })
    disk.crash()
    expect(disk.contents('/a').length).toBe(2 * sector)
    expect(await disk.list('/')).toEqual(['a', 'b'])
    disk.losePower({ keep: 0 })
    expect(disk.contents('/a')).toEqual(new Uint8Array(sector).fill(1))
    expect(await disk.list('/')).toEqual(['a'])
  })

  it('keeps a write across a power loss if the file was opened to sync every write', async () => {
    const disk = new MemoryDisk({ seed: 1 })
    const file = await fileOn(disk, { durable: true })
    await file.write(0, Buffer.alloc(100, 1))
    disk.losePower({ keep: 0 })
    expect(disk.contents('/a')).toEqual(new Uint8Array(100).fill(1))
  })

  it('loses an arbitrary subset of unsynced sectors, determined by the seed', async () => {
    const survivors = async (seed: number) => {
      const disk = new MemoryDisk({ seed })
      const file = await fileOn(disk)
      await file.write(0, Buffer.alloc(20 * sector, 1))
      disk.losePower({ keep: 0.5 })
      const bytes = Buffer.alloc(20 * sector)
      bytes.set(disk.contents('/a'))
      return Array.from({ length: 20 }, (_, at) => bytes[at * sector] === 1)
    }
    const first = await survivors(7)
    expect(first).toContain(true)
    expect(first.slice(0, first.lastIndexOf(true))).toContain(false)
    expect(await survivors(7)).toEqual(first)
    expect(await survivors(8)).not.toEqual(first)
  })

  it('keeps a file under its old name after a power loss if its rename was not synced', async () => {
    const disk = new MemoryDisk({ seed: 1 })
    const file = await fileOn(disk, { durable: true })
    await file.write(0, Buffer.from('a'))
    await disk.rename('/a', '/b')
    disk.losePower({ keep: 0 })
    expect(await disk.list('/')).toEqual(['a'])
  })

  it('loses a whole directory in a power loss if its parent was not synced', async () => {
    const disk = new MemoryDisk({ seed: 1 })
    await disk.makeDirectory('/log')
    await disk.open('/log/a', { access: 'create' })
    await disk.syncDirectory('/log')
    disk.losePower({ keep: 0 })
    expect(await disk.list('/')).toEqual([])
  })

  it('moves unsynced files along with their directory when the directory is renamed', async () => {
    const disk = new MemoryDisk({ seed: 1 })
    await disk.makeDirectory('/a')
    await disk.syncDirectory('/')
    await (await disk.open('/a/old', { access: 'create', durable: true })).close()
    await disk.rename('/a', '/b')
    await disk.makeDirectory('/a')
    await disk.syncDirectory('/')
    await disk.syncDirectory('/a')
    disk.losePower({ keep: 0 })
    expect(await disk.list('/a')).toEqual([])
    expect(await disk.list('/b')).toEqual(['old'])
  })

  it('loses dirty bytes after a failed sync, although they stay readable and a second sync succeeds', async () => {
    const disk = new MemoryDisk({ seed: 1 })
    const file = await fileOn(disk)
    await file.write(0, Buffer.alloc(sector, 1))
    disk.fail({ call: 'sync', code: 'EIO' })
    await expect(file.sync()).rejects.toMatchObject({ code: 'EIO' })
    await file.sync()
    expect(disk.contents('/a')).toEqual(new Uint8Array(sector).fill(1))
    disk.losePower({ keep: 1 })
    expect(disk.contents('/a')).toEqual(new Uint8Array(sector))
  })

  it('fails a write to a file that syncs every write when a sync error is injected', async () => {
    const disk = new MemoryDisk({ seed: 1 })
    const file = await fileOn(disk, { durable: true })
    disk.fail({ call: 'sync', code: 'EIO' })
    await expect(file.write(0, Buffer.alloc(sector, 1))).rejects.toMatchObject({ code: 'EIO' })
    disk.losePower({ keep: 0 })
    expect(disk.contents('/a')).toEqual(new Uint8Array())
  })

  it('writes the bytes that fit, and then reports a full disk', async () => {
    const disk = new MemoryDisk({ seed: 1, capacity: 1000 })
    const file = await fileOn(disk)
    await file.write(0, Buffer.alloc(900, 1))
    await expect(file.write(900, Buffer.alloc(200, 2))).rejects.toMatchObject({ code: 'ENOSPC' })
    expect(await file.size()).toBe(1000)
    await file.write(0, Buffer.alloc(900, 3))
  })

  it('simulates a sync that hangs until the test releases it', async () => {
    const disk = new MemoryDisk({ seed: 1 })
    const file = await fileOn(disk)
    const release = disk.hang('sync')
    let done = false
    const syncing = file.sync().then(() => {
      done = true
    })
    await file.write(0, Buffer.alloc(10))
    expect(done).toBe(false)
    release()
    await syncing
  })

  it('simulates a crash during a disk call: the write is torn, and later calls never return', async () => {
    const torn = new Set<number>()
    for (let seed = 0; seed < 20; seed++) {
      const disk = new MemoryDisk({ seed })
      const file = await fileOn(disk)
      const stopped = disk.stopAfter(1)
      let answered = false
      const answer = () => {
        answered = true
      }
      file.write(0, Buffer.alloc(10_000, 1)).then(answer, answer)
      await stopped
      file.size().then(answer, answer)
      disk.crash()
      torn.add(disk.contents('/a').length)
      expect(answered).toBe(false)
    }
    expect(torn.size).toBeGreaterThan(5)
    expect(torn).toContain(10_000)
  })

  it('keeps an injected bit flip across a power loss', async () => {
    const disk = new MemoryDisk({ seed: 1 })
    const file = await fileOn(disk, { durable: true })
    await file.write(0, Buffer.from([0, 0]))
    disk.flip('/a', 9)
    expect([...disk.contents('/a')]).toEqual([0, 2])
    disk.losePower()
    expect([...disk.contents('/a')]).toEqual([0, 2])
  })

  it('loses synced files in a power loss if the disk is set to fake its syncs', async () => {
    const disk = new MemoryDisk({ seed: 1, syncs: false })
    const file = await disk.open('/a', { access: 'create', durable: true })
    await file.write(0, Buffer.from('a'))
    await file.sync()
    await disk.syncDirectory('/')
    disk.losePower({ keep: 0 })
    expect(await disk.list('/')).toEqual([])
  })
})
