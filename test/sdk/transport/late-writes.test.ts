// Which queued writes a client still sends, after its earlier writes have failed for some time.

import { expect, it } from 'vitest'
import { LateWrites } from '../../../src/sdk/transport/late-writes.ts'

const timeoutMs = 5000
const quarterHourMs = 15 * 60_000

const writeFrom = (startedAt: number) => ({ deadline: startedAt + timeoutMs, hasFailedAttempt: false })

/** No write is decided. After one timeout, writes keep running out of time, in flight and in the queue. */
function fail(lateWrites: LateWrites, { from = 0, until = 0, mayHaveTakenEffect = true }): LateWrites {
  for (let now = from + timeoutMs; now <= until; now += 100) {
    lateWrites.recordFailedAttempt(writeFrom(now - timeoutMs), { mayHaveTakenEffect }, now)
    lateWrites.dropIfLate(writeFrom(now - timeoutMs), now)
  }
  return lateWrites
}

function longestWaitMs(lateWrites: LateWrites, now: number): number {
  let waitMs = 0
  while (!lateWrites.hasWaitedTooLong(writeFrom(now - waitMs - 100), now)) waitMs += 100
  return waitMs
}

it.each([
  ['a silence of two timeouts', 4500, { until: 2 * timeoutMs }],
  ['a longer silence', 500, { until: 2 * timeoutMs + 100 }],
  ['a quarter of an hour of silence', 500, { until: quarterHourMs }],
  ['a quarter of an hour of refusals', 4500, { until: quarterHourMs, mayHaveTakenEffect: false }],
])('after %s, a write may have waited for %i ms', (_, waitMs, outage) => {
  expect(longestWaitMs(fail(new LateWrites(timeoutMs), outage), outage.until)).toBe(waitMs)
})

it('a long silence costs later writes nothing, even in the next outage', () => {
  const lateWrites = fail(new LateWrites(timeoutMs), { until: quarterHourMs })
  lateWrites.recordOutcome(quarterHourMs)
  expect(longestWaitMs(lateWrites, quarterHourMs)).toBe(1600)
  expect(longestWaitMs(lateWrites, quarterHourMs + timeoutMs)).toBe(4500)
  const outage = { from: quarterHourMs + 2 * timeoutMs, until: quarterHourMs + 4 * timeoutMs }
  expect(longestWaitMs(fail(lateWrites, outage), outage.until)).toBe(4500)
})
