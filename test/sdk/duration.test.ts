// Durations as the SDK takes them.

import { expect, it } from 'vitest'
import { toMilliseconds } from '../../src/sdk/duration.ts'
import type { DurationText } from '../../src/sdk/index.ts'
import { ttlText } from '../../src/sdk/operations.ts'

it('adds up several units, and sends the server one', () => {
  expect(toMilliseconds('1m1s1ms', 'ttl')).toBe(61_001)
  expect(ttlText('1h30m' satisfies DurationText)).toBe('90m')
})

it('refuses other texts', () => {
  // @ts-expect-error a unit is missing
  const typed: DurationText = '1h30'
  for (const text of [typed, '', 'h', '1h 30m', '1.5h', '-1h', '1hour'])
    expect(() => toMilliseconds(text, 'ttl'), text).toThrow('ttl must be')
})
