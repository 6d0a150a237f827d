// Tests that watch streams which read past changes share the node fairly, and get keep-alives while they wait
// (rule 24).

import { setImmediate as turn } from 'node:timers/promises'
import { describe, expect, it, vi } from 'vitest'
import { CatchUpScheduler } from '../../../src/node/watch/catch-up-scheduler.ts'
import type { WatchQuery } from '../../../src/node/watch-api.ts'
import { realClock } from '../../../src/runtime/clock.ts'
import type { Command } from '../../../src/store/model/commands.ts'
import { bytes, pausingClock, set, TestStates, tokens } from '../../support/state-fixtures.ts'
import { type Reader, WatchFixture } from './watch-fixture.ts'

const admin = tokens.admin.hash
const keyCount = 50
const crowdSize = 20
const deleteKeys: Command = { type: 'deleteRange', token: admin, store: 'default', prefix: bytes('cart/') }

function resumeAt(revision: number): Partial<WatchQuery> {
  return { prefixes: [bytes('cart')], start: { type: 'after', position: { revision } } }
}

async function setKeys(fixture: WatchFixture): Promise<void> {
  await fixture.machine.run(...Array.from({ length: keyCount }, (_, n) => set(`cart/${n}`, 'v')))
}

async function passTurns(count: number): Promise<void> {
  for (let turns = 0; turns < count; turns++) await turn()
}

/** Mints one token for each of `crowdSize` streams. All the tokens belong to their minter's team. */
async function mintCrowd(fixture: WatchFixture): Promise<string[]> {
  const principal = {
    type: 'component',
    grants: [{ store: 'default', access: 'read', prefix: 'cart' }],
  } as const
  const hashes = Array.from({ length: crowdSize }, (_, n) => `${n}`.padStart(43, 'w'))
  for (const [n, hash] of hashes.entries()) {
    await fixture.machine.run({
      type: 'mintToken',
      token: tokens.minter.hash,
      minted: { name: `w${n}`, hash, principal },
    })
  }
  return hashes
}

/**
 * Resumes a watch that has missed one change. Returns how many streams of the crowd catch up before it does.
 */
async function servedBefore(fixture: WatchFixture, crowd: readonly Reader[], token: string): Promise<number> {
  await fixture.machine.run(set('cart-other', 'v'))
  await fixture.machine.state.flush()
  const { revision } = fixture.machine.state
  let served = 0
  const reading = crowd.map((reader) => reader.upTo(revision).then(() => served++))
  await turn()
  const before = served
  const reader = await fixture.watch({ ...resumeAt(revision - 1), token }).upTo(revision)
  const count = served - before
  expect(reader.types).toEqual(['set', 'progress'])
  expect(before).toBeLessThan(3)
  await Promise.all(reading)
  return count
}

describe('a watch that has missed one change', () => {
  it("catches up after at most one of another team's many lagging watches, however many tokens that team (tenant) uses", async () => {
    await using testStates = new TestStates()
    const fixture = await WatchFixture.make(testStates)
    const hashes = await mintCrowd(fixture)
    const { revision } = fixture.machine.state
    await setKeys(fixture)
    const crowd = hashes.map((token, n) => fixture.watch({ ...resumeAt(revision + n), token }))
    expect(await servedBefore(fixture, crowd, tokens.cart.hash)).toBeLessThanOrEqual(1)
  })

  it("catches up after at most four of its own team's many watches that are reading a large range delete", async () => {
    await using testStates = new TestStates()
    const fixture = await WatchFixture.make(testStates, { maxDeliveries: 1 })
    await setKeys(fixture)
    const crowd = Array.from({ length: crowdSize }, () => fixture.watch())
    for (const reader of crowd) await reader.read()
    await fixture.machine.run(deleteKeys)
    expect(await servedBefore(fixture, crowd, admin)).toBeLessThanOrEqual(4)
  })
})

describe('the memory that lagging watches reserve to read past changes', () => {
  it('only two watches of a team (tenant) may wait for memory at once, and two more after a second', async () => {
    await using testStates = new TestStates()
    const fixture = await WatchFixture.make(testStates)
    const hashes = await mintCrowd(fixture)
    const { revision } = fixture.machine.state
    await setKeys(fixture)
    await fixture.machine.state.flush()
    const crowd = hashes.map((token) =>
      fixture.watch({ ...resumeAt(revision), token, isFlowControlled: true }),
    )
    // A reader that stops reading after a `reserve` event simulates a stream that waits for memory.
    for (const reader of crowd) void reader.read()
    const reserving = (): number => crowd.filter(({ types }) => types.includes('reserve')).length
    await passTurns(10)
    expect(reserving()).toBe(2)
    await fixture.watch({ ...resumeAt(revision), token: tokens.cart.hash }).upTo(revision + keyCount)
    fixture.now += 1000
    fixture.hub.tick({ hasLeader: true })
    await passTurns(10)
    expect(reserving()).toBe(4)
  })

  it('is released when a page of past changes has no events for the watch', async () => {
    await using testStates = new TestStates()
    const fixture = await WatchFixture.make(testStates)
    await setKeys(fixture)
    const reader = await fixture
      .watch({ ...resumeAt(0), prefixes: [bytes('none')], isFlowControlled: true })
      .upTo(keyCount)
    const reserved = reader.events.flatMap((event) => (event.type === 'reserve' ? [event.bytes] : []))
    expect(reserved).toEqual([1024 * 1024, 0])
  })
})

