// Checks the final values of counters. Every acknowledged increment must count exactly once, and every
// increment with an unknown outcome at most once.

import type { HistoryEvent } from './history.ts'
import { singleKeyPartsOf } from './key-value.ts'

/** The range of valid final values of a counter, and the number of its acknowledged increments. */
export type Tally = { readonly min: number; readonly max: number; readonly acknowledged: number }

const emptyTally: Tally = { min: 0, max: 0, acknowledged: 0 }

/**
 * Computes the range of valid final values for each counter. A key counts as a counter if the history only
 * reads and increments it. All increments must be positive.
 */
export function talliesOf(events: readonly HistoryEvent[]): ReadonlyMap<string, Tally> {
  const pendingIncrements = new Map<number, readonly { readonly key: string; readonly by: number }[]>()
  const nonCounterKeys = new Set<string>()
  const tallies = new Map<string, Tally>()
  const addToTallies = (call: number, tallyOfIncrement: (by: number) => Tally): void => {
    for (const increment of pendingIncrements.get(call) ?? []) {
      const { min, max, acknowledged } = tallies.get(increment.key) ?? emptyTally
      const addedTally = tallyOfIncrement(increment.by)
      tallies.set(increment.key, {
        min: min + addedTally.min,
        max: max + addedTally.max,
        acknowledged: acknowledged + addedTally.acknowledged,
      })
    }
    pendingIncrements.delete(call)
  }
  for (const event of events) {
    if (event.type === 'invoke') {
      const parts = singleKeyPartsOf(event.operation, undefined).map(([part]) => part)
      pendingIncrements.set(
        event.call,
        parts.filter((part) => part.type === 'increment'),
      )
      for (const { type, key } of parts) if (type !== 'get' && type !== 'increment') nonCounterKeys.add(key)
    } else if (event.type === 'fail' || (event.type === 'ok' && event.result.type === 'declined')) {
      addToTallies(event.call, () => emptyTally)
    } else if (event.type === 'ok') addToTallies(event.call, (by) => ({ min: by, max: by, acknowledged: 1 }))
  }
  for (const call of [...pendingIncrements.keys()])
    addToTallies(call, (by) => ({ min: 0, max: by, acknowledged: 0 }))
  for (const key of nonCounterKeys) tallies.delete(key)
  return tallies
}

/**
 * Describes what is wrong with a counter's final value, or returns undefined if it is correct. `value` is
 * undefined if the key is missing.
 */
export function describeMiscount(
  { min, max, acknowledged }: Tally,
  value: string | undefined,
): string | undefined {
  const actualCount = Number(value ?? 0)
  if (actualCount >= min && actualCount <= max) return undefined
  const expectedText = min === max ? `${min}` : `${min} to ${max}`
  return `is ${value ?? 'absent'} instead of ${expectedText}, after ${acknowledged} acknowledged increments`
}
