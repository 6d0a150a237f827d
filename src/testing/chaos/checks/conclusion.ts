// Tells a violation of Trivet's guarantees from an unfinished check and from an overloaded machine.

import type { Violation } from './verdict.ts'

/** The machine is overloaded if the clients wait for a processor during more than this share of the run. */
const maxCpuWaitShare = 0.35

/** The violations that a missed deadline can cause. A slow machine never excuses any other. */
const deadlineTypes: ReadonlySet<Violation['type']> = new Set(['not-recovered', 'unavailable', 'leak'])

export type Conclusion = {
  readonly type: 'passed' | 'violated' | 'overloaded' | 'undecided'
  readonly headline: string
  /** What the conclusion means, and what to do next. */
  readonly notes: readonly string[]
}

/**
 * Starts a measurement. The returned function gives the share of the time since then in which this process had
 * work, but no processor. Unlike the load average, that share also shows the CPU limit of a container.
 */
export function measureCpuWait(): () => number {
  const loopAtStart = performance.eventLoopUtilization()
  const cpuAtStart = process.cpuUsage()
  return () => {
    const { active, idle } = performance.eventLoopUtilization(loopAtStart)
    const { user, system } = process.cpuUsage(cpuAtStart)
    return Math.max(0, active - (user + system) / 1000) / Math.max(1, active + idle)
  }
}

/** One note if the machine was overloaded, and otherwise none. */
export function overloadNotes(cpuWaitShare: number): readonly string[] {
  if (cpuWaitShare <= maxCpuWaitShare) return []
  return [
    `The machine was overloaded: the clients waited for a processor ${Math.round(100 * cpuWaitShare)} % of the time, so the times say little about Trivet.`,
  ]
}

export function conclusionOf({
  violations,
  cpuWaitShare,
}: {
  readonly violations: readonly Violation[]
  readonly cpuWaitShare: number
}): Conclusion {
  const notes = overloadNotes(cpuWaitShare)
  if (violations.length === 0) return { type: 'passed', headline: 'No violation', notes }
  const decided = violations.filter(({ type }) => type !== 'undecided')
  const { length } = decided.filter(({ type }) => notes.length === 0 || !deadlineTypes.has(type))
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
