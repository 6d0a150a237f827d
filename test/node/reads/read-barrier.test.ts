// Tests the reads that wait for a ReadIndex: which round confirms which read, when a request is retried, and
// how a wait ends.

import { describe, expect, it } from 'vitest'
import { ReadBarrier } from '../../../src/node/reads/read-barrier.ts'
import { realClock } from '../../../src/runtime/clock.ts'

const at = (index: number, term = 1) => ({ index, term })

function setUp(options: { maxWaiting?: number; nonce?: number } = {}) {
  const clock = { now: 0 }
  const waitsMs: number[] = []
  const barrier = new ReadBarrier({
    nonce: options.nonce ?? 1,
    maxWaiting: options.maxWaiting ?? 10,
    retryAfterMs: 100,
    onConfirmed: (_, waitMs) => waitsMs.push(waitMs),
    clock: { ...realClock, monotonic: () => clock.now, wall: () => clock.now },
  })
  const done: string[] = []
  const add = (name: string, deadline = 5000, signal?: AbortSignal) => {
    const promise = barrier.add({ deadline, signal })
    promise.then(
      () => done.push(name),
      () => {},
    )
    return promise
  }
  const settled = async () => {
    await Promise.resolve()
    return done
  }
  return { clock, barrier, add, settled, waitsMs }
}

