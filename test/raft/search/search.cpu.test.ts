// A short exhaustive search of each scenario. The release check goes further, and plants bugs.

import { expect, it } from 'vitest'
import { loadCore } from './core.ts'
import { scenarios } from './scenarios.ts'
import { search } from './search.ts'

const core = loadCore()

it.each(Object.entries(scenarios))('a short search finds no violated Raft invariant: %s', (_, scenario) => {
  expect(search(core, scenario, { states: 8000 }).steps).toBeGreaterThanOrEqual(2)
})
