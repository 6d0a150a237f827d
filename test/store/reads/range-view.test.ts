// Tests what a read of a range costs: what it writes, whom it delays, and what it pins.

import { readdirSync, statSync } from 'node:fs'
import { join } from 'node:path'
import { expect, it, vi } from 'vitest'
import { realClock } from '../../../src/runtime/clock.ts'
import { openLevel, writeBufferSize } from '../../../src/store/apply/open.ts'
import { LevelOnDisk } from '../../../src/store/engine/level.ts'
import { eventually } from '../../../src/testing/eventually.ts'
import {
  bootstrapRecord,
  del,
  memory,
  pausingClock,
  set,
  TestStates,
  tokens,
} from '../../support/state-fixtures.ts'

const store = 'default'
const noBatches = { flushEveryMs: 3_600_000, bootstrapRecord: { ...bootstrapRecord, commandVersion: 4 } }
const oneKey = { limit: 1, maxBytes: 1000 }
const sets = (count: number, value = 'v') => Array.from({ length: count }, (_, n) => set(`k${n}`, value))

it('a long read writes no byte and makes no sync, and batches go on while it is open', async () => {
  await using testStates = new TestStates()
  const directory = await testStates.directory()
  const machine = await testStates.open(await openLevel(directory), noBatches)
  const { state } = machine
  await machine.run(...sets(1100))
  await state.flush()
  await machine.run(...sets(2100))
  const files = () => readdirSync(directory).map((name) => [name, statSync(join(directory, name)).size])
  const filesBefore = files()
  const onSync = vi.fn(() => () => {})
  state.observeWrites(onSync)
  const open = () => state.reads.openRead([{ store }], { limit: 1000, maxBytes: 2 ** 20 })
  const slowRead = await open()
  const pages = await Array.fromAsync((await open()).pages())
  expect(pages.map(({ length }) => length)).toEqual([1000, 1000, 100])
  expect([files(), onSync.mock.calls]).toEqual([filesBefore, []])
  await machine.run(del('k999'))
  await state.flush()
  expect((await Array.fromAsync(slowRead.pages())).flat()).toHaveLength(2100)
})

it('small pages skip a mass expiry in few reads, and hold up no other store', async () => {
  await using testStates = new TestStates()
  const level = await memory()
  const machine = await testStates.open(level, noBatches)
  const { reads } = machine.state
  await machine.run(...sets(3000).map((command) => ({ ...command, ttl: 1000 })))
  await machine.runAt(bootstrapRecord.bootstrappedAt + 5000, set('last', 'v'))
  await machine.state.flush()
  const opened = level.iterator()
  await opened.close()
  using nextv = vi.spyOn(Object.getPrototypeOf(opened), 'nextv')
  const pages = Array.from({ length: 8 }, () => reads.list({ store, ...oneKey }))
  expect((await Promise.race([...pages, reads.list({ store: 'sessions', ...oneKey })])).items).toEqual([])
  for (const { items } of await Promise.all(pages)) expect(String(items[0]?.key)).toBe('last')
  expect(nextv.mock.calls.length).toBeLessThan(8 * 16)
  expect(reads.longReadCount()).toBe(0)
})

it('after a slow seek, listings skip rows in the thread pool for a while', async () => {
  await using testStates = new TestStates()
  const level = new LevelOnDisk(await testStates.directory(), { writeBufferSize })
  await level.open()
  const machine = await testStates.open(level, noBatches)
  await machine.run(...Array.from({ length: 300 }, (_, n) => set(`${n % 3}/${n}`, 'v')))
  await machine.state.flush()
  const opened = level.iterator()
  await opened.close()
  let now = realClock.monotonic()
  using _clock = vi.spyOn(realClock, 'monotonic').mockImplementation(() => now)
  const realSeek = Object.getPrototypeOf(opened).seek
  using seek = vi.spyOn(Object.getPrototypeOf(opened), 'seek').mockImplementation(function (
    this: unknown,
    key,
  ) {
    now += 100
    realSeek.call(this, key)
  })
  const list = async (reverse: boolean) => {
    const query = { store, reverse, delimiters: [Buffer.from('/')], limit: 10, maxBytes: 1000 }
    return (await machine.state.reads.list(query)).items.map(({ key }) => key).join()
  }
  for (const seekCount of [1, 2]) {
    expect(await Promise.all([list(false), list(true)])).toEqual(['0/,1/,2/', '2/,1/,0/'])
    expect(seek).toHaveBeenCalledTimes(seekCount)
    now += 1000
  }
})

