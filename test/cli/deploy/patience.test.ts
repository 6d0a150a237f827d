import { expect, it } from 'vitest'
import { Patience } from '../../../src/cli/deploy/patience.ts'
import type { Progress } from '../../../src/protocol/diagnosis.ts'

it.each<[string, (second: number) => Progress | undefined, number]>([
  ['reports no progress', () => undefined, 121],
  [
    'reads for an hour, and then hangs',
    (second) => ({ step: 'opening', bytes: Math.min(second, 3600) }),
    3721,
  ],
  ['begins its snapshot again and again', (second) => ({ step: 'snapshot', bytes: second % 61 }), 181],
  [
    'needs a snapshot after its check',
    (second) =>
      second < 900
        ? { step: 'opening', bytes: 1e6 * second }
        : { step: 'snapshot', bytes: Math.min(second, 1800) },
    1921,
  ],
])('ends a timeout after the last progress of a node that %s', (_, progressAt, seconds) => {
  let second = 0
  const patience = new Patience(120_000, () => 1000 * second)
  for (; !patience.isOver && second < 10_000; second++)
    patience.observe(new Map([['n1', { invocation: '1', state: 'not-ready', progress: progressAt(second) }]]))
  expect(second).toBe(seconds)
})

it.each([
  ['opens its port after a minute', '1', 60, 90],
  ['never opens its port', '1', Infinity, 95],
  ['is stopped', undefined, Infinity, 31],
])(
  'counts a short timeout from the end of the silent start, if a node %s',
  (_, invocation, opensAt, seconds) => {
    let second = 0
    const patience = new Patience(30_000, () => 1000 * second)
    for (; !patience.isOver && second < 10_000; second++)
      patience.observe(new Map([['n1', { invocation, state: second < opensAt ? 'silent' : 'not-ready' }]]))
    expect(second).toBe(seconds)
  },
)
