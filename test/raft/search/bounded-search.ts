// The search that the tests run, bounded by a number of states. `npm run search` goes further.

import { assert } from '../../../src/raft/assert.ts'
import type { Core } from './core.ts'
import { type Scenario, scenarios } from './scenarios.ts'
import { type SearchResult, search } from './search.ts'

/**
 * Searches one scenario. The planted bugs get the same limit on states, so finding them shows that the limit
 * is high enough.
 */
export function searchScenario(core: Core, name: string, changes: Partial<Scenario> = {}): SearchResult {
  const scenario = scenarios[name]
  assert(scenario !== undefined, `there is a scenario ${name}`)
  return search(
    core,
    { ...scenario, ...changes },
    { states: scenario.mustRecover || scenario.members.length > 3 ? 8000 : 25_000 },
  )
}
