// Tests one pool that two threads use, simulated by two `Pool` objects on the same shared memory.

import { setImmediate as turn } from 'node:timers/promises'
import { expect, test } from 'vitest'
import { Pool, type PoolLimits } from '../../src/budget/pool.ts'
import { SharedCounters } from '../../src/budget/shared-counters.ts'
import { seeded } from '../../src/testing/simulator/storage/memory-disk.ts'

const forever = { deadline: Number.POSITIVE_INFINITY }

function threads(more: Partial<PoolLimits> = {}) {
  const limits = {
    name: 'test',
    unit: 'bytes',
    capacity: 100,
    share: 75,
    overdraft: 100,
    free: 0,
    ...more,
  } as const
  const memory = SharedCounters.allocateMemory(2)
  const start = (thread: number) => new Pool(limits, new SharedCounters(memory, thread))
  return { one: start(0), two: start(1), start }
}

function reserved(pool: Pool, owner: string, size: number) {
  const reservation = pool.reservation(owner)
  expect(reservation.tryResize(size)).toBe(true)
  return reservation
}

test('a token that has used up its share of the memory pool waits on every thread, while other tokens get memory (rule 25)', async () => {
  const { one, two } = threads()
  const first = reserved(one, 'a', 75)
  const second = two.reservation('a')
  const granted = second.resize(10, forever)
  reserved(two, 'b', 25)
  expect(second.size).toBe(0)
  first.close()
  await granted
  expect(one.queueLevel.size).toBe(35)
})

test('the memory pool serves waiting tokens round-robin, and the requests of one token in arrival order across threads', async () => {
  const { one, two } = threads()
  reserved(one, 'x', 75)
  const last = reserved(one, 'y', 25)
  const order: string[] = []
  const all = ['a1', 'a2', 'a3', 'b1'].map(async (name, at) => {
    const reservation = (at % 2 === 0 ? one : two).reservation(name.charAt(0))
    await reservation.resize(25, forever)
    order.push(name)
    reservation.close()
  })
  last.close()
  await Promise.all(all)
  expect(order).toEqual(['a1', 'b1', 'a2', 'a3'])
})

test('the memory pool rejects a reservation if its wait times out or is aborted, or if the queue is full', async () => {
  const { one } = threads({ maxWaiting: 2 })
  reserved(one, 'a', 70)
  await expect(one.reservation('a').resize(10, { deadline: 0 })).rejects.toMatchObject({
    code: 'overloaded',
    field: 'test',
  })
  const gone = new AbortController()
  const waiting = one.reservation('a').resize(10, { ...forever, signal: gone.signal })
  await expect(one.reservation('a').resize(10, forever)).rejects.toMatchObject({ code: 'overloaded' })
  gone.abort(new Error('gone'))
  await expect(waiting).rejects.toThrow('gone')
  reserved(one, 'a', 5)
})

test('the memory pool frees all memory that a dead thread had reserved when the replacement thread starts', async () => {
  const { one, two, start } = threads()
  reserved(one, 'a', 75)
  await one.reservation('a').resize(100, forever)
  const granted = two.reservation('a').resize(90, forever)
  start(0)
  await granted
  expect(two.queueLevel.size).toBe(90)
})

test('a memory reservation that is closed during a read frees its memory only when the read ends', async () => {
  const { one } = threads()
  const reservation = reserved(one, 'a', 10)
  const read = reservation.keepReservedDuring(turn())
  reservation.close()
  expect(one.queueLevel.size).toBe(10)
  await read
  expect(one.queueLevel.size).toBe(0)
})

test('disconnects a stalled client only if other requests are waiting for the memory that it has reserved', async () => {
  const { one, two } = threads({ stallMs: 0 })
  const cut: string[] = []
  let sent = 0
  const reserve = (name: string, owner: string, progress: () => number | undefined) => {
    const disconnect = () => {
      cut.push(name)
      reservation.close()
    }
    const reservation = one.reservation(owner, { transferredBytes: progress, disconnect })
    reservation.forceResize(25)
    return reservation
  }
  const reservations = [
    reserve('apart', 'b', () => 0),
    reserve('reading', 'a', () => ++sent * 1e6),
    reserve('served', 'a', () => undefined),
    reserve('stalled', 'a', () => 0),
  ]
  await two.reservation('a').resize(25, forever)
  expect(cut).toEqual(['stalled'])
  for (const reservation of reservations) reservation.close()
})

test.each([1, 2, 3, 4, 5])(
  "a hundred requests that keep reserving more memory all finish, and never exceed the pool's limit: seed %i",
  async (seed) => {
    const random = seeded(seed)
    const { one, two } = threads()
    const work = async (): Promise<void> => {
      const reservation = (random() < 0.5 ? one : two).reservation(String(Math.floor(random() * 3)))
      do {
        await reservation.resize(reservation.size + 1 + random() * 30, forever)
        expect(one.queueLevel.size).toBeLessThanOrEqual(one.queueLevel.bound)
        await turn()
      } while (random() < 0.7)
      reservation.close()
    }
    await Promise.all(Array.from({ length: 100 }, work))
    expect(two.queueLevel.size).toBe(0)
  },
)
