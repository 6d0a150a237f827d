// Runs consecutive seeds as a test. Each must keep all invariants, and their coverage is counted together.

import { expect } from 'vitest'
import { unjudged } from '../run.ts'
import { add, noTotals, runInThreads, seedsFrom, type Totals } from '../seeds.ts'

/** Runs them all and names those that break a promise, with their last lines. */
export async function expectSound(first: number, count: number): Promise<Totals> {
  const totals = noTotals()
  // In a thread Node loads the modules itself. Through vitest every use of an import is a call.
  for await (const report of runInThreads(seedsFrom(first, count), { threads: 1 })) {
    add(totals, report)
    const again = `npm run sim -- --seed ${report.seed} --trace`
    expect(report.violation, `${report.lastLines.join('\n')}\n${again}`).toBeUndefined()
  }
  expect(totals.counts.get(unjudged) ?? 0, unjudged).toBeLessThanOrEqual(count / 50)
  return totals
}
