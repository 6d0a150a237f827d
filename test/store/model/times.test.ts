// The conversions between log times and wall times (rule 23).

import * as fc from 'fast-check'
import { expect, it } from 'vitest'
import { maxExpiryTime } from '../../../src/store/model/bounds.ts'
import {
  asWallTime,
  clocksAfter,
  formatWallTime,
  type LogTime,
  logExpiryOf,
  logTimeOf,
  noClocks,
  noOffsets,
  wallExpiryOf,
  wallTimeOf,
} from '../../../src/store/model/times.ts'

/** Applies an entry with each offset, at the log times 10, 20 and so on. */
function offsetsAfter(offsets: readonly number[]) {
  return offsets.reduce(
    (clocks, offset, n) =>
      clocksAfter(clocks, { term: 1, time: 10 * (n + 1) }, { offset, maxOffset: offset }),
    noClocks,
  ).offsets
}

const someOffsets = fc.array(fc.integer({ min: -30, max: 30 }), { maxLength: 6 })

it('a past time keeps the offset of its entry', async () => {
  await fc.assert(
    fc.property(someOffsets, fc.nat(80), (offsets, time) => {
      const offsetThen = offsets.slice(0, Math.floor(time / 10)).at(-1) ?? 0
      expect(wallTimeOf(time, offsetsAfter(offsets))).toBe(time + offsetThen)
    }),
  )
})

it('a wall time means the last log time at which the wall time was not later', async () => {
  await fc.assert(
    fc.property(someOffsets.map(offsetsAfter), fc.nat(100).map(asWallTime), (offsets, time) => {
      let expected = 200
      while (wallTimeOf(expected, offsets) > time) expected -= 1
      expect(logTimeOf(time, offsets)).toBe(expected)
    }),
  )
})

it('the state keeps 32 earlier offsets, and converts older times with the oldest of them', () => {
  const steps = (count: number) => offsetsAfter(Array.from({ length: count }, (_, n) => 1000 * (n + 1)))
  expect([32, 33, 40].map((count) => wallTimeOf(5, steps(count)))).toEqual([5, 1005, 8005])
})

it('an absolute expiry stays within what a record can store', () => {
  expect(logExpiryOf(asWallTime(5), { offset: 10 })).toBe(1)
  expect(logExpiryOf(asWallTime(maxExpiryTime), { offset: -10 })).toBe(maxExpiryTime)
  expect(wallExpiryOf(5, { offset: -10 })).toBe(1)
  expect(wallExpiryOf(maxExpiryTime, { offset: 10 })).toBe(maxExpiryTime)
})

it('a missed conversion does not compile', () => {
  const logTime = 0 as LogTime
  const wallTime = wallTimeOf(logTime, noOffsets)
  const missed = [
    // @ts-expect-error A log time is no wall time.
    formatWallTime(logTime),
    // @ts-expect-error Neither is a sum.
    formatWallTime(logTime + 0),
    // @ts-expect-error A wall time is no log time.
    formatWallTime(wallTimeOf(wallTime, noOffsets)),
    // @ts-expect-error A log time is no date.
    new Date(logTime).toISOString(),
  ]
  expect(new Set(missed)).toEqual(new Set([new Date(wallTime).toISOString()]))
})
