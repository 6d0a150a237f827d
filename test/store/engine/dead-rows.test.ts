// Tests that dense deletes are found and compacted, also on a busy node, and that sparse deletes are left alone.

import { expect, it, vi } from 'vitest'
import { realClock } from '../../../src/runtime/clock.ts'
import { openLevel } from '../../../src/store/apply/open.ts'
import { DeadRowTracker } from '../../../src/store/engine/dead-rows.ts'
import type { LevelTables } from '../../../src/store/engine/level.ts'
import type { KeySpan } from '../../../src/store/leveldb/compaction-steps.ts'
import { tableRange } from '../../../src/store/rows/row-keys.ts'
import { eventually } from '../../../src/testing/eventually.ts'
import { bootstrapRecord, del, set, TestStates } from '../../support/state-fixtures.ts'

it.each([5000, 100_000])('finds two runs of %i deletes among scattered ones, once', async (count) => {
  const tracker = new DeadRowTracker()
  const bytesIn = async ({ first, last }: KeySpan) => 100 * (Number(last) - Number(first))
  for (let n = 0; n < count; n++)
    for (const row of [20e6 + n, 70e6 + n, 10e6 + n * (80e6 / count)]) tracker.add(String(row), 100)
  const spans = await tracker.takeDenseSpans(bytesIn, 1 / 4)
  expect(spans.map(({ first }) => Math.round(Number(first) / 1e6))).toEqual([20, 70])
  for (const span of spans) expect((await bytesIn(span)) / (100 * count)).toBeCloseTo(1, 0.5)
  expect(await tracker.takeDenseSpans(bytesIn, 1 / 4)).toEqual([])
})

it.each(['deleted', 'expired'])(
  'a busy node compacts %s rows, although they are only in the memtable',
  async (kind) => {
    await using testStates = new TestStates()
    const level = await openLevel(await testStates.directory())
    let now = 0
    const machine = await testStates.open(level, { clock: { ...realClock, monotonic: () => now } })
    const { state } = machine
    await state.verifyRows()
    const keys = Array.from({ length: 2000 }, (_, n) => `jobs/${n}`)
    await machine.run(...keys.map((key) => ({ ...set(key, 'v'), ttl: 1000 })))
    await state.flush()
    const time = bootstrapRecord.bootstrappedAt + 5000
    if (kind === 'deleted') await machine.run(...keys.map((key) => del(key)))
    else
      for (const _ of [1, 2])
        await machine.runAt(time, { type: 'expire', ...(await state.garbage.findExpiredItems(time, 1000)) })
    // The first tick sees a burst of writes, and leaves the compaction to the second.
    for (now of [10_000, 11_000]) state.maintain({ isLow: false, freeBytes: 2 ** 40 })
    const last = tableRange('records').lt
    await eventually(async () => {
      expect(await level.tables?.bytesIn({ first: Buffer.of(0), last })).toBeGreaterThan(0)
      expect(await level.tables?.bytesIn({ first: tableRange('expiries').gte, last })).toBeLessThan(5000)
    })
  },
)

it('saves that move a TTL, as those of sessions do, leave nothing to compact', async () => {
  await using testStates = new TestStates()
  const level = await openLevel(await testStates.directory())
  let now = 0
  const machine = await testStates.open(level, { clock: { ...realClock, monotonic: () => now } })
  await machine.state.verifyRows()
  await machine.run(...Array.from({ length: 2000 }, (_, n) => ({ ...set('ann', `${n}`), ttl: 60_000 + n })))
  const measureSpan = vi.spyOn(level.tables as LevelTables, 'bytesIn')
  for (now of [10_000, 11_000]) machine.state.maintain({ isLow: false, freeBytes: 2 ** 40 })
  expect(measureSpan).not.toHaveBeenCalled()
})
