// Tests the one reader of times, with the forms that standard libraries and databases write.

import * as fc from 'fast-check'
import { expect, it } from 'vitest'
import { parseTime } from '../../src/protocol/time.ts'

it.each([
  ['2031-01-31T12:00:00.123456+00:00', 123],
  ['2031-01-31T12:00:00.999999999999Z', 999],
  ['2031-01-31t12:00:00.5z', 500],
  ['2031-01-31T12:00:00-00:00', 0],
  ['2031-01-31 12:00:00+00', 0],
  ['2031-01-31 08:30:00 -0330', 0],
  ['2031-01-31 12:00:00 UTC', 0],
  ['2031-01-31T13:00:00 01:00', 0],
  ['2031-01-31T12:00Z', 0],
  ['2031-01-31T11:59:60Z', 0],
])('reads the time %s', (text, milliseconds) => {
  expect(parseTime(text)).toBe(Date.UTC(2031, 0, 31, 12) + milliseconds)
})

it.each([
  '',
  '2031-01-31',
  '2031-01-31 12:00',
  '2031-01-31T12:00:00',
  '2031-01-31 12:00:00 01',
  '2031-02-29T12:00:00Z',
  '2031-01-31T25:00:00Z',
  '2031-01-31T12:00:61Z',
  '2031-01-31T12:00:00+24:00',
  '+275760-09-12T23:59:60.5Z',
])('refuses a time that has no zone or does not exist: %s', (text) => {
  expect(parseTime(text)).toBeUndefined()
})

it('reads any time in any zone', async () => {
  const times = fc.integer({ min: 0, max: 2 ** 48 })
  await fc.assert(
    fc.property(times, fc.integer({ min: -1439, max: 1439 }), (time, minutes) => {
      const zone =
        (minutes < 0 ? '-' : '+') + new Date(Math.abs(minutes) * 60_000).toISOString().slice(11, 16)
      expect(parseTime(new Date(time + minutes * 60_000).toISOString().replace('Z', zone))).toBe(time)
    }),
    { seed: 3339 },
  )
})