describe('a lagging watch that waits to read past changes from disk', () => {
  it('gets a keep-alive every 4 s, and no progress event', async () => {
    await using testStates = new TestStates()
    const { clock, blockNextPause } = pausingClock()
    const fixture = await WatchFixture.make(testStates, { clock })
    await setKeys(fixture)
    await fixture.machine.state.flush()
    const pause = blockNextPause()
    const paced = Array.from({ length: 3 }, () => fixture.watch({ ...resumeAt(0), isFlowControlled: true }))
    const embedded = fixture.watch({ ...resumeAt(0), token: tokens.cart.hash })
    // Two streams get their team's slots, and the other streams begin during the delete.
    for (const reader of paced.slice(0, 2)) await reader.read()
    const applying = fixture.machine.run(deleteKeys)
    const goOn = await pause
    const hasAll = ({ events }: Reader): boolean =>
      events.filter((event) => 'key' in event).length === 2 * keyCount
    const reading = [...paced, embedded].map((reader) => reader.until(hasAll))
    for (let seconds = 0; seconds < 12; seconds++) {
      await passTurns(2)
      fixture.now += 1000
      fixture.hub.tick({ hasLeader: true })
    }
    await passTurns(2)
    const meanwhile = [...paced, embedded].map(({ types }) => types.filter((type) => type !== 'reserve'))
    goOn()
    await Promise.all([applying, ...reading])
    const keepAlives = ['keep-alive', 'keep-alive', 'keep-alive']
    expect(meanwhile).toEqual([keepAlives, keepAlives, keepAlives, []])
    expect(paced.every(hasAll)).toBe(true)
  })

  it('gets no more keep-alives once a disk read has hung for 5 s', async () => {
    await using testStates = new TestStates()
    const fixture = await WatchFixture.make(testStates)
    await setKeys(fixture)
    await fixture.machine.state.flush()
    const disk = Promise.withResolvers<never[]>()
    vi.spyOn(fixture.level.lock, 'read').mockReturnValueOnce(disk.promise)
    const first = fixture.watch(resumeAt(0)).until(({ events }) => events.length > 0)
    const gone = new AbortController()
    const waiting = fixture.watch({ ...resumeAt(0), isFlowControlled: true }, gone.signal)
    const reading = waiting.until(() => false)
    for (let ticks = 0; ticks < 3; ticks++) {
      await passTurns(10)
      fixture.now += 4000
      fixture.hub.tick({ hasLeader: true })
    }
    await passTurns(2)
    gone.abort()
    await reading
    disk.resolve([])
    await first
    expect(waiting.types).toEqual(['reserve', 'keep-alive'])
  })

  it('gets no more keep-alives while a flush to disk hangs for more than 5 s', async () => {
    await using testStates = new TestStates()
    const fixture = await WatchFixture.make(testStates)
    const passTicks = async (count: number): Promise<void> => {
      for (let ticks = 0; ticks < count; ticks++) {
        await passTurns(10)
        fixture.now += 4000
        fixture.hub.tick({ hasLeader: true })
      }
      await passTurns(2)
    }
    for (let round = 0; round < 2; round++) {
      const { revision } = fixture.machine.state
      const goOn = fixture.level.hang()
      await fixture.machine.run(set('cart/1', `${round}`))
      const waiting = fixture.watch({ ...resumeAt(revision), isFlowControlled: true })
      const reading = waiting.upTo(revision + 1)
      await passTicks(3)
      const meanwhile = waiting.types
      goOn()
      await reading
      expect(meanwhile).toEqual(['keep-alive'])
    }
  })
})

describe('the scheduler of watches that read past changes from disk', () => {
  /**
   * Lets each team read three pages, and returns how many turns of the event loop the scheduler has paused
   * for.
   */
  async function pausesFor(teams: readonly string[]): Promise<number> {
    const clock = { ...realClock, monotonic: () => 0, turn: vi.fn(realClock.turn) }
    const scheduler = new CatchUpScheduler({ clock, waitForApply: () => undefined })
    const readPages = async (team: string): Promise<void> => {
      for (let pages = 0; pages < 3; pages++) {
        const ticket = scheduler.requestSlot({ team, token: team }, 1)
        await ticket.mayReserveMemory.promise
        await scheduler.read(ticket, turn, () => false)
        await turn()
      }
    }
    await Promise.all(teams.map(readPages))
    return clock.turn.mock.calls.length
  }

  it('yields to the event loop after each page of changes only if another watch is waiting', async () => {
    expect(await pausesFor(['a'])).toBe(0)
    expect(await pausesFor(['a', 'b'])).toBe(5 * 10)
  })

  it("lets watches that wait for memory delay the watches of the same team's other tokens by at most one second", async () => {
    let now = 0
    const clock = { ...realClock, monotonic: () => now }
    const scheduler = new CatchUpScheduler({ clock, waitForApply: () => undefined })
    for (let n = 0; n < 100; n++) scheduler.requestSlot({ team: 'a', token: 'without memory' }, n)
    const granted = vi.fn()
    void scheduler.requestSlot({ team: 'a', token: 'other' }, 100).mayReserveMemory.promise.then(granted)
    await turn()
    expect(granted).not.toHaveBeenCalled()
    now = 1000
    scheduler.tick()
    await turn()
    expect(granted).toHaveBeenCalled()
  })

  it('pauses during a flush to disk, so that a watch that needs the flushed changes is served next', async () => {
    const scheduler = new CatchUpScheduler({ clock: realClock, waitForApply: () => undefined })
    const served: string[] = []
    const readPage = async (team: string): Promise<void> => {
      const ticket = scheduler.requestSlot({ team, token: team }, 1)
      await ticket.mayReserveMemory.promise
      await scheduler.read(
        ticket,
        async () => served.push(team),
        () => false,
      )
    }
    const flush = passTurns(50)
    scheduler.pauseForFlush(flush)
    await Promise.all([readPage('crowd'), readPage('crowd'), flush.then(() => readPage('new'))])
    expect(served).toEqual(['crowd', 'new', 'crowd'])
  })
})
