// Tests a store's history in the state machine: against the reference model, at sizes that need several trims
// or purges, and in real files.

import { hash } from 'node:crypto'
import { readdir, readFile } from 'node:fs/promises'
import { join } from 'node:path'
import * as fc from 'fast-check'
import { describe, expect, it } from 'vitest'
import { realClock } from '../../../src/runtime/clock.ts'
import { openLevel } from '../../../src/store/apply/open.ts'
import { realDisk } from '../../../src/store/disk/real-disk.ts'
import type { Command } from '../../../src/store/model/commands.ts'
import { tableOf } from '../../../src/store/rows/row-keys.ts'
import { StateLoader } from '../../../src/store/snapshots/loader.ts'
import { reassignCluster } from '../../../src/store/snapshots/reassign-cluster.ts'
import { copyState, surveyState } from '../../../src/store/snapshots/salvage.ts'
import { eventually } from '../../../src/testing/eventually.ts'
import { eventLines, WatchFixture } from '../../node/watch/watch-fixture.ts'
import {
  backends,
  bytes,
  del,
  dump,
  iterators,
  memory,
  rows,
  set,
  TestStates,
  tokens,
  transfer,
} from '../../support/state-fixtures.ts'
import { expectLogMatchesModel } from '../model-comparison.ts'
import { historyLog } from '../random-logs/logs.ts'
import {
  bootstrapRecord,
  hour,
  noLimit,
  purge,
  store,
  textAt,
  times,
  token,
  trim,
  update,
} from './fixtures.ts'

async function filesOf(directory: string, pattern: RegExp): Promise<Buffer> {
  const names = (await readdir(directory)).filter((name) => pattern.test(name))
  return Buffer.concat(await Promise.all(names.map((name) => readFile(join(directory, name)))))
}

describe('a random log with history', () => {
  it.each(backends.slice(1))(
    'gives a random log the same history as the reference model, on $name (rule 32)',
    async ({ name, make }) => {
      const property = fc.property(historyLog, fc.boolean(), async (written, keepsRowsInOverlay) => {
        await using testStates = new TestStates()
        await expectLogMatchesModel(written, await (await make(testStates)).open(), keepsRowsInOverlay)
      })
      await fc.assert(property, { numRuns: name.startsWith('LevelDB') ? 6 : 30, endOnFailure: true })
    },
  )

  it('a member that continues from a snapshot with a tiny write buffer writes the same history rows as the sender (rule 32)', async () => {
    const property = fc.property(historyLog, fc.nat(8), async ({ entries }, cut) => {
      await using testStates = new TestStates()
      const first = await memory()
      const second = await backends[1].make(testStates).then(({ open }) => open())
      const { state: sender } = await testStates.open(first, { flushEveryMs: hour })
      await sender.apply(entries.slice(0, cut))
      const snapshot = await sender.copies.snapshot()
      const loader = await StateLoader.open({ level: second, expected: snapshot })
      await transfer(snapshot, loader, 20_000)
      await loader.finish()
      await snapshot.close()
      const { state: receiver } = await testStates.open(second, { overlayBytes: 1 })
      for (const state of [sender, receiver]) await state.apply(entries.slice(cut)).then(() => state.flush())
      expect(await dump(second)).toEqual(await dump(first))
      expect(await receiver.verifyRows()).toMatchObject(sender.digest)
    })
    await fc.assert(property, { numRuns: 10, endOnFailure: true })
  })
})

