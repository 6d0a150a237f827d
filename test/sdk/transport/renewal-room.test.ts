// The room for renewals follows the locks and leases that a client holds.

import { expect, it } from 'vitest'
import { RenewalRoom } from '../../../src/sdk/transport/renewal-room.ts'

it('the shortest TTL bounds the work until its last holder has ended', () => {
  const room = new RenewalRoom()
  room.measure(10_000, 100)
  const holders = [1000, 1000, 8000].map((ttlMs) => {
    const holder = new AbortController()
    room.keep(ttlMs, holder.signal)
    return holder
  })
  const allowedAfterEachEnd = holders.map((holder) => {
    holder.abort()
    return [10_000, 80_000, 800_000].findLast((work) => room.allowsMore({ work, bytes: 0 }, 1))
  })
  expect(allowedAfterEachEnd).toEqual([10_000, 80_000, 800_000])
})

it('a distant client can double its work in each round trip', () => {
  const room = new RenewalRoom()
  room.keep(3000, new AbortController().signal)
  room.measure(10_000, 500)
  expect(room.allowsMore({ work: 20_000, bytes: 0 }, 500)).toBe(true)
})
