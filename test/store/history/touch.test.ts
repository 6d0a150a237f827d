// Tests that a touch which makes a key expire earlier is recorded as a change in the store's history (rule
// 32).

import { describe, expect, it } from 'vitest'
import { DeferredRow } from '../../../src/store/engine/deferred-row.ts'
import type { Command, Operation } from '../../../src/store/model/commands.ts'
import { featureVersions } from '../../../src/store/model/features.ts'
import { backends, bytes, type Machine, memory, set, TestStates } from '../../support/state-fixtures.ts'
import { bootstrapRecord as earlier, hour, store, textAt, times, token, update } from './fixtures.ts'

type Touch = Extract<Operation, { type: 'touch' }>

const bootstrapRecord = { ...earlier, commandVersion: featureVersions.recordedTouch }
const key = bytes('k')
const touch = (ttl: Touch['ttl']): Touch => ({ type: 'touch', store, key, ttl })
const alone = (operation: Touch): Command => ({ ...operation, token, conditions: [] })
const together = (...then: Operation[]): Command => ({ type: 'transaction', token, if: [], then, else: [] })
const leases = ['a'.repeat(32), 'b'.repeat(32)] as const

async function pastOf({ state }: Machine, revision: number) {
  return (await state.reads.readHistory({ type: 'get', store, keys: [key], at: { revision } })).items[0]
}

describe.each([
  ['alone', alone],
  ['in a transaction', together],
])("a change of a key's TTL (a touch): %s", (_, command) => {
  it('creates a revision for a TTL change only if it shortens the TTL or attaches a lease', async () => {
    await using testStates = new TestStates()
    const machine = await testStates.open(await memory(), { bootstrapRecord })
    await machine.run(
      set(key, 'v'),
      ...leases.map((lease): Command => ({ type: 'grantLease', token, lease, ttl: hour })),
    )
    const [first, second] = leases
    const ttls = [
      hour,
      hour,
      2 * hour,
      hour,
      'none',
      { lease: first },
      { lease: first },
      { lease: second },
      hour,
    ]
    const revisions = []
    for (const ttl of ttls as Touch['ttl'][]) {
      await machine.run(command(touch(ttl)))
      revisions.push(machine.state.revision)
    }
    expect(revisions).toEqual([2, 2, 2, 3, 3, 4, 4, 5, 6])
    expect(await pastOf(machine, 1)).toMatchObject({ revision: 1, expires: undefined })
    const { changes } = await machine.state.reads.readHistory({
      type: 'changes',
      store,
      key,
      limit: 1,
      order: 'newest',
      values: false,
    })
    expect(changes).toMatchObject([{ type: 'set', revision: 6, by: 'admin' }])
  })

  it.each([
    ['without history', bootstrapRecord, [update({ history: null })]],
    ['before version 8', earlier, []],
  ])(
    "a TTL change creates no revision in a store without history, or under an older release's rules: %s",
    async (_, bootstrapRecord, before) => {
      await using testStates = new TestStates()
      const machine = await testStates.open(await memory(), { bootstrapRecord })
      await machine.run(...before, set(key, 'v'))
      const { revision } = machine.state
      await machine.run(command(touch(1000)))
      expect(machine.state.revision).toBe(revision)
    },
  )

  it.each([false, true])(
    'keeps no copy of a value in memory when only its TTL changes (value already flushed: %s)',
    async (isWritten) => {
      await using testStates = new TestStates()
      const level = await (await backends[0].make(testStates)).open()
      const value = 'v'.repeat(20_000)
      const machine = await testStates.open(level, {
        bootstrapRecord,
        overlayBytes: 50_000,
        flushEveryMs: hour,
      })
      await machine.run(set(key, value))
      if (isWritten) await machine.state.flush()
      const write = level.write.bind(level)
      let retainedBytes = 0
      level.write = (rows, time) => {
        for (const row of rows) retainedBytes += row instanceof DeferredRow ? 0 : (row.value?.length ?? 0)
        return write(rows, time)
      }
      // Every second touch shortens the TTL.
      await machine.run(...times(60, (n) => command(touch(n % 2 === 0 ? hour - n : 2 * hour))))
      await machine.state.flush()
      expect(retainedBytes).toBeLessThan(8 * value.length)
      for (const revision of [1, 15, 31]) expect(await textAt(machine, 'k', revision)).toBe(value)
      expect(await machine.state.verifyRows()).toMatchObject(machine.state.digest)
    },
  )
})

it('reads a value only once however often a transaction changes its TTL', async () => {
  await using testStates = new TestStates()
  const level = await memory()
  const machine = await testStates.open(level, { bootstrapRecord, overlayBytes: 1 })
  await machine.run(set(key, Buffer.alloc(2 ** 20)), alone(touch(hour)))
  await machine.state.flush()
  const getSync = level.getSync.bind(level)
  let reads = 0
  level.getSync = (key: Uint8Array) => {
    reads += 1
    return getSync(key)
  }
  const ttls = Array.from({ length: 200 }, (_, n) => (n < 100 ? hour + n : hour - n))
  await machine.run(together(...ttls.map(touch)))
  // The bound allows for the batch, which reads the value again for the record and for the history.
  expect(reads).toBeLessThan(8)
})
