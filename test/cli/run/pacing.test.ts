// Tests in virtual time when `trivet run` reacts to changes under `--debounce` and `--jitter`.

import { afterEach, beforeEach, expect, it, vi } from 'vitest'
import { type DebounceOptions, debounceWithJitter } from '../../../src/cli/run/pacing.ts'

beforeEach(() => void vi.useFakeTimers({ now: 0 }))
afterEach(() => void vi.useRealTimers())

/** Simulates changes at the given times, and returns the times of the reactions. */
function reactions(pacing: DebounceOptions, changes: readonly number[]): readonly number[] {
  const times: number[] = []
  const onChange = debounceWithJitter(() => times.push(Date.now()), pacing)
  for (const time of changes) setTimeout(onChange, time)
  vi.runAllTimers()
  return times
}

it('trivet run reloads its command once for a burst of key changes, after the debounce time', () => {
  expect(reactions({ debounceMs: 100, jitterMs: 0 }, [0, 90, 180, 500])).toEqual([280, 600])
})

it('if the keys keep changing, trivet run reloads its command after at most ten times the debounce time', () => {
  const changes = Array.from({ length: 15 }, (_, at) => at * 90)
  expect(reactions({ debounceMs: 100, jitterMs: 0 }, changes)).toEqual([1000, 1360])
})

it('trivet run adds a random delay before a reload, and later changes do not prolong that delay', () => {
  using _random = vi.spyOn(Math, 'random').mockReturnValueOnce(0.5).mockReturnValueOnce(0.25)
  expect(reactions({ debounceMs: 100, jitterMs: 1000 }, [0, 550, 700])).toEqual([600, 1050])
})
