import { expect, it } from 'vitest'
import { logarithmicTicks } from '../../../src/dashboard/cluster/logarithmic-marks.ts'

it.each([
  { values: [2.4, undefined, 7], marks: [2, 5, 10] },
  { values: [0.4, 25], marks: [0.3, 1, 3, 10, 30] },
  { values: [0.4, 900], marks: [0.1, 1, 10, 100, 1000] },
  { values: [0.05, 60_000], marks: [0.01, 1, 100, 10_000, 1_000_000] },
  { values: [5, 5], marks: [5, 10] },
  { values: [undefined, 0], marks: [1, 2] },
])(
  "a latency chart's logarithmic axis gets a few round tick marks that enclose all values: $values",
  ({ values, marks }) => {
    expect(logarithmicTicks(values)).toEqual(marks)
  },
)
