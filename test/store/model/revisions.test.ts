// Tests the revision at which a cluster continues after a restore or a recovery.

import { expect, it } from 'vitest'
import { maxRevision, revisionAfterLoss } from '../../../src/store/model/revisions.ts'

const time = Date.UTC(2027, 0, 1)

it('a restored cluster starts above every revision that the lost cluster could reach at 199,000 writes a second', () => {
  const first = revisionAfterLoss({ lastKnownRevision: 7, time })
  expect(first).toBe(12_614_400_000_000)
  for (const seconds of [1, 3600, 10 * 365 * 86_400]) {
    const lost = first + 199_000 * seconds
    for (const known of [7, first, lost]) {
      expect(revisionAfterLoss({ lastKnownRevision: known, time: time + 1000 * seconds })).toBeGreaterThan(
        lost,
      )
    }
  }
})

it('a restored cluster starts a billion revisions above its backup if the clock is too far behind to derive a revision', () => {
  expect(revisionAfterLoss({ lastKnownRevision: 7, time: 0 })).toBe(1_000_000_007)
})

it('refuses a restore whose starting revision would be too close to the maximum', () => {
  expect(revisionAfterLoss({ lastKnownRevision: 7, time: Date.UTC(2066, 0, 1) })).toBeLessThan(maxRevision)
  expect(() => revisionAfterLoss({ lastKnownRevision: 7, time: Date.UTC(2067, 0, 1) })).toThrow(
    'check the clock',
  )
  expect(() => revisionAfterLoss({ lastKnownRevision: maxRevision - 9, time })).toThrow('use another copy')
})
