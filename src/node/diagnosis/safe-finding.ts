// The type of every finding that a node creates. It keeps the steps that can lose data or a vote behind the
// harmless steps, and under a condition.

import { type Finding, joinNames, type Step } from '../../protocol/diagnosis.ts'

/** A step that loses neither data nor a vote. A new action counts as harmful until it is listed here. */
export type HarmlessStep = Step & {
  readonly action: 'wait' | 'check' | 'mount' | 'start' | 'stop' | 'stop-twin' | 'add' | 'upgrade'
  readonly restored?: never
}

/** Any other step fits only into `ifLost`, which every client shows last, and under its condition. */
export type SafeFinding = Omit<Finding, 'steps'> & { readonly steps: readonly HarmlessStep[] }

/** The condition for members whose machines exist, but whose directories lack data that they once had. */
export function ifLaterDataIsLost(members: readonly string[]): {
  readonly members: readonly string[]
  readonly condition: string
} {
  return { members, condition: `the missing data of ${joinNames(members)} is lost for good` }
}
