// Tests when a follower passes a trial of its links, and how often it tries (rule 14).

import { expect, it } from 'vitest'
import { beats, LinkTrial } from '../../../src/node/health/link-trial.ts'
import type { StatusMessage } from '../../../src/node/transport.ts'
import { realClock } from '../../../src/runtime/clock.ts'

/** Runs `b` for `ms` milliseconds, while `c` answers its first `answerCount` probes. */
function run(ms: number, answerCount: number) {
  let now = 0
  const sentAt: number[] = []
  const trial = new LinkTrial({
    self: 'b',
    clock: { ...realClock, monotonic: () => now },
    status: (peer) => (peer === 'c' ? ({ links: { isSlow: false } } as StatusMessage) : undefined),
    transport: { send: () => sentAt.push(now) > 0 },
  })
  for (; now < ms; now += 500) {
    trial.tick(['a', 'b', 'c'], { leader: 'a', bytes: 65_536 })
    if (sentAt.length <= answerCount) trial.onAnswer('c', sentAt.length)
  }
  return { sentAt, result: trial.result }
}

it('a trial needs four rounds, and counts only against the leader that it left out', () => {
  const wait = { ms: 1000, bytesPerSecond: 1000 }
  expect(run(2000, 3).result).toBeUndefined()
  expect(['a', 'c'].map((leader) => beats(run(2000, 4).result, leader, wait))).toEqual([true, false])
})

it('the pause between trials doubles up to a minute', () => {
  expect(run(190_000, 0).sentAt.map((ms) => ms / 1000)).toEqual([0, 2, 6, 14, 30, 62, 122, 182])
})
