// Looks for a random log whose result differs from the model. Runs in a thread, on a copy of the program with an edit.

import { parentPort, workerData } from 'node:worker_threads'
import fc from 'fast-check'
import { comesTo } from './agreement.ts'
import { memory } from './fixtures.ts'
import { leaseLog } from './lease-logs.ts'
import { log } from './logs.ts'

/** What is asked of the thread. */
export type Hunt = { readonly seed: number; readonly most: number; readonly withLeases?: boolean }

const { seed, most, withLeases } = workerData as Hunt
const details = await fc.check(
  fc.asyncProperty(withLeases === true ? leaseLog : log, fc.boolean(), async (written, rowsWait) =>
    comesTo(written, await memory(), rowsWait),
  ),
  { seed, numRuns: most, endOnFailure: true },
)
parentPort?.postMessage(details.failed ? details.numRuns : undefined)
