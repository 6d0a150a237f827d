// Tells a violation of Trivet's guarantees from an unfinished check and from an overloaded machine.

import { type CpuWait, describeCpuWait } from './cpu-wait.ts'
import type { Violation } from './verdict.ts'

/** The machine is overloaded if the clients wait for a processor during more than this share of the run. */
const maxCpuWaitShare = 0.35
/** It is also overloaded if the nodes wait more than this many times as long as they run. Idle clients hide that. */
const maxNodeWaitRatio = 3

/** The violations that a missed deadline can cause. A slow machine never excuses any other. */
const deadlineTypes: ReadonlySet<Violation['type']> = new Set(['not-recovered', 'unavailable', 'leak'])

export type Conclusion = {
  readonly type: 'passed' | 'violated' | 'overloaded' | 'undecided'
  readonly headline: string
  /** What the conclusion means, and what to do next. */
  readonly notes: readonly string[]
}

/** One note if the machine was overloaded, and otherwise none. */
export function overloadNotes(wait: CpuWait): readonly string[] {
  if (wait.cpuWaitShare <= maxCpuWaitShare && (wait.nodeWaitRatio ?? 0) <= maxNodeWaitRatio) return []
  return [`The machine was overloaded: ${describeCpuWait(wait)}, so the times say little about Trivet.`]
}

type CheckedRun = CpuWait & { readonly violations: readonly Violation[] }

/** The violations that are Trivet's fault. */
export function realViolationsOf(outcome: CheckedRun): readonly Violation[] {
  const isOverloaded = overloadNotes(outcome).length > 0
  return outcome.violations.filter(
    ({ type }) => type !== 'undecided' && !(isOverloaded && deadlineTypes.has(type)),
  )
}

export function conclusionOf(outcome: CheckedRun): Conclusion {
  const { violations } = outcome
  const notes = overloadNotes(outcome)
  if (violations.length === 0) return { type: 'passed', headline: 'No violation', notes }
  const decided = violations.filter(({ type }) => type !== 'undecided')
  const { length } = realViolationsOf(outcome)
  if (length > 0)
    return { type: 'violated', headline: `${length} violation${length === 1 ? '' : 's'}`, notes }
  if (decided.length > 0) {
    const advice =
      'Nodes missed deadlines, but no check found a wrong result. Repeat the run on a quieter machine.'
    return { type: 'overloaded', headline: 'Machine overloaded', notes: [...notes, advice] }
  }
  const advice = 'A check did not finish, and the others found no violation.'
  return { type: 'undecided', headline: 'Undecided', notes: [...notes, advice] }
}
