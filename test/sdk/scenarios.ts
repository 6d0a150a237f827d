// What every store must do: over the network, in the same process, and in a browser. Runs without a test library.

import { lifetimeScenarios } from './scenarios/lifetimes.ts'
import { listingScenarios } from './scenarios/listings.ts'
import { lockScenarios } from './scenarios/locks.ts'
import type { Scenarios } from './scenarios/scenario.ts'
import { transactionScenarios } from './scenarios/transactions.ts'
import { valueScenarios } from './scenarios/values.ts'
import { watchScenarios } from './scenarios/watches.ts'

export const scenarios: Scenarios = {
  ...valueScenarios,
  ...listingScenarios,
  ...lifetimeScenarios,
  ...transactionScenarios,
  ...lockScenarios,
  ...watchScenarios,
}
