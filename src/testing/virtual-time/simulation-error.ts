// The error of a failed simulation. It shows the seed, the injected faults, and how to replay the run.

import { inspect } from 'node:util'
import type { StoryEntry } from '../types.ts'
import type { ShrinkResult } from './shrink.ts'

const maxStoryLines = 30

/** `simulate` rejects with this error if a run fails. `cause` is the error that the test threw. */
export class SimulationError extends Error {
  override readonly name = 'SimulationError'
  readonly seed: number
  /**
   * The numbers of the random faults that the failure needs. Pass them as the option `only` to replay the
   * run.
   */
  readonly only: readonly number[]
  readonly #story: readonly StoryEntry[]

  constructor(seed: number, shrunk: ShrinkResult, hasRandomFaults: boolean) {
    super(describeFailure(seed, shrunk, hasRandomFaults), { cause: shrunk.run.error })
    this.seed = seed
    this.only = shrunk.run.injectedFaultNumbers
    this.#story = shrunk.run.story
  }

  /**
   * The faults and changes of leader in the failed run. It is a getter, so that test runners do not print the
   * list a second time.
   */
  get story(): readonly StoryEntry[] {
    return this.#story
  }
}

function describeFailure(
  seed: number,
  { run, droppedFaultCount, isDeterministic }: ShrinkResult,
  hasRandomFaults: boolean,
): string {
  const { error, injectedFaultNumbers } = run
  const story = [...run.story, { time: run.elapsedMs, text: 'the test fails' }]
  const [onlyOptionText, replayFaultsText] = hasRandomFaults
    ? [`, only: [${injectedFaultNumbers.join(', ')}]`, `:${injectedFaultNumbers.join(',')}`]
    : ['', '']
  return [
    `Seed ${seed} failed: ${error instanceof Error ? error.message.trim() : inspect(error)}`,
    '',
    ...(story.length > maxStoryLines
      ? [`  (${story.length - maxStoryLines} earlier entries are in error.story)`]
      : []),
    ...story
      .slice(-maxStoryLines)
      .map(({ time, text }) => `${(time / 1000).toFixed(3).padStart(9)} s  ${text}`),
    '',
    ...(droppedFaultCount === 0
      ? []
      : [
          `Dropped ${droppedFaultCount} of ${droppedFaultCount + injectedFaultNumbers.length} random faults that the failure does not need.`,
        ]),
    ...(isDeterministic
      ? []
      : [
          'A second run of this seed differed. To replay, the test function must create all of its state itself.',
        ]),
    `Replay: set TRIVET_REPLAY=${seed}${replayFaultsText}, or replace the option seeds by { seed: ${seed}${onlyOptionText} }.`,
  ].join('\n')
}