describe('the history of a store', () => {
  it('keeps an old value in the history for the retention time after its deletion, however long ago it was written', async () => {
    await using testStates = new TestStates()
    const machine = await testStates.open(await memory())
    await machine.run(set('a', 'old'), update({ history: hour }))
    await machine.runAt(100 * hour, del('a'))
    await trim(machine, 101 * hour)
    expect(await textAt(machine, 'a', 2)).toBe('old')
    await trim(machine, 102 * hour)
    await expect(textAt(machine, 'a', 2)).rejects.toMatchObject({ code: 'compacted', revision: 3 })
  })

  it('trims a history to its size limit, and removes it completely when it is turned off or its store is dropped', async () => {
    await using testStates = new TestStates()
    const level = await openLevel(await testStates.directory())
    const machine = await testStates.open(level, { bootstrapRecord })
    await machine.run(set('a', 'x'.repeat(3000), { store: 'other' }), del('a', { store: 'other' }))
    await machine.run(update({ historyBytes: 50_000 }), ...times(9500, (n) => set(`k${n % 50}`, `${n}`)))
    expect(await trim(machine)).toBe(2)
    expect(machine.state.catalog.store(store)?.reach?.bytes).toSatisfy(
      (size: number) => size > 10_000 && size <= 50_000,
    )
    expect(await textAt(machine, 'a', 1, 'other')).toHaveLength(3000)
    await machine.run(update({ history: null }), { type: 'dropStore', token, name: 'other' })
    await trim(machine)
    await machine.state.flush()
    expect((await rows(level)).filter(([key]) => tableOf(key).startsWith('history'))).toEqual([])
    await machine.state.verifyRows()
  })

  it('lists, filters by author and purges the history of a key with very many changes', async () => {
    await using testStates = new TestStates()
    const level = await openLevel(await testStates.directory())
    const machine = await testStates.open(level, { bootstrapRecord })
    const { state } = machine
    await machine.run(...times(600, (n) => set(`${n % 2 ? 'a' : 'z'}${n}`, 'first')))
    await machine.run(
      ...times(8500, (n) =>
        set('cart/hot', `${n}`, n === 2500 || n === 8499 ? { token: tokens.cart.hash } : {}),
      ),
    )
    await machine.run(
      { type: 'deleteRange', token, store, prefix: bytes('a') },
      ...times(400, (n) => set(`b${n}`, 'new')),
    )
    await state.flush()
    const opened = iterators(level)
    for (const reverse of [false, true]) {
      const { items } = await state.reads.readHistory({
        type: 'list',
        store,
        at: { revision: 700 },
        reverse,
        limit: 1000,
        maxBytes: noLimit,
      })
      expect(items.map(({ value }) => String(value))).toEqual(Array(601).fill('first').with(300, '99'))
    }
    expect(opened()).toBeLessThan(60)
    const { keys } = await state.reads.readHistory({
      type: 'changedKeys',
      store,
      by: 'cart',
      values: true,
      limit: 9,
    })
    expect(keys).toMatchObject([{ before: { value: bytes('2499') }, changedByOthers: true }])
    const latest = await state.reads.readHistory({
      type: 'changedKeys',
      store,
      by: 'cart',
      latestStreak: true,
      values: true,
      limit: 9,
    })
    expect(latest.keys).toMatchObject([
      { before: { value: bytes('8498') }, changedByOthers: false, hasEarlierStreak: true },
    ])
    expect(await machine.run(purge('cart/hot'), purge('cart/hot', 8792))).toMatchObject([
      { purged: 8191, revision: 8792 },
      { purged: 308, revision: 0 },
    ])
    await expect(textAt(machine, 'cart/hot', 9099)).rejects.toMatchObject({ code: 'compacted' })
    expect(await textAt(machine, 'cart/hot', 9100)).toBe('8499')
  })

  it('moves deleted large values into the history without copying their bytes, even right after a TTL change (rule 29)', async () => {
    await using testStates = new TestStates()
    const directory = await testStates.directory()
    const machine = await testStates.open(await openLevel(directory), { bootstrapRecord, overlayBytes: 1 })
    await machine.run(...times(8, (n) => set(`k${n}`, `${n}`.repeat(100_000))), set('t', 't'.repeat(3000)))
    const touch: Command = { type: 'touch', token, store, key: bytes('t'), ttl: hour, conditions: [] }
    await machine.run(touch, del('t'), set('k0', ''), {
      type: 'deleteRange',
      token,
      store,
      prefix: bytes('k'),
    })
    expect(await textAt(machine, 'k7', 9)).toBe('7'.repeat(100_000))
    expect((await filesOf(directory, /values$/)).length).toBeLessThan(850_000)
    await machine.state.verifyRows()
  })

  it('removes a purged value from every file of the state', async () => {
    await using testStates = new TestStates()
    const directory = await testStates.directory()
    const machine = await testStates.open(await openLevel(directory), { bootstrapRecord })
    const secrets = [0, 1, 1000, 5000].map((size) => ({ size, secret: hash('sha256', `${size}`, 'base64') }))
    await machine.run(set('kept', 'k'.repeat(100_000)), del('kept'))
    for (const { size, secret } of secrets)
      await machine.run(set('a', secret.padEnd(size))).then(() => machine.state.flush())
    const left = async () => {
      machine.state.maintain({ isLow: false, freeBytes: noLimit })
      const all = await filesOf(directory, /\.(values|ldb|log)$/)
      return secrets.filter(({ secret }) => all.includes(secret.slice(8, 32))).map(({ size }) => size)
    }
    expect(await left()).toHaveLength(4)
    await machine.run(set('a', 'rotated'), purge('a'))
    await eventually(async () => expect(await left()).toEqual([]))
    expect(await textAt(machine, 'kept', 1)).toHaveLength(100_000)
  })

  it.each(['salvage', 'salvage with a loss', 'recovery'])(
    'a salvaged store keeps its history only if no data was lost and the cluster id is unchanged (rule 32): %s',
    async (event) => {
      await using testStates = new TestStates()
      const source = { disk: realDisk, directory: await testStates.directory(), clock: realClock }
      const before = await testStates.open(await openLevel(source.directory), { bootstrapRecord })
      await before.run(set('a', 'x'.repeat(3000)), set('a', 'new'))
      await before.state.close()
      const survey = await surveyState(source, () => expect.unreachable())
      if (!survey?.isComplete) throw new Error('The survey must find all rows')
      const level = await openLevel(await testStates.directory())
      await copyState(source, { ...survey, isComplete: event !== 'salvage with a loss' }, level)
      const next = event === 'recovery' ? { ...bootstrapRecord, clusterId: 'f'.repeat(32) } : bootstrapRecord
      await reassignCluster(level, next, realClock)
      const machine = before.on((await testStates.open(level, { bootstrapRecord: next })).state)
      await machine.run(del('a'))
      if (event === 'salvage') expect(await textAt(machine, 'a', 1)).toHaveLength(3000)
      else await expect(textAt(machine, 'a', 1)).rejects.toMatchObject({ code: 'compacted' })
      await trim(machine)
      expect(await textAt(machine, 'a', machine.state.revision - 1)).toBe('new')
      await machine.state.verifyRows()
    },
  )

  it("serves a watcher from the store's history when the watch log no longer has its events (rule 24)", async () => {
    await using testStates = new TestStates()
    const fixture = await WatchFixture.make(testStates, {
      bootstrapRecord,
      watchLog: { ageMs: hour, bytes: 1 },
    })
    await fixture.machine.run(...times(300, (n) => set(`k${n % 2}`, `${n}`)), del('k0'))
    const watch = () => fixture.watch({ start: { type: 'after', position: { revision: 0 } } }).upTo(301)
    const reader = await watch()
    expect(eventLines(reader)).toEqual([
      ...Array.from({ length: 300 }, (_, n) => `set k${n % 2} ${n}`),
      'delete k0',
      'progress',
    ])
    expect(reader.events[0]).toMatchObject({ by: 'admin', time: fixture.machine.state.time })
    await fixture.machine.run(purge('k0'))
    expect(eventLines(await watch())).toEqual(['compacted'])
  })
})
