// Books intervals through listings in transactions, on real nodes, while the leader is killed.

import { expect, it } from 'vitest'
import type { Client } from '../../../src/sdk/index.ts'
import { eventually } from '../../../src/testing/eventually.ts'
import { Random } from '../../../src/testing/simulator/random.ts'
import { clientOf, crashLeader, startProcessCluster, yieldToStarts } from '../../support/process-cluster.ts'

const store = 'default'

it('16 callers book random intervals while the leader is killed, and no two bookings overlap (rule 41)', async () => {
  await using cluster = await startProcessCluster({ threads: 2 })
  const random = new Random(1)
  const booked: string[] = []
  const counts = { calls: 0, runs: 0 }
  let isStopping = false

  const book = async (client: Client) => {
    // The window moves on with the calls, so that the callers keep competing for free intervals.
    const from = 100_000 + 5 * counts.calls++ + random.below(100)
    const to = from + 1 + random.below(20)
    const isBooked = await client.transact(
      async (tx) => {
        counts.runs += 1
        const [last] = await tx.getRange(store, { end: String(to), reverse: true, limit: 1 })
        if (last !== undefined && Number(last.text()) > from) return false
        tx.set(store, String(from), String(to))
        return true
      },
      { timeout: '60s' },
    )
    if (isBooked) booked.push(`${from}-${to}`)
  }
  const callers = Array.from({ length: 16 }, async (_, at) => {
    const endpoints = [...cluster.urls.slice(at % 3), ...cluster.urls.slice(0, at % 3)]
    await using client = clientOf(cluster, { endpoints, timeout: 60_000 })
    while (!isStopping) await book(client).then(() => yieldToStarts(cluster))
  })
  const moreBookings = (target = booked.length + 100) =>
    eventually('100 more bookings', () => booked.length >= target || undefined, 60)
  const faults = moreBookings()
    .then(() => crashLeader(cluster))
    .then(() => moreBookings())
    .finally(() => {
      isStopping = true
    })
  await Promise.all([faults, ...callers])

  await using client = clientOf(cluster)
  const bookings = await Array.fromAsync(client.store(store).entries(), (entry) => [entry.key, entry.text()])
  process.stdout.write(`${counts.calls} calls, ${counts.runs} runs, ${bookings.length} bookings\n`)
  expect(bookings.flat()).toEqual(bookings.flat().toSorted())
  expect(bookings.map((interval) => interval.join('-'))).toEqual(booked.toSorted())
  expect(counts.runs).toBeGreaterThan(counts.calls)
}, 240_000)
