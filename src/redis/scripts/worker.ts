// The worker thread that evaluates Lua scripts and slow commands. `worker-pool.ts` terminates the thread when
// a script exceeds its deadline.

import { parentPort } from 'node:worker_threads'
import { collectUnderPressure } from '../../budget/garbage.ts'
import { runToCompletion } from '../../runtime/yielding.ts'
import { abortedJob } from '../../service/scripts/key-view.ts'
import type { JobResult, ScriptBatch, ScriptJob } from '../../service/scripts/types.ts'
import { EngineFailure, LuaEngine, maxLuaMemoryBytes } from '../lua/engine.ts'
import { evaluateScript } from './evaluate.ts'
import { decodeScript, encodeAbort } from './format.ts'

/**
 * A message from the worker to the pool. The worker sends the result of each script at once. A later script
 * of the batch may never end, and terminating the worker would lose all unsent results.
 */
export type WorkerMessage = 'ready' | { readonly result: JobResult; readonly isLast: boolean }

/**
 * The worker starts no further job of a batch after this many milliseconds, because other tokens may be
 * waiting.
 */
const batchTimeSliceMs = 25

/**
 * Each token has its own Lua engine, so that even a bug in Lua cannot expose another token's data. An engine
 * never releases memory. So engines are small, and a script that outgrows its engine starts again in the
 * single large engine.
 */
const smallEnginePool = {
  memoryBytes: 2 * 1024 * 1024,
  maxEngines: 16,
  enginesByToken: new Map<string, LuaEngine>(),
}
const largeEnginePool = {
  memoryBytes: maxLuaMemoryBytes,
  maxEngines: 1,
  enginesByToken: new Map<string, LuaEngine>(),
}

// The Lua library prints each failure to the console before it throws. Silence the console, so that clients
// cannot flood the node's log with failing scripts.
console.error = () => {}

/**
 * Creating the first Lua engine is slow, because it compiles the WebAssembly module. So one engine is created
 * before the worker reports `ready`, when no script's deadline is running yet.
 */
const spareEngines = [await LuaEngine.create(smallEnginePool.memoryBytes)]

async function createEngine(memoryBytes: number): Promise<LuaEngine> {
  return (
    (memoryBytes === smallEnginePool.memoryBytes && spareEngines.pop()) ||
    (await LuaEngine.create(memoryBytes))
  )
}

async function engineOf(
  tokenHash: string,
  { memoryBytes, maxEngines, enginesByToken }: typeof smallEnginePool,
): Promise<LuaEngine> {
  const existingEngine = enginesByToken.get(tokenHash)
  enginesByToken.delete(tokenHash)
  const [leastRecentToken = ''] = enginesByToken.keys()
  if (enginesByToken.size >= maxEngines) enginesByToken.delete(leastRecentToken)
  // Before creating a large engine, free the memory of discarded ones. V8 would otherwise let several of them
  // pile up. The function `gc` exists only under `trivet start`.
  if (!existingEngine?.isUsable && memoryBytes === largeEnginePool.memoryBytes) globalThis.gc?.()
  const engine = existingEngine?.isUsable ? existingEngine : await createEngine(memoryBytes)
  enginesByToken.set(tokenHash, engine)
  return engine
}

async function evaluateJob(batch: ScriptBatch, job: ScriptJob): Promise<JobResult> {
  const script = decodeScript(job.code)
  if (script.luaScripts.size === 0) return runToCompletion(evaluateScript(batch, job, { script }))
  // Use the large Lua engine if this token has used it last, or if the token's small engine has run out of
  // memory. A failed small engine stays in its pool, marked as unusable, to record that failure. This record
  // is needed because the `catch` below can miss the failure. If the same run also used keys that were not
  // loaded, it reports only those keys, and does not throw.
  const needsLargeEngine =
    largeEnginePool.enginesByToken.has(job.tokenHash) ||
    smallEnginePool.enginesByToken.get(job.tokenHash)?.isUsable === false
  if (needsLargeEngine) smallEnginePool.enginesByToken.delete(job.tokenHash)
  const engine = await engineOf(job.tokenHash, needsLargeEngine ? largeEnginePool : smallEnginePool)
  try {
    return runToCompletion(evaluateScript(batch, job, { script, engine }))
  } catch (error) {
    if (!(error instanceof EngineFailure)) throw error
    if (!needsLargeEngine) return evaluateJob(batch, job)
    largeEnginePool.enginesByToken.delete(job.tokenHash)
    return abortedJob(encodeAbort(error.message))
  }
}

function send(message: WorkerMessage): void {
  parentPort?.postMessage(message)
}

async function runBatch(batch: ScriptBatch): Promise<void> {
  const sliceEndsAt = performance.now() + batchTimeSliceMs
  for (const [at, job] of batch.jobs.entries()) {
    const result = await evaluateJob(batch, job)
    const isLast = at === batch.jobs.length - 1 || result.type !== 'done' || performance.now() > sliceEndsAt
    send({ result, isLast })
    if (isLast) return
  }
}

// Keep Node's shared buffer pool small. A small buffer is a slice of that pool. It keeps the whole pool in
// memory, and sending it to another thread copies the whole pool.
Buffer.poolSize = 1024
// Force garbage collections when memory grows. Otherwise an idle worker would keep the garbage of its last
// script in memory.
if (globalThis.gc !== undefined) collectUnderPressure(globalThis.gc)
// An unexpected error ends the thread, and the pool logs it.
parentPort?.on('message', (batch: ScriptBatch) => void runBatch(batch))
send('ready')
