// Runs many seeds with up to three faults of single connections. `connection-faults.ts` has the checks.

import { test } from 'vitest'
import { seedsPerRound } from './connection-fault-plans.ts'
import { checkConnectionFaults } from './connection-faults.ts'

test('two nodes recover from any sequence of faults of their connections', { timeout: 600_000 }, async () => {
  await checkConnectionFaults({ first: seedsPerRound + 1, count: 9 * seedsPerRound })
})
