// Tests that readers may close a checkpoint at any moment without failing the state.

import { existsSync, readdirSync } from 'node:fs'
import { join } from 'node:path'
import { Readable } from 'node:stream'
import { setImmediate as turn } from 'node:timers/promises'
import { expect, it } from 'vitest'
import { openLevel } from '../../../src/store/apply/open.ts'
import { metaKey } from '../../../src/store/rows/row-keys.ts'
import { CheckpointPool } from '../../../src/store/snapshots/checkpoint-pool.ts'
import { set, TestStates } from '../../support/state-fixtures.ts'

it('does not report corruption when a listing is closed during a read', async () => {
  await using testStates = new TestStates()
  const level = await openLevel(await testStates.directory(), { largeBytes: 40, fullBytes: 20_000 })
  const machine = await testStates.open(level)
  await machine.run(...Array.from({ length: 600 }, (_, n) => set(`key-${n}`, 'x'.repeat(1000))))
  for (let turns = 0; turns < 8; turns++) {
    const read = await machine.state.reads.openRead([{ store: 'default' }], { limit: 500, maxBytes: 2 ** 20 })
    const pages = Promise.allSettled([Readable.from(read.pages()).toArray()])
    for (let n = 0; n < turns; n++) await turn()
    await read.close()
    await pages
    expect(testStates.failures).toEqual([])
  }
  await machine.state.verifyRows()
})

// `verifyRows` opens its checkpoint late, perhaps while the state closes. New files would make the
// checkpoint's removal fail, and with it the close.
it('refuses to open a checkpoint once its removal has begun', async () => {
  await using testStates = new TestStates()
  const level = await openLevel(await testStates.directory())
  await testStates.open(level)
  const checkpoint = await level.createCheckpoint()
  const closing = checkpoint.close()
  await expect(checkpoint.open()).rejects.toThrow()
  await closing
  await expect(checkpoint.open()).rejects.toThrow()
  expect(existsSync(checkpoint.directory ?? '.')).toBe(false)
})

// Otherwise the checkpoint's file descriptors would stay open, and would keep the disk space of the removed
// files.
it('closes the LevelDB of a checkpoint when the checkpoint is closed', async () => {
  await using testStates = new TestStates()
  const level = await openLevel(await testStates.directory())
  await testStates.open(level)
  const checkpoint = await level.createCheckpoint()
  const rows = await checkpoint.open()
  expect(await rows.get(metaKey)).toBeDefined()
  await checkpoint.close()
  await expect(rows.get(metaKey)).rejects.toMatchObject({ code: 'LEVEL_DATABASE_NOT_OPEN' })
})

async function openCopies(testStates: TestStates) {
  const directory = await testStates.directory()
  const level = await openLevel(directory)
  await testStates.open(level)
  return { copies: new CheckpointPool(level), onDisk: () => readdirSync(join(directory, 'frozen')) }
}

it('removes the checkpoints that are still in use when the pool is closed', async () => {
  await using testStates = new TestStates()
  const { copies, onDisk } = await openCopies(testStates)
  await copies.pin()
  await copies.createExclusive()
  expect(onDisk()).toHaveLength(2)
  await copies.close()
  expect(onDisk()).toEqual([])
})

it('closing the pool waits until a checkpoint that a reader is still closing has been removed from disk', async () => {
  await using testStates = new TestStates()
  const { copies, onDisk } = await openCopies(testStates)
  const closing = (await copies.pin()).close()
  await copies.close()
  expect([copies.openCount, onDisk()]).toEqual([0, []])
  await closing
})

it('removes a checkpoint only once, and drops it from the pool even if the removal fails', async () => {
  await using testStates = new TestStates()
  const level = await openLevel(await testStates.directory())
  await testStates.open(level)
  const createCheckpoint = level.createCheckpoint.bind(level)
  let removals = 0
  const close = async () => {
    removals += 1
    throw new Error('EIO')
  }
  const copies = new CheckpointPool({
    ...level,
    lock: level.lock,
    createCheckpoint: async () => ({ ...(await createCheckpoint()), close }),
  })
  const copy = await copies.createExclusive()
  // Closing the pool must succeed, so that the state can write its last batch.
  const ends = await Promise.allSettled([copy.close(), copy.close(), copies.close()])
  expect(ends.map(({ status }) => status)).toEqual(['rejected', 'fulfilled', 'fulfilled'])
  expect([removals, copies.openCount]).toEqual([1, 0])
})

it('keeps a shared checkpoint open for one reader when another reader closes it twice', async () => {
  await using testStates = new TestStates()
  const level = await openLevel(await testStates.directory())
  await testStates.open(level)
  const copies = new CheckpointPool(level)
  const [first, second] = await Promise.all([copies.pin(), copies.pin()])
  expect(copies.openCount).toBe(1)
  await first.close()
  await first.close()
  expect(await second.rows.get(metaKey)).toBeDefined()
  await second.close()
  expect(copies.openCount).toBe(0)
})

it('does not create a second checkpoint while the first checkpoint is still being opened', async () => {
  await using testStates = new TestStates()
  const level = await openLevel(await testStates.directory())
  await testStates.open(level)
  const createCheckpoint = level.createCheckpoint.bind(level)
  const opening = Promise.withResolvers<void>()
  const mayOpen = Promise.withResolvers<void>()
  let created = 0
  const copies = new CheckpointPool({
    ...level,
    lock: level.lock,
    createCheckpoint: async () => {
      created += 1
      const checkpoint = await createCheckpoint()
      const open = (): ReturnType<typeof checkpoint.open> => {
        opening.resolve()
        return mayOpen.promise.then(() => checkpoint.open())
      }
      return { ...checkpoint, open }
    },
  })
  const first = copies.pin()
  await opening.promise
  const second = copies.pin()
  await turn()
  const createdWhileOpening = created
  mayOpen.resolve()
  await Promise.all([first, second])
  await copies.close()
  expect([createdWhileOpening, created]).toEqual([1, 2])
})
