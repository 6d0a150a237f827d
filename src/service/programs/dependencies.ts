// What programs take from the service and from the machine.

import type { Budget } from '../../budget/budget.ts'
import type { NodeApi } from '../../node/node-api.ts'
import type { Clock } from '../../runtime/clock.ts'
import type { Authorizer } from '../authorizer.ts'
import type { Limits } from '../limits.ts'
import type { Interpreter } from './types.ts'

export type ProgramDependencies = {
  readonly node: NodeApi
  readonly auth: Authorizer
  readonly limits: Limits
  readonly budget: Pick<Budget, 'programs'>
  readonly interpreter: Interpreter
  readonly clock: Clock
  /** From 0 up to but not including 1. */
  readonly random: () => number
}