it('ends the idlest read once long reads pin too much memory, and counts shared memory once', async () => {
  await using testStates = new TestStates()
  const machine = await testStates.open(await memory(), {
    ...noBatches,
    maxPinnedBytes: writeBufferSize + 30_000,
  })
  const open = async () => (await machine.state.reads.openRead([{ store }], oneKey)).pages()
  const overwrite = () => machine.run(...sets(10, String(machine.next).repeat(1000)))
  await overwrite()
  const active = await open()
  await overwrite()
  const idle = [await open(), await open()]
  await active.next()
  await active.next()
  expect(machine.state.reads.longReadCount()).toBe(3)
  await overwrite()
  expect(await Array.fromAsync(await open())).toHaveLength(10)
  for (const pages of idle) await expect(Array.fromAsync(pages)).rejects.toMatchObject({ code: 'overloaded' })
  expect(await Array.fromAsync(active)).toHaveLength(8)
  expect([machine.state.reads.longReadCount(), testStates.failures]).toEqual([0, []])
})

it('an idle node removes the replaced tables that a reader has pinned, once the reader ends', async () => {
  await using testStates = new TestStates()
  const directory = await testStates.directory()
  const level = await openLevel(directory)
  const machine = await testStates.open(level)
  const { state } = machine
  await state.verifyRows()
  const rewrite = async (value: string) => {
    await machine.run(...sets(3, value))
    await state.flush()
    await level.tables?.compact({ first: Buffer.of(0), last: Buffer.of(255) }, () => true)
  }
  await rewrite('old')
  const table = readdirSync(directory).find((name) => name.endsWith('.ldb'))
  const read = await state.reads.openRead([{ store }], oneKey)
  await rewrite('new')
  expect(readdirSync(directory)).toContain(table)
  await read.close()
  state.maintain({ isLow: false, freeBytes: 2 ** 40 })
  await eventually(() => expect(readdirSync(directory)).not.toContain(table))
})

it('a page whose client hangs up before its first row closes its iterator', async () => {
  await using testStates = new TestStates()
  const level = await memory()
  const { state } = await testStates.open(level, noBatches)
  using pinIterator = vi.spyOn(level, 'pinIterator')
  const client = new AbortController()
  const page = state.reads.list({ store, ...oneKey }, client)
  client.abort(new Error('hung up'))
  await expect(page).rejects.toThrow('hung up')
  await expect(pinIterator.mock.results[0]?.value.nextv(1)).rejects.toThrow('not open')
})

it('a read across stores fails if a store is dropped while the read pauses', async () => {
  await using testStates = new TestStates()
  const { clock, blockNextPause } = pausingClock()
  const machine = await testStates.open(await memory(), { ...noBatches, clock })
  await machine.run(set('k', 'v', { store: 'sessions' }))
  const pause = blockNextPause()
  const keys = ['sessions', store].map((store) => ({ store, key: Buffer.from('k') }))
  const read = machine.state.reads.getAcrossStores(keys, {})
  const goOn = await pause
  await machine.run({ type: 'dropStore', token: tokens.admin.hash, name: 'sessions' })
  goOn()
  await expect(read).rejects.toMatchObject({ code: 'no-such-store' })
})

it('a listing fails if its store is dropped while the listing waits for a batch', async () => {
  await using testStates = new TestStates()
  const level = await memory()
  const machine = await testStates.open(level, noBatches)
  const batch = Promise.withResolvers<void>()
  void level.lock.write(() => batch.promise)
  const page = machine.state.reads.list({ store: 'sessions', ...oneKey })
  await machine.run({ type: 'dropStore', token: tokens.admin.hash, name: 'sessions' })
  batch.resolve()
  await expect(page).rejects.toMatchObject({ code: 'no-such-store' })
})
