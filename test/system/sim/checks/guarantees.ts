// Decides which runs are beyond the guarantees, and how many of them may fall short. Only the injected faults
// take a run beyond the guarantees. What the nodes do afterwards never does.

/**
 * An injected fault that the guarantees do not cover. A cloned voter and voters on undeclared copies break
 * Raft's premise that any two quorums share a log.
 */
export type UncoveredFault = 'a lost majority' | 'a cloned voter' | 'undeclared copies'

export type Outcome = {
  readonly uncoveredFault: UncoveredFault | undefined
  /** The violated invariant, or undefined if the run passed. */
  readonly violation: string | undefined
}

/** The share of the runs beyond the guarantees that may fall short. */
const maxShortfallRate = 0.01

const failedAdvice = /^(progress: .*the (advice|refusals)|a salvage is advised|a recovery begins)/
const crash = /^(a node ends|the scenario ends|no rejection|nothing asks)/

/** After a lost majority only the advice may fall short. After another uncovered fault, anything may but a crash. */
export function isShortfall({ uncoveredFault, violation }: Outcome): boolean {
  if (uncoveredFault === undefined || violation === undefined) return false
  return uncoveredFault === 'a lost majority' ? failedAdvice.test(violation) : !crash.test(violation)
}

/** How many of this many runs beyond the guarantees may fall short. */
export function maxShortfalls(runs: number): number {
  return Math.ceil(runs * maxShortfallRate)
}
