// Compares the pinned numbers of round trips with the manual.

import { readFileSync } from 'node:fs'
import { expect, it } from 'vitest'
import { programs } from '../../bench/programs/all.ts'
import { pinned } from './pinned-round-trips.ts'

it('docs/internals/benchmarks.md shows the expected size and number of round trips of each benchmark workload', () => {
  const page = readFileSync(new URL('../../docs/internals/benchmarks.md', import.meta.url), 'utf8')
  const rows = [...page.matchAll(/^\| `([a-z-]+)` +\|.*\| +([\d,]+) \| +([\d.]+) \|$/gm)]
  const published = rows.map(([, name, size = '', count]) => [
    name,
    [Number(size.replace(',', '')), Number(count)],
  ])
  const counts: Readonly<Record<string, number>> = pinned
  const expected = programs.map(({ name, sizes }) => [name, [sizes.counted, counts[name]]])
  expect(Object.fromEntries(published)).toEqual(Object.fromEntries(expected))
})
