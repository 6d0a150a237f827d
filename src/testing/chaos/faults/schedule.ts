// Generates the fault schedule of a chaos run: which faults occur, on which nodes, and for how long. The same
// seed gives the same steps.
//
// The next fault begins only when all nodes serve again, so that only one node has corrupt data at a time. A
// fault that makes a node forget a promise always comes alone. For example, a log whose end was cut off looks
// as if that end was never written. A second fault at that moment could destroy the only other copy of a
// write.

import { Random } from '../../simulator/random.ts'
import { profileOf, type Range } from '../profiles.ts'
import { type Fault, type PlannedFault, shuffled } from './fault.ts'
import { faultNamed } from './faults.ts'

export type FaultStep = {
  readonly number: number
  /** Whether this is one of the fixed first steps, which run even if the run's time is up. */
  readonly isFixedFirstStep: boolean
  /** The time without faults before the step, in milliseconds. The step's faults then last for `faultMs`. */
  readonly pauseBeforeMs: number
  readonly faultMs: number
  /** The faults of the step. They begin one after the other, and end together. */
  readonly injections: readonly PlannedFault[]
}

/** Every run begins with these faults on the leader. Each lasts long enough for an election. */
const fixedFirstSteps = { faults: ['kill', 'partition'], pauseBeforeMs: 500, faultMs: 3000 }

/** These faults are over within seconds, because no node has to start or to repair its data. */
const quickFaults = new Set([
  'pause',
  'transfer',
  'clock',
  'one-way',
  'bridge',
  'dead-connection',
  'latency',
  'jitter',
  'trickle',
  'disk-slow',
])

/**
 * Generates an endless schedule of steps. Each step has one main fault, and every fault is the main fault
 * once before any repeats. Some steps add a mild second fault. A fault that destroys data never gets a second
 * fault, because that fault could hit the only remaining copies.
 */
export function* generateSchedule(options: {
  readonly seed: number
  readonly faults: readonly string[]
  readonly heavy?: boolean | undefined
}): Generator<FaultStep, never> {
  const { pauseMs, faultMs } = profileOf(options)
  const random = new Random(options.seed)
  const backgroundFaults = options.faults
    .map(faultNamed)
    .filter(({ canRunInBackground }) => canRunInBackground)
  const fixedFirstFaults = fixedFirstSteps.faults.filter((name) => options.faults.includes(name))
  for (const [index, fault] of fixedFirstFaults.entries()) {
    const injections = [{ fault, seed: random.below(2 ** 31), targetsLeader: true }]
    yield {
      number: index + 1,
      isFixedFirstStep: true,
      pauseBeforeMs: fixedFirstSteps.pauseBeforeMs,
      faultMs: fixedFirstSteps.faultMs,
      injections,
    }
  }
  let remainingFaults = random.shuffled(options.faults.filter((name) => !fixedFirstFaults.includes(name)))
  if (options.heavy !== true) remainingFaults = spreadSlowFaults(remainingFaults).reverse()
  for (let stepNumber = fixedFirstFaults.length + 1; ; stepNumber++) {
    if (remainingFaults.length === 0) remainingFaults = shuffled(options.faults, random)
    const fault = faultNamed(remainingFaults.pop() ?? random.pick(options.faults))
    const injections = [planFault(fault, random)]
    // Draw this random number even for a fault that cannot be combined. The later random numbers then depend
    // less on which faults are selected, so a seed keeps a similar schedule.
    const randomForCombining = random.next()
    const combinableFaults = backgroundFaults.filter(({ name }) => name !== fault.name)
    if (randomForCombining < 0.35 && combinableFaults.length > 0 && !fault.mustRunAlone)
      injections.unshift(planFault(random.pick(combinableFaults), random))
    yield {
      number: stepNumber,
      isFixedFirstStep: false,
      pauseBeforeMs: randomBetween(pauseMs, random),
      faultMs: randomBetween(faultMs, random),
      injections,
    }
  }
}

/** Puts two quick faults before each slow fault, so that a few slow faults cannot fill a short run. */
function spreadSlowFaults(names: readonly string[]): string[] {
  const quick = names.filter((name) => quickFaults.has(name))
  const slow = names.filter((name) => !quickFaults.has(name))
  return [...slow.flatMap((name) => [...quick.splice(0, 2), name]), ...quick]
}

function planFault(fault: Fault, random: Random): PlannedFault {
  return { fault: fault.name, seed: random.below(2 ** 31), targetsLeader: random.happens(0.5) }
}

function randomBetween({ min, max }: Range, random: Random): number {
  return min + random.below(max - min)
}
