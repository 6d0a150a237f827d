// The thread that checks the findings of a chaos run. `check-thread.ts` starts it.

import { parentPort, workerData } from 'node:worker_threads'
import { findViolations, type RunFindings } from './verdict.ts'

const { findings, stopFlag } = workerData as { readonly findings: RunFindings; readonly stopFlag: Int32Array }
parentPort?.postMessage(findViolations(findings, () => Atomics.load(stopFlag, 0) !== 0))
