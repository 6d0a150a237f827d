// Runs each kind of fault of a single connection once for each dialler. `connection-faults.ts` has the checks.

import { test } from 'vitest'
import { seedsPerRound } from './connection-fault-plans.ts'
import { checkConnectionFaults } from './connection-faults.ts'

test('two nodes replace a dead connection, and keep one that is only slow', {
  timeout: 300_000,
}, async () => {
  await checkConnectionFaults({ first: 1, count: seedsPerRound })
})
