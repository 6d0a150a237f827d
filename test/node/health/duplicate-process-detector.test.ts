// Tests when a process concludes that another process is the leader with its key. A wrong conclusion stops a
// healthy node.

import { expect, it } from 'vitest'
import { DuplicateProcessDetector } from '../../../src/node/health/duplicate-process-detector.ts'
import type { Role } from '../../../src/raft/types.ts'
import { realClock } from '../../../src/runtime/clock.ts'

type Reports = {
  readonly everyMs?: number
  /** The leader of term 5, according to the members' reports. */
  readonly reported?: string
  /** If defined, the reports come from a read replica that reconnects at this interval. */
  readonly replicaConnectsEveryMs?: number
  /** The number of read replicas that connect and report in rotation. */
  readonly replicas?: number
}

/**
 * Returns whether the process n1 stops within `seconds` of reports. `before` is its Raft status at its last
 * tick.
 */
function stopsAfter(
  seconds: number,
  before: { role: Role; term: number; leader?: string },
  { everyMs = 500, reported = 'n1', replicaConnectsEveryMs, replicas = 1 }: Reports = {},
): boolean {
  let now = 0
  let hasStopped = false
  const raft = { leader: undefined, ...before }
  const detector = new DuplicateProcessDetector({
    self: 'peer',
    name: () => 'n1',
    clock: { ...realClock, monotonic: () => now },
    electionMs: 1000,
    raft,
    onFatal: () => (hasStopped = true),
  })
  detector.tick()
  raft.role = 'follower'
  const report = { leader: reported, term: 5 }
  for (; now <= seconds * 1000; now += everyMs) {
    if (replicaConnectsEveryMs === undefined) detector.onStatus(report)
    else {
      const replica = `r${Math.floor(now / replicaConnectsEveryMs) % replicas}`
      if (now % replicaConnectsEveryMs === 0) detector.onConnected(replica)
      detector.onNonVoterStatus(replica, { ...report, commitIndex: now })
    }
  }
  return hasStopped
}

it('stops a follower that members keep naming as their leader, because a second process must be using its identity', () => {
  expect(stopsAfter(4, { role: 'follower', term: 5 })).toBe(true)
  expect(stopsAfter(4, { role: 'leader', term: 4 })).toBe(true)
})

it('does not stop a restarted leader as a duplicate process just because members briefly still name it as their leader', () => {
  expect(stopsAfter(3.5, { role: 'follower', term: 5 })).toBe(false)
  expect(stopsAfter(60, { role: 'follower', term: 5 }, { everyMs: 60_000 })).toBe(false)
})

it("detects a second process with this node's identity, even if only a read replica names this follower as its leader", () => {
  expect(stopsAfter(4, { role: 'follower', term: 5 }, { replicaConnectsEveryMs: 500 })).toBe(true)
})

it("does not stop a restarted leader as a duplicate process because of one read replica's outdated reports on one connection", () => {
  expect(stopsAfter(60, { role: 'follower', term: 5 }, { replicaConnectsEveryMs: 3_600_000 })).toBe(false)
})

it('does not stop a former leader as a duplicate process when members name it as the leader of a term that it did lead', () => {
  expect(stopsAfter(60, { role: 'leader', term: 5 })).toBe(false)
})

it("does not suspect a second process with this node's identity if this node or its peers follow another leader", () => {
  expect(stopsAfter(60, { role: 'follower', term: 6, leader: 'n2' })).toBe(false)
  expect(stopsAfter(60, { role: 'follower', term: 5 }, { reported: 'n2' })).toBe(false)
})

it('does not stop a restarted leader as a duplicate process when many read replicas reconnect and still name it as leader', () => {
  const reports = { replicaConnectsEveryMs: 2000, replicas: 10 }
  expect(stopsAfter(19, { role: 'follower', term: 5 }, reports)).toBe(false)
})

it("detects a second process with this node's identity when several read replicas keep naming this follower as their leader", () => {
  const reports = { replicaConnectsEveryMs: 500, replicas: 3 }
  expect(stopsAfter(5, { role: 'follower', term: 5 }, reports)).toBe(true)
})
