// When a leader gives its time to entries and reads (rule 23).

import { expect, it } from 'vitest'
import { ClusterTime } from '../../../src/node/time/cluster-time.ts'
import { LeaderClock } from '../../../src/node/time/leader-clock.ts'
import type { Role } from '../../../src/raft/types.ts'
import { realClock } from '../../../src/runtime/clock.ts'
import { noClocks } from '../../../src/store/model/times.ts'

/** A sole voter that has just won term 2. Its state has applied only entries of term 1. */
function setUp(commandVersion = 12) {
  const raft = { role: 'leader' as Role, term: 2, log: { commitIndex: 9 } }
  const state = { commandVersion, lastAppliedTerm: 1, time: 1000, clocks: noClocks }
  const machine = { wall: 5000, isStateLost: false }
  const events: string[] = []
  const clock = new LeaderClock({
    raft,
    clusterTime: new ClusterTime({
      self: 'a',
      clock: { ...realClock, sinceBoot: () => 0, wall: () => machine.wall },
      logger: { info: () => undefined },
      members: () => [{ peer: 'a', id: 'a', http: '', p2p: '', voter: true, since: 0, commandVersion }],
    }),
    machine: () => (machine.isStateLost ? undefined : state),
    answer: ({ to, id, position: { index } }, time) =>
      void events.push(`${to} ${id}: index ${index} at ${time}`),
    onCounting: () => void events.push('counting'),
    onEntryDue: () => void events.push('entry due'),
  })
  const applyOwnEntry = () => {
    state.lastAppliedTerm = raft.term
    clock.advance()
  }
  return { raft, state, machine, events, clock, applyOwnEntry }
}

it("holds only each member's last read until an entry of its term is applied (rule 23) (rule 25)", () => {
  const { events, clock, applyOwnEntry } = setUp()
  for (let id = 1; id <= 100; id++)
    for (const to of 'ab') clock.onReadConfirmed({ to, id, position: { index: 8, term: 2 } })
  clock.advance()
  expect([clock.isStarting, clock.isIdle, clock.time, events]).toEqual([true, false, undefined, []])
  applyOwnEntry()
  expect(events).toEqual(['counting', 'a 100: index 8 at 5000', 'b 100: index 8 at 5000'])
  expect([clock.isStarting, clock.isIdle, clock.time]).toEqual([false, true, 5000])
})

it.each([{ role: 'follower' }, { term: 3 }] as const)(
  'drops the reads that it holds after a change to %o',
  (change) => {
    const { raft, events, clock, applyOwnEntry } = setUp()
    clock.onReadConfirmed({ to: 'b', id: 1, position: { index: 8, term: 2 } })
    Object.assign(raft, change)
    applyOwnEntry()
    expect([clock.isIdle, events.filter((event) => event !== 'counting')]).toEqual([true, []])
  },
)

it('answers no read until its state has the offset, and then names an index that has it (rule 23)', () => {
  const { raft, state, machine, events, clock, applyOwnEntry } = setUp()
  applyOwnEntry()
  clock.onReadConfirmed({ to: 'b', id: 1, position: { index: 8, term: 2 } })
  machine.wall += 60_000
  clock.onReadConfirmed({ to: 'b', id: 2, position: { index: 9, term: 2 } })
  expect(events.splice(0)).toEqual(['counting', 'b 1: index 8 at 5000', 'entry due'])
  raft.log.commitIndex = 10
  state.clocks = { term: 2, maxOffset: 60_000, offsets: { offset: 60_000, earlier: [] } }
  clock.advance()
  expect(events).toEqual(['b 2: index 10 at 5000'])
})

it('names an index that has the offset also for a read that was asked for before it moved (rule 23)', () => {
  const { raft, state, machine, events, clock, applyOwnEntry } = setUp()
  applyOwnEntry()
  machine.wall += 60_000
  raft.log.commitIndex = 10
  state.clocks = { term: 2, maxOffset: 60_000, offsets: { offset: 60_000, earlier: [] } }
  clock.advance()
  clock.onReadConfirmed({ to: 'b', id: 1, position: { index: 9, term: 2 } })
  raft.log.commitIndex = 12
  clock.onReadConfirmed({ to: 'c', id: 1, position: { index: 9, term: 2 } })
  clock.onReadConfirmed({ to: 'b', id: 2, position: { index: 11, term: 2 } })
  expect(events.slice(1)).toEqual(['b 1: index 10 at 5000', 'c 1: index 10 at 5000', 'b 2: index 11 at 5000'])
})

it('has no offsets until its state has version 12, and keeps them when the state is lost (rule 21)', () => {
  const { state, machine, events, clock, applyOwnEntry } = setUp(11)
  applyOwnEntry()
  machine.wall += 120_000
  clock.onReadConfirmed({ to: 'b', id: 1, position: { index: 8, term: 2 } })
  expect([clock.nextOffsets(), clock.isEntryDue, events.at(-1)]).toEqual([
    undefined,
    false,
    'b 1: index 8 at 5000',
  ])
  state.commandVersion = 12
  clock.advance()
  expect(clock.isEntryDue).toBe(true)
  machine.isStateLost = true
  clock.advance()
  expect(clock.nextOffsets()).toEqual({ offset: 120_000, maxOffset: 120_000 })
})
