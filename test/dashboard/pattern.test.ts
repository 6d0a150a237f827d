// Tests the patterns of the dashboard's search.

import * as fc from 'fast-check'
import { expect, it } from 'vitest'
import { createNameMatcher } from '../../src/dashboard/pattern.ts'

it('a search text matches anywhere in a name, ignoring case, and a pattern with * matches the whole name', async () => {
  expect(['my/Cart/7', 'car/t'].map(createNameMatcher('cart'))).toEqual([true, false])
  const text = (...units: string[]) => fc.string({ unit: fc.constantFrom(...units), maxLength: 5 })
  await fc.assert(
    fc.property(text('a', 'b', '*'), text('a', 'b'), (pattern, name) => {
      fc.pre(pattern.includes('*'))
      expect(createNameMatcher(pattern)(name)).toBe(
        new RegExp(`^${pattern.replaceAll('*', '.*')}$`).test(name),
      )
    }),
    { seed: 40, numRuns: 2000 },
  )
})
