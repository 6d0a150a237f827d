// Evaluates the service's batches of Redis programs: quick ones on this thread, scripts and slow ones in a worker.

import type { Batch, Interpreter, JobResult } from '../../service/programs/types.ts'
import { evaluate } from './evaluate.ts'
import { decodeProgram, isSlow, language } from './format.ts'
import type { WorkerPool } from './worker-pool.ts'

/** A program that has kept this thread for this long starts again in a worker. Many quick commands on large values add up. */
const maxInlineMs = 100

class TooSlowError extends Error {}

export function createInterpreter(workers: WorkerPool): Interpreter {
  return {
    language,
    run: (batch) => {
      const results = evaluateInline(batch)
      return results.length > 0 ? results : workers.run(batch)
    },
  }
}

function evaluateInline(batch: Batch): readonly JobResult[] {
  const deadline = performance.now() + maxInlineMs
  const checkpoint = (): void => {
    if (performance.now() > deadline) throw new TooSlowError()
  }
  const results: JobResult[] = []
  try {
    for (const job of batch.jobs) {
      if (isSlow(job.code)) break
      const result = evaluate(batch, job, { program: decodeProgram(job.code), checkpoint })
      results.push(result)
      if (result.type !== 'done') break
    }
  } catch (error) {
    if (!(error instanceof TooSlowError)) throw error
  }
  return results
}
