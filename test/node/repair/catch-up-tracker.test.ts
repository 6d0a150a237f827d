// Tests for whom, and for how long, the log is kept beyond its usual limit (rule 26).

import { expect, it } from 'vitest'
import { CatchUpTracker, type LogAndDisk } from '../../../src/node/repair/catch-up-tracker.ts'

const GiB = 2 ** 30

/** The log has 20 entries of 1 GiB. Each status of the member takes a minute. */
function track() {
  let now = 0
  const tracker = new CatchUpTracker({ monotonic: () => now })
  const kept = (more: Partial<LogAndDisk> = {}, members = ['b']) =>
    tracker.keptIndexes(members, {
      baseIndex: 0,
      bytesAfter: (index) => (20 - index) * GiB,
      batchesAfter: () => 4_000_000,
      maxLogBytes: GiB,
      freeBytes: 100 * GiB,
      ...more,
    })
  const report = (commitIndex: number, fields?: { receivedBytes?: number; isVerifying?: boolean }) => {
    now += 60_000
    const snapshot = { index: 2, receivedBytes: 0, isVerifying: false, ...fields }
    tracker.onStatus('b', { commitIndex, ...(fields && { snapshot }) })
    return kept()
  }
  return { tracker, kept, report }
}

it('keeps the log through a transfer, a verification and a catch-up of a quarter of an hour each', () => {
  const { kept, report } = track()
  for (let minute = 0; minute < 16; minute++) expect(report(0, { receivedBytes: minute })).toEqual([2])
  for (let minute = 0; minute < 16; minute++) expect(report(0, { isVerifying: true })).toEqual([2])
  for (let index = 2; index < 20; index++) expect(report(index)).toEqual([index])
  expect(report(20)).toEqual([])
  expect(kept({ bytesAfter: () => 2 * GiB })).toEqual([])
})

it.each([
  ['in the transfer', 0, {}],
  ['after the snapshot', 5, undefined],
])('keeps the log for ten minutes for a member that is stuck %s', (_, commitIndex, snapshot) => {
  const { report } = track()
  report(0, { receivedBytes: 1 })
  for (let minute = 0; minute < 10; minute++) expect(report(commitIndex, snapshot)).toHaveLength(1)
  expect(report(commitIndex, snapshot)).toEqual([])
})

it('keeps no log for a member that only lags, or whose own log is ahead of its snapshot', () => {
  const { report } = track()
  expect([report(1), report(2), report(3, {})]).toEqual([[], [], []])
})

it.each<[string, Partial<LogAndDisk>, string[]?]>([
  ['is larger than the free space', { freeBytes: 18 * GiB - 1 }],
  ['leaves less than 4 GiB free', { bytesAfter: () => 2 * GiB, freeBytes: 4 * GiB - 1 }],
  ['is short, on a nearly full disk', { bytesAfter: () => GiB, freeBytes: GiB / 4 }],
  ['takes too much memory', { batchesAfter: () => 4_000_001 }],
  ['already lacks a needed entry', { baseIndex: 3 }],
  ['serves a removed member', {}, []],
])('gives up a log that %s', (_, log, members = ['b']) => {
  const { kept, report } = track()
  report(0, {})
  expect(kept({ freeBytes: 18 * GiB })).toEqual([2])
  expect(kept(log, members)).toEqual([])
})
