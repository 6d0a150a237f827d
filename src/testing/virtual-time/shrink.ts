// Minimizes a failed run: runs the seed again without some of its random faults, and drops the faults that
// the failure does not need.

import { RealIoError } from './real-io.ts'
import type { FailedRun, Run } from './run.ts'

export type ShrinkResult = {
  readonly run: FailedRun
  /** The number of random faults that were dropped because the failure does not need them. */
  readonly droppedFaultCount: number
  /** False if a second run of the seed ended differently, which means that the test is not deterministic. */
  readonly isDeterministic: boolean
}

/**
 * How much work may go into minimizing a failed run. The limits count reruns and simulated events instead of
 * time, so that the result is the same on every machine.
 */
const shrinkBudget = { runs: 60, events: 300_000 }

export async function shrink(
  originalRun: FailedRun,
  rerun: (only: readonly number[]) => Promise<Run>,
): Promise<ShrinkResult> {
  let smallestRun = originalRun
  if (originalRun.injectedFaultNumbers.length === 0 || originalRun.error instanceof RealIoError)
    return { run: smallestRun, droppedFaultCount: 0, isDeterministic: true }
  let { runs: remainingRuns, events: remainingEvents } = shrinkBudget
  const stillFailsWithFaults = async (only: readonly number[]): Promise<boolean> => {
    if (remainingRuns-- <= 0 || remainingEvents <= 0) return false
    const run = await rerun(only)
    remainingEvents -= run.eventCount
    if (run.type === 'passed' || failureSignature(run.error) !== failureSignature(originalRun.error))
      return false
    smallestRun = run
    return true
  }
  // First check that the failure repeats exactly with the same faults. A test that keeps state between runs
  // may fail in every later run, with or without faults. The search below would then wrongly drop all faults.
  if (
    !(await stillFailsWithFaults(originalRun.injectedFaultNumbers)) ||
    smallestRun.elapsedMs !== originalRun.elapsedMs
  )
    return { run: originalRun, droppedFaultCount: 0, isDeterministic: false }
  for (let chunkSize = smallestRun.injectedFaultNumbers.length; chunkSize >= 1;) {
    const runBeforePass = smallestRun
    for (let chunkStart = 0; chunkStart < smallestRun.injectedFaultNumbers.length;) {
      if (!(await stillFailsWithFaults(smallestRun.injectedFaultNumbers.toSpliced(chunkStart, chunkSize))))
        chunkStart += chunkSize
    }
    // Halve the number of faults that each attempt drops. Once attempts drop single faults, repeat the pass
    // until it drops nothing more, because dropping one fault may have made an earlier fault unnecessary.
    if (chunkSize > 1 || smallestRun === runBeforePass) chunkSize >>= 1
  }
  return {
    run: smallestRun,
    droppedFaultCount: originalRun.injectedFaultNumbers.length - smallestRun.injectedFaultNumbers.length,
    isDeterministic: true,
  }
}

/**
 * Identifies a failure by its class, code and source location. The message is ignored, because it may contain
 * values that depend on the faults.
 */
function failureSignature(error: unknown): string {
  if (!(error instanceof Error)) return typeof error
  const frames = error.stack?.match(/^ +at .*/gm) ?? []
  const location = frames.find((frame) => !/node_modules|\bnode:|<anonymous>\)/.test(frame)) ?? frames[0]
  return [error.name, Reflect.get(error, 'code'), location].join(' ')
}
