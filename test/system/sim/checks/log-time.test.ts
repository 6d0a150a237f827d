// Pins what the check of the log time forgives, because a run that it wrongly passes shows nothing.

import { expect, it } from 'vitest'
import { encodeEntryData } from '../../../../src/store/commands/entry-data.ts'
import { LogTimeCheck } from './log-time.ts'

const hour = 3_600_000

/** Three voters. n1 has committed an entry without lag in term 1, and a second has passed since. */
function afterFirstTerm({ clockOffsetMs = 0, hasOffsets = true } = {}) {
  const world = { now: 0, wallClock: 100 * hour }
  const check = new LogTimeCheck(world)
  const machineOf = (peer: string) => ({ peer, voter: true, process: {}, clockOffsetMs })
  const machines = [machineOf('n1'), machineOf('n2'), machineOf('n3')] as const
  type Machine = (typeof machines)[number]
  let index = 0
  const tell = (from: Machine, to: Machine, leads?: number) => {
    const clock = world.wallClock + from.clockOffsetMs
    const status =
      leads === undefined
        ? ({ role: 'follower', term: 0, clock } as const)
        : ({ role: 'leader', term: leads, timeTerm: leads, clock } as const)
    check.sent(from, status, machines)
    check.received(to, from.peer, status)
  }
  const propose = (leader: Machine, term: number, aheadMs: number) => {
    const position = { index: ++index, term }
    const layout = hasOffsets
      ? ({ format: 2, position, offsets: { offset: 0, maxOffset: 0 } } as const)
      : ({ format: 1 } as const)
    const data = encodeEntryData({ time: world.wallClock + aheadMs, batches: [] }, layout)
    check.proposed(leader, { type: 'commands', ...position, data }, machines)
    return position
  }
  const commit = (leader: Machine, term: number, aheadMs: number) =>
    check.committed(propose(leader, term, aheadMs))
  const restart = (restarted: readonly Machine[], offsetMs: number) => {
    for (const machine of restarted) Object.assign(machine, { process: {}, clockOffsetMs: offsetMs })
  }
  const [n1, n2, n3] = machines
  tell(n2, n1)
  tell(n1, n2, 1)
  tell(n1, n3, 1)
  commit(n1, 1, 0)
  world.now += 1000
  world.wallClock += 1000
  return { n1, n2, n3, tell, propose, commit, restart }
}

it('small falls of the lag add up', () => {
  const { n1, commit } = afterFirstTerm()
  expect(commit(n1, 1, 2)).toBeUndefined()
  expect(commit(n1, 1, 3)).toBe('3/1 cuts the TTLs by 3 ms, and the clocks explain 0 ms')
})

it('an entry that is never committed cuts no TTL', () => {
  const { n1, n2, propose, commit } = afterFirstTerm()
  propose(n1, 1, hour)
  expect(commit(n2, 2, 0)).toBeUndefined()
})

it.each([
  { aheadMs: hour, isForgiven: true },
  { aheadMs: hour + 3, isForgiven: false },
])('a start from clocks that were set an hour forward may gain $aheadMs ms: $isForgiven', (row) => {
  const { n1, n2, tell, commit, restart } = afterFirstTerm()
  restart([n1, n2], hour)
  tell(n2, n1)
  expect(commit(n1, 2, row.aheadMs) === undefined).toBe(row.isForgiven)
})

it('a start from the clocks gains nothing by one wrong clock', () => {
  const { n1, n2, tell, commit, restart } = afterFirstTerm()
  restart([n1], hour)
  restart([n2], 0)
  tell(n2, n1)
  expect(commit(n1, 2, hour)).toBeDefined()
})

it.each([true, false])('an earlier step is forgiven only if entries cannot record it: %s', (hasOffsets) => {
  const { n1, n2, tell, commit, restart } = afterFirstTerm({ clockOffsetMs: hour, hasOffsets })
  restart([n1, n2], hour)
  tell(n2, n1)
  expect(commit(n1, 2, hour) === undefined).toBe(!hasOffsets)
})

it('a leader has no excuse if it hears a process that must have a count, and reports none', () => {
  const { n1, n2, n3, tell, commit, restart } = afterFirstTerm()
  restart([n1, n2], hour)
  tell(n2, n1)
  tell(n3, n1)
  expect(commit(n1, 2, hour)).toBeDefined()
})

it.each([false, true])('a leader inherits an excuse, unless it hears a right count too: %s', (hearsN3) => {
  const { n1, n2, n3, tell, commit, restart } = afterFirstTerm()
  restart([n1, n2], hour)
  tell(n2, n1)
  tell(n1, n2, 2)
  if (hearsN3) tell(n3, n2)
  expect(commit(n2, 3, hour) === undefined).toBe(!hearsN3)
})