describe('the read barrier', () => {
  it('releases a read whose index never commits when an entry of a later term is applied (rule 40)', async () => {
    const { barrier, add, settled } = setUp()
    void add('read')
    barrier.handleResponse(barrier.startRound(), at(9, 2), at(4, 1))
    barrier.releaseAppliedReads(at(5, 2))
    expect(await settled()).toEqual([])
    barrier.releaseAppliedReads(at(6, 3))
    expect(await settled()).toEqual(['read'])
  })

  it('forgets the confirmed rounds whose reads have timed out (rule 25) (rule 40)', async () => {
    const { clock, barrier, add, settled } = setUp()
    let comparisons = 0
    const unreached = {
      term: 1,
      get index() {
        comparisons += 1
        return 9
      },
    }
    void add('overdue', 100)
    barrier.handleResponse(barrier.startRound(), unreached, at(8))
    void add('overdue beside a patient read', 100)
    void add('patient')
    barrier.handleResponse(barrier.startRound(), at(9), at(8))
    clock.now = 100
    barrier.tick(true)
    comparisons = 0
    barrier.releaseAppliedReads(at(9))
    expect(await settled()).toEqual(['patient'])
    expect(comparisons).toBe(0)
  })

  it('sends one ReadIndex request for all waiting reads', async () => {
    const { barrier, add, settled } = setUp()
    void add('one')
    void add('two')
    const id = barrier.startRound()
    barrier.handleResponse(id, at(5), at(5))
    expect(await settled()).toEqual(['one', 'two'])
    expect(barrier.waitingCount).toBe(0)
  })

  it('never lets a read use a ReadIndex requested before it arrived (rule 19)', async () => {
    const { barrier, add, settled } = setUp()
    void add('early')
    const first = barrier.startRound()
    void add('late')
    expect(barrier.isRequestDue).toBe(false)
    barrier.handleResponse(first, at(5), at(5))
    expect(await settled()).toEqual(['early'])
    expect(barrier.isRequestDue).toBe(true)
    barrier.handleResponse(barrier.startRound(), at(6), at(6))
    expect(await settled()).toEqual(['early', 'late'])
  })

  it('reports the wait of a retried read from its arrival', () => {
    const { clock, barrier, add, waitsMs } = setUp()
    void add('retried')
    barrier.startRound()
    clock.now = 70
    void add('later')
    barrier.retry()
    clock.now = 90
    barrier.handleResponse(barrier.startRound(), at(5), at(5))
    expect(waitsMs).toEqual([90])
  })

  it('ReadIndex request ids never repeat after a restart, and stay safe integers (rule 19)', () => {
    const asked = new Set<number>()
    for (const nonce of [1_800_000_000, 1_800_000_001, 2 ** 32 - 1]) {
      const { barrier, add } = setUp({ nonce })
      for (let round = 0; round < 1000; round++) {
        void add('read')
        const id = barrier.startRound()
        barrier.handleResponse(id, at(1), at(1))
        expect(Number.isSafeInteger(id)).toBe(true)
        expect(asked.has(id)).toBe(false)
        asked.add(id)
      }
    }
  })

  it('a confirmed read waits until this node has applied its index', async () => {
    const { barrier, add, settled } = setUp()
    void add('read')
    barrier.handleResponse(barrier.startRound(), at(5), at(3))
    barrier.releaseAppliedReads(at(4))
    expect(await settled()).toEqual([])
    barrier.releaseAppliedReads(at(5))
    expect(await settled()).toEqual(['read'])
  })

  it('retries a ReadIndex request with a new id after a timeout', async () => {
    const { clock, barrier, add, settled } = setUp()
    void add('read')
    const first = barrier.startRound()
    clock.now = 100
    barrier.tick(true)
    expect(barrier.isRequestDue).toBe(true)
    const second = barrier.startRound()
    expect(second).not.toBe(first)
    barrier.handleResponse(second, at(5), at(9))
    expect(await settled()).toEqual(['read'])
    expect(barrier.isRequestDue).toBe(false)
  })

  it('accepts a late response to a retried ReadIndex request, so that reads succeed on a slow link', async () => {
    const { clock, barrier, add, settled } = setUp()
    void add('early')
    const asked: number[] = []
    for (let round = 0; round < 5; round++) {
      asked.push(barrier.startRound())
      clock.now += 100
      barrier.tick(true)
      if (round === 1) void add('late')
    }
    // The second request was sent before the late read arrived, so its response cannot confirm that read.
    barrier.handleResponse(asked[1] ?? 0, at(5), at(9))
    expect(await settled()).toEqual(['early'])
    expect(barrier.waitingCount).toBe(1)
    barrier.handleResponse(asked[0] ?? 0, at(4), at(9))
    expect(await settled()).toEqual(['early'])
    barrier.handleResponse(asked[2] ?? 0, at(6), at(9))
    expect(await settled()).toEqual(['early', 'late'])
    expect(barrier.isRequestDue).toBe(false)
    expect(barrier.waitingCount).toBe(0)
  })

  it('retries a ReadIndex request at the next tick if the leader could not confirm it', () => {
    const { barrier, add } = setUp()
    void add('read')
    barrier.handleResponse(barrier.startRound(), undefined, at(0))
    expect(barrier.isRequestDue).toBe(false)
    barrier.tick(false)
    expect(barrier.isRequestDue).toBe(true)
  })

  it('retries a ReadIndex request at once after a leader change', () => {
    const { barrier, add } = setUp()
    void add('read')
    barrier.startRound()
    barrier.retry()
    expect(barrier.isRequestDue).toBe(true)
  })

  it('times reads out with no-leader if there is no leader, and deadline-exceeded otherwise', async () => {
    const { clock, barrier, add } = setUp()
    const first = add('first', 50)
    clock.now = 50
    barrier.tick(false)
    await expect(first).rejects.toMatchObject({ code: 'no-leader' })
    const second = add('second', 60)
    barrier.startRound()
    clock.now = 60
    barrier.tick(true)
    await expect(second).rejects.toMatchObject({ code: 'deadline-exceeded', outcome: 'none' })
    expect(barrier.waitingCount).toBe(0)
  })

  it('limits the waiting reads, and frees the slot of an aborted one (rule 25)', async () => {
    const { barrier, add } = setUp({ maxWaiting: 1 })
    const controller = new AbortController()
    const first = add('first', 5000, controller.signal)
    await expect(add('second')).rejects.toMatchObject({ code: 'overloaded', limit: 1 })
    controller.abort(new Error('enough'))
    await expect(first).rejects.toThrow('enough')
    expect(barrier.waitingCount).toBe(0)
    void add('third')
    expect(barrier.waitingCount).toBe(1)
  })

  it('rejects all waiting reads when the node stops', async () => {
    const { barrier, add } = setUp()
    const asked = add('asked')
    barrier.startRound()
    const gathered = add('gathered')
    barrier.close()
    await expect(asked).rejects.toMatchObject({ code: 'shutting-down' })
    await expect(gathered).rejects.toMatchObject({ code: 'shutting-down' })
  })
})
