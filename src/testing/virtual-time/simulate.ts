// `simulate`: runs a test once for each seed, and explains the first failure.

import { checkOptions, simulateRules } from '../options.ts'
import type { SimulateOptions, SimulationResult } from '../types.ts'
import { isSimulating } from './overrides.ts'
import type { Test } from './run.ts'
import { shrink } from './shrink.ts'
import { SimulationError } from './simulation-error.ts'

/**
 * Runs `test` against a new cluster for each seed, in virtual time. Timers, clocks and randomness follow the
 * seed during a run. Rejects with a `SimulationError` for the first seed that fails.
 *
 * ```ts
 * await simulate({ seeds: 20 }, async (cluster) => {
 *   const store = cluster.client().store('default')
 *   await store.set('session', 'ann', { ttl: '1h' })
 *   await cluster.kill(await cluster.leader())
 *   assert.equal(await store.getText('session'), 'ann')
 * })
 * ```
 */
export function simulate<Value>(
  options: SimulateOptions,
  test: Test<Value>,
): Promise<SimulationResult<Value>[]>
export function simulate<Value>(test: Test<Value>): Promise<SimulationResult<Value>[]>
export async function simulate<Value>(
  first: SimulateOptions | Test<Value>,
  second?: Test<Value>,
): Promise<SimulationResult<Value>[]> {
  const [givenOptions, test] =
    typeof first === 'function' && second === undefined ? [{}, first] : [first, second]
  if (typeof test !== 'function')
    throw new TypeError('The last argument of simulate() must be the test function')
  if (isSimulating()) throw new Error('simulate() must not be called inside another simulation')
  checkOptions(givenOptions, simulateRules)
  const options: SimulateOptions = { ...givenOptions }
  if (options.only !== undefined && !options.faults)
    throw new TypeError('The option only must come with the option faults of the failed run')
  const { seed: firstSeed = 1, seeds = 1, only, signal } = { ...options, ...replayOptions() }
  // Import the simulator only now, because it loads the whole server. Users of `startCluster` import this
  // file too, but run the server on a worker thread.
  const { runOnce } = await import('./run.ts')
  const results: SimulationResult<Value>[] = []
  let runsWithoutFault = 0
  for (let index = 0; index < seeds; index++) {
    const seed = firstSeed + index
    const runWithFaults = (only: readonly number[] | undefined) => {
      signal?.throwIfAborted()
      return runOnce({ ...options, seed, only }, test)
    }
    const run = await runWithFaults(only)
    if (run.type === 'failed') {
      // Minimize the failure by running the seed again with fewer faults. Skip that for a replay (`only`),
      // which the user is debugging, so that its log lines and breakpoints appear only once.
      const shrinkResult =
        only === undefined
          ? await shrink(run, runWithFaults)
          : { run, droppedFaultCount: 0, isDeterministic: true }
      throw new SimulationError(seed, shrinkResult, Boolean(options.faults))
    }
    if (run.injectedFaultNumbers.length === 0) runsWithoutFault++
    results.push({ seed, value: run.value, fingerprint: run.fingerprint, story: run.story })
  }
  const wantsFaults = Array.isArray(options.faults) ? options.faults.length > 0 : options.faults === true
  if (wantsFaults && only === undefined && runsWithoutFault > 0) {
    process.emitWarning(
      `${runsWithoutFault} of ${seeds} runs ended before any fault had struck: let the test work longer, or call cluster.advance('200ms') first.`,
      'NoFaultWarning',
    )
  }
  return results
}

function replayOptions(): SimulateOptions {
  const text = process.env['TRIVET_REPLAY']
  if (!text) return {}
  const [, seed, faults] = /^(\d+)(?::([\d,]*))?$/.exec(text) ?? []
  if (seed === undefined)
    throw new TypeError(
      `TRIVET_REPLAY must be a seed with optional fault numbers, such as 77 or 77:2,5; got ${text}`,
    )
  return { seed: Number(seed), seeds: 1, only: faults?.split(',').filter(Boolean).map(Number) }
}
