// The exhaustive search, bounded by a number of states. `npm run search` goes further.

import { describe, expect, it } from 'vitest'
import { assert } from '../../../src/raft/assert.ts'
import { bugs } from './bugs.ts'
import { type Core, loadCore } from './core.ts'
import { type Scenario, scenarios } from './scenarios.ts'
import { type SearchResult, search } from './search.ts'
import { Violation } from './world.ts'

/**
 * Searches one scenario. The planted bugs get the same limit on states, so finding them shows that the limit
 * is high enough.
 */
function searchScenario(core: Core, name: string, changes: Partial<Scenario> = {}): SearchResult {
  const scenario = scenarios[name]
  assert(scenario !== undefined, `there is a scenario ${name}`)
  return search(core, { ...scenario, ...changes }, { states: maxStatesOf(scenario) })
}

function maxStatesOf({ mustRecover, members, isLegacy }: Scenario): number {
  if (mustRecover || members.length > 3) return 8000
  // Without named logs, a leader may also name any of them at each step, so the same depth takes more states.
  return isLegacy ? 100_000 : 25_000
}

describe('the exhaustive search of the Raft core', () => {
  const core = loadCore()

  it.each(Object.keys(scenarios))(
    'the exhaustive search finds no violated Raft invariant in a scenario: %s',
    (name) => {
      expect(searchScenario(core, name).steps).toBeGreaterThanOrEqual(2)
    },
  )

  it.for(bugs)(
    'the exhaustive search catches a planted bug in which the core $name',
    ({ scenario, edits }) => {
      const broken = loadCore(edits)
      expect(() => searchScenario(broken, scenario)).toThrow(Violation)
    },
  )

  it('the exhaustive search finds a safety violation if a log that is restored from a copy keeps its old id', () => {
    expect(() => searchScenario(core, 'marked-copies', { keepsIds: true })).toThrow('state-machine safety')
  })
})
