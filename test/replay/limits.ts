// Draws limits and thresholds of a few units, so that a log of a few keys crosses them all the time.

import {
  defaultThresholds,
  formatLimits,
  type Limits,
  type Thresholds,
} from '../../src/store/model/limits.ts'
import type { Random } from '../../src/testing/simulator/random.ts'

export function drawLimits(random: Random): Limits {
  // A log that is refused throughout shows nothing, and a checkpoint waits for all background work.
  const operations = random.pick([4, 6, formatLimits.operations])
  const checkpointEvery = random.pick([2, 7, formatLimits.checkpointEvery, formatLimits.checkpointEvery])
  return { ...shrunk(formatLimits, random), operations, checkpointEvery }
}

export function drawThresholds(random: Random): Thresholds {
  return shrunk(defaultThresholds, random)
}

/** Goes by the names alone, so that it shrinks a new limit too. One in four keeps its value, so that others are reached behind it. */
function shrunk<Table extends object>(table: Table, random: Random): Table {
  const entries = Object.entries(table).map(([name, value]) => {
    if (typeof value === 'object') return [name, shrunk(value, random)]
    if (random.happens(0.25)) return [name, value]
    return [name, /bytes/i.test(name) ? 2 ** (6 + random.below(8)) : random.pick([1, 2, 2, 3, 3, 4, 5, 8])]
  })
  return Object.fromEntries(entries)
}
