// Proves that the exhaustive search finds bugs.

import { expect, it } from 'vitest'
import { searchScenario } from './bounded-search.ts'
import { bugs } from './bugs.ts'
import { loadCore } from './core.ts'
import { Violation } from './world.ts'

it.for(bugs)('the exhaustive search catches a planted bug in which the core $name', ({ scenario, edits }) => {
  const broken = loadCore(edits)
  expect(() => searchScenario(broken, scenario)).toThrow(Violation)
})
