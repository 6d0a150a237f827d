// Checks the final values of counters. Every acknowledged increment must count exactly once, and every
// increment with an unknown outcome at most once.

import type { HistoryEvent } from './history.ts'
import { singleKeyPartsOf } from './key-value.ts'

/** The range of valid final values of a counter, and the number of its acknowledged increments. */
export type CounterTally = {
  readonly minValue: number
  readonly maxValue: number
  readonly acknowledgedIncrements: number
}

const emptyTally: CounterTally = { minValue: 0, maxValue: 0, acknowledgedIncrements: 0 }

/**
 * Computes the range of valid final values for each counter. A key counts as a counter if the history only
 * reads and increments it. All increments must be positive.
 */
export function talliesOf(events: readonly HistoryEvent[]): ReadonlyMap<string, CounterTally> {
  const pendingIncrements = new Map<number, readonly { readonly key: string; readonly by: number }[]>()
  const nonCounterKeys = new Set<string>()
  const tallies = new Map<string, CounterTally>()
  const addToTallies = (call: number, tallyOfIncrement: (by: number) => CounterTally): void => {
    for (const increment of pendingIncrements.get(call) ?? []) {
      const { minValue, maxValue, acknowledgedIncrements } = tallies.get(increment.key) ?? emptyTally
      const addedTally = tallyOfIncrement(increment.by)
      tallies.set(increment.key, {
        minValue: minValue + addedTally.minValue,
        maxValue: maxValue + addedTally.maxValue,
        acknowledgedIncrements: acknowledgedIncrements + addedTally.acknowledgedIncrements,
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
    } else if (event.type === 'ok')
      addToTallies(event.call, (by) => ({ minValue: by, maxValue: by, acknowledgedIncrements: 1 }))
  }
  for (const call of [...pendingIncrements.keys()])
    addToTallies(call, (by) => ({ minValue: 0, maxValue: by, acknowledgedIncrements: 0 }))
  for (const key of nonCounterKeys) tallies.delete(key)
  return tallies
}

/**
 * Describes what is wrong with a counter's final value, or returns undefined if it is correct. `value` is
 * undefined if the key is missing.
 */
export function describeMiscount(
  { minValue, maxValue, acknowledgedIncrements }: CounterTally,
  value: string | undefined,
): string | undefined {
  const actualCount = Number(value ?? 0)
  if (actualCount >= minValue && actualCount <= maxValue) return undefined
  const expectedText = minValue === maxValue ? `${minValue}` : `${minValue} to ${maxValue}`
  return `is ${value ?? 'absent'} instead of ${expectedText}, after ${acknowledgedIncrements} acknowledged increments`
}
