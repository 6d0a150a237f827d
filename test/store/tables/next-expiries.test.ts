// The head of the expiry index in memory agrees with the index, and saves the scans of its deleted rows.

import { expect, it, vi } from 'vitest'
import { openLevel } from '../../../src/store/apply/open.ts'
import { rowName } from '../../../src/store/rows/record.ts'
import { type ExpiryRow, expiryRange, recordKey } from '../../../src/store/rows/rows.ts'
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
