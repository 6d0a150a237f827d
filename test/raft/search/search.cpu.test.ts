// The exhaustive search of each scenario.

import { describe, expect, it } from 'vitest'
import { searchScenario } from './bounded-search.ts'
import { loadCore } from './core.ts'
import { scenarios } from './scenarios.ts'

describe('the exhaustive search of the Raft core', () => {
  const core = loadCore()

  it.each(Object.keys(scenarios))(
    'the exhaustive search finds no violated Raft invariant in a scenario: %s',
    (name) => {
      expect(searchScenario(core, name).steps).toBeGreaterThanOrEqual(2)
    },
  )

  it('the exhaustive search finds a safety violation if a log that is restored from a copy keeps its old id', () => {
    expect(() => searchScenario(core, 'marked-copies', { keepsIds: true })).toThrow('state-machine safety')
  })
})
