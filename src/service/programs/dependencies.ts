// What programs take from the service and from the machine.

import { setTimeout as sleep, setImmediate as turn } from 'node:timers/promises'
import type { Budget } from '../../budget/budget.ts'
import type { NodeApi } from '../../node/node-api.ts'
import type { Authorizer } from '../authorizer.ts'
import type { Limits } from '../limits.ts'
import type { Interpreter } from './types.ts'

/** A simulation provides its own. Times are in milliseconds. */
type Clocks = {
  /** The clock of `performance.now()`. */
  readonly now: () => number
  /** With 0 it waits for the next turn of the event loop. */
  readonly sleep: (ms: number) => Promise<void>
  readonly random: () => number
}

export const realClocks: Clocks = {
  now: () => performance.now(),
  sleep: (ms) => (ms === 0 ? turn() : sleep(ms)),
  random: () => Math.random(),
}

export type ProgramDependencies = {
  readonly node: NodeApi
  readonly auth: Authorizer
  readonly limits: Limits
  readonly budget: Pick<Budget, 'programs'>
  readonly interpreter: Interpreter
  readonly clocks: Clocks
}
