// Tests when a follower campaigns against a leader behind thin links (rule 14).

import { expect, it } from 'vitest'
import { Takeover } from '../../../src/node/health/takeover.ts'

/** Runs `b` for 15 minutes, while it and `c` wait for `a`. Returns the minutes at which `b` campaigns. */
function campaigns({
  mayLead = true,
  bytesPerSecond = 256 * 1024,
  reportedTerm = 2,
  reportedMs = 2000,
} = {}) {
  let now = 0
  const minutes: number[] = []
  const takeover = new Takeover({
    self: 'b',
    electionMs: 1000,
    clock: { monotonic: () => now },
    logger: { warn: () => {} },
    status: (peer: string) =>
      peer === 'c' ? { term: reportedTerm, links: { leaderMs: reportedMs } } : undefined,
    replica: {
      raft: { term: 2, leader: 'a', log: { voters: ['a', 'b', 'c'] } },
      takeOver: () => minutes.push(now / 60_000) > 0,
    },
    linkMeter: { sustainedWait: () => ({ ms: 2000, bytesPerSecond }) },
    linkTrial: { result: { leader: 'a', bytes: 2 ** 20, ms: 10 } },
  } as unknown as ConstructorParameters<typeof Takeover>[0])
  for (; now < 900_000; now += 500) takeover.tick({ mayLead })
  return minutes
}

it('a follower takes over at most once in ten minutes', () => {
  expect(campaigns()).toEqual([0, 10])
})

it.each([
  ['it may not lead', { mayLead: false }],
  ['the leader may only be busy', { bytesPerSecond: 256 * 1024 + 1 }],
  ['the other follower waits in another term', { reportedTerm: 1 }],
  ['the other follower waits less than two election timeouts', { reportedMs: 1999 }],
])('a follower does not take over if %s', (_, options) => {
  expect(campaigns(options)).toEqual([])
})
