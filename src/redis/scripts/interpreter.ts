// Evaluates the batches of Redis scripts that the service hands over. Quick commands run on this thread. Lua
// scripts and slow commands run in a worker.

import { realClock } from '../../runtime/clock.ts'
import type { Interpreter, JobResult, ScriptBatch } from '../../service/scripts/types.ts'
import { evaluateScript } from './evaluate.ts'
import { decodeScript, hasSlowCommand, scriptLanguage } from './format.ts'
import type { WorkerPool } from './worker-pool.ts'

/**
 * How long a batch of scripts may run on this thread, in milliseconds: a base amount, plus an amount for each
 * key and each command. Even quick commands can take long on large values. A script that exceeds the budget
 * starts again in a worker thread.
 *
 * The budget grows with the batch so that a long `MULTI` of small values stays on this thread. Moving it
 * would mean copying all its keys to the worker.
 */
const timeBudgetOnThisThreadMs = { first: 100, perKey: 0.03, perCommand: 0.03 } as const

/**
 * The evaluation yields to the event loop after this many milliseconds, so that the thread can serve other
 * clients. Yielding more often would make the scripts slower, and their keys would stay locked for longer.
 */
const timeSliceMs = 20

export function createInterpreter(workers: Pick<WorkerPool, 'run'>): Interpreter {
  return {
    language: scriptLanguage,
    run: async (batch) => {
      const results = await evaluateOnThisThread(batch)
      return results.length > 0 ? results : workers.run(batch)
    },
  }
}

async function evaluateOnThisThread(batch: ScriptBatch): Promise<readonly JobResult[]> {
  const results: JobResult[] = []
  let remainingMs = timeBudgetOnThisThreadMs.first + timeBudgetOnThisThreadMs.perKey * batch.keyStates.size
  let sliceStart = realClock.monotonic()
  for (const job of batch.jobs) {
    if (hasSlowCommand(job.code)) break
    const scriptSteps = evaluateScript(batch, job, { script: decodeScript(job.code) })
    let step = scriptSteps.next()
    for (; step.done !== true; step = scriptSteps.next()) {
      remainingMs += timeBudgetOnThisThreadMs.perCommand
      const sliceDurationMs = realClock.monotonic() - sliceStart
      if (sliceDurationMs < timeSliceMs) continue
      remainingMs -= sliceDurationMs
      if (remainingMs < 0) return results
      await realClock.turn()
      sliceStart = realClock.monotonic()
    }
    results.push(step.value)
    if (step.value.type !== 'done') break
  }
  return results
}
