// Checks the findings of a chaos run in a thread, so that the run can show progress and handle signals.

import { once } from 'node:events'
import { extname, join } from 'node:path'
import { Worker } from 'node:worker_threads'
import { hasCode } from '../../../store/disk/disk.ts'
import { findViolations, type RunFindings, type Violation } from './verdict.ts'

const maxHeapMiB = 4096

/**
 * Like `findViolations`. The search for a linearizable order can take exponential time, so it ends as undecided
 * when `deadline` resolves or its memory is used up. All other checks always finish.
 */
export async function checkInThread(
  findings: RunFindings,
  deadline: Promise<unknown>,
): Promise<readonly Violation[]> {
  const stopFlag = new Int32Array(new SharedArrayBuffer(4))
  void deadline.then(() => Atomics.store(stopFlag, 0, 1))
  const worker = new Worker(join(import.meta.dirname, `worker${extname(import.meta.filename)}`), {
    workerData: { findings, stopFlag },
    // Worker threads reject some of a test runner's Node flags.
    execArgv: [],
    resourceLimits: { maxOldGenerationSizeMb: maxHeapMiB },
  })
  try {
    const [violations] = await once(worker, 'message')
    return violations
  } catch (error) {
    if (!hasCode(error, 'ERR_WORKER_OUT_OF_MEMORY')) throw error
    return findViolations(findings, () => true)
  }
}
