// The head of the expiry index in memory agrees with the index, and saves the scans of its deleted rows.

import { expect, it, vi } from 'vitest'
import { openLevel } from '../../../src/store/apply/open.ts'
import { asWallTime } from '../../../src/store/model/times.ts'
import { rowName } from '../../../src/store/rows/record.ts'
import { expiryRange, recordKey } from '../../../src/store/rows/row-keys.ts'
import type { ExpiryRow } from '../../../src/store/rows/rows.ts'
import { NextExpiries } from '../../../src/store/tables/next-expiries.ts'
import { Random } from '../../../src/testing/simulator/random.ts'
import { bootstrapRecord, set, TestStates } from '../../support/state-fixtures.ts'

it('no scan returns to the start of the index, even for a key with a shorter TTL', async () => {
  await using testStates = new TestStates()
  const level = await openLevel(await testStates.directory())
  const machine = await testStates.open(level)
  await machine.state.verifyRows()
  const expiredAfter = async (ms: number, limit: number) => {
    const { records } = await machine.state.garbage.findExpiredItems(
      bootstrapRecord.bootstrappedAt + ms,
      limit,
    )
    return records.map(({ key }) => Buffer.from(key).toString())
  }
  await machine.run(set('ann', '', { ttl: 60_000 }), set('bob', '', { ttl: 70_000 }))
  expect(await expiredAfter(0, 1)).toEqual([])
  await machine.run(set('lock', '', { ttl: 1000 }))
  await machine.state.flush()
  const iterator = vi.spyOn(level, 'iterator')
  expect(await expiredAfter(2000, 10)).toEqual(['lock'])
  expect(iterator).not.toHaveBeenCalled()
  expect(await expiredAfter(80_000, 10)).toEqual(['lock', 'ann', 'bob'])
  expect(iterator).toHaveBeenCalledExactlyOnceWith(expect.not.objectContaining({ gte: expiryRange(0).gte }))
})

it.each([20, 6000])('finds what the index has, although %i records change during scans', async (count) => {
  const random = new Random(count)
  const nextExpiries = new NextExpiries()
  const index: (ExpiryRow | undefined)[] = []
  let revision = 0
  const change = (n: number, expires: number | undefined) => {
    const key = Buffer.from(`${10_000 + n}`)
    const expiry = expires === undefined ? undefined : { expires, revision: ++revision }
    index[n] = expiry && { ...expiry, store: 1, key }
    nextExpiries.recordChange(rowName(recordKey(1, key)), expiry)
  }
  for (let round = 0; round < 20; round++) {
    const sorted = index
      .filter((row) => row !== undefined)
      .sort((left, right) => left.expires - right.expires)
    const [now, limit] = [random.below(1000), random.pick([1, 10, count])]
    const found = nextExpiries.findExpired(now, limit, async (start) => {
      const rows = sorted.filter(({ expires }) => expires >= start).slice(0, limit + 1)
      return { rows, end: rows[limit]?.expires ?? Number.POSITIVE_INFINITY }
    })
    const latest = random.pick([100, 1000])
    for (let n = 0; n < count / 3; n++)
      change(random.below(count), random.happens(0.2) ? undefined : random.below(latest))
    const expected = sorted.filter(({ expires }) => expires <= now).slice(0, limit)
    expect((await found).map((row) => row.revision).join()).toBe(expected.map((row) => row.revision).join())
  }
})

it('the pages of expired records include the earliest one, and one that expires at this moment', async () => {
  await using testStates = new TestStates()
  const machine = await testStates.open(await openLevel(await testStates.directory()))
  const { garbage } = machine.state
  const until = bootstrapRecord.bootstrappedAt + 60_000
  await machine.run(
    set('ann', '', { ttl: { until: asWallTime(until) } }),
    set('bob', '', { ttl: { until: asWallTime(until + 1) } }),
  )
  // The first search fills the memory, and the second finds the earliest expiry in it.
  await garbage.findExpiredItems(until, 10)
  await garbage.findExpiredItems(until, 10)
  const pages = await Array.fromAsync(garbage.expiredRecordPages(until, { excluded: [], pageSize: 10 }))
  expect(pages.flat().map(({ key }) => Buffer.from(key).toString())).toEqual(['ann'])
})

it.each([
  { count: 2048, starts: [] },
  { count: 2049, starts: [100] },
])('of $count records with one expiry, it keeps all or scans for all', async ({ count, starts }) => {
  const nextExpiries = new NextExpiries()
  const scan = vi.fn(async (_start: number) => ({ rows: [], end: Number.POSITIVE_INFINITY }))
  await nextExpiries.findExpired(0, 1, scan)
  for (let n = 0; n < count; n++)
    nextExpiries.recordChange(rowName(recordKey(1, Buffer.from(`${n}`))), { expires: 100, revision: 1 })
  await nextExpiries.findExpired(100, 1, scan)
  expect(scan.mock.calls.flat()).toEqual([0, ...starts])
})

it('scans again for records that it has forgotten during a scan', async () => {
  const nextExpiries = new NextExpiries()
  const expireAt = (n: number, expires: number) =>
    nextExpiries.recordChange(rowName(recordKey(1, Buffer.from(`${n}`))), { expires, revision: 1 })
  const scan = vi.fn(async (start: number) => ({ rows: [], end: start + 1000 }))
  await nextExpiries.findExpired(0, 1, scan)
  for (let n = 0; n < 2048; n++) expireAt(n, 100)
  const search = nextExpiries.findExpired(1000, 3000, scan)
  expireAt(2048, 100)
  await search
  await nextExpiries.findExpired(100, 1, scan)
  expect(scan.mock.calls.flat()).toEqual([0, 1000, 100])
})
