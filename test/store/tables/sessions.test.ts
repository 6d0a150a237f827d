// Tests how sessions count against the limits. The counts decide refusals in the log, so they must be the
// same after a restart.

import { expect, it } from 'vitest'
import { outcomeSize } from '../../../src/store/commands/outcome-bytes.ts'
import { formatLimits } from '../../../src/store/model/limits.ts'
import type { Outcome } from '../../../src/store/model/outcomes.ts'
import { Sessions } from '../../../src/store/tables/sessions.ts'

const client = { owner: { identity: 'app', team: 'team' }, hasTeamLimits: true }
const outcome: Outcome = { type: 'set', revision: 1, created: true, changed: true }
const idle = 'i'.repeat(22)
const busy = 'b'.repeat(22)
const at = (time: number) => ({ time, index: time, position: 0 })

/** Writes without acknowledging until a write is refused, and returns the number of accepted writes. */
function fill(sessions: Sessions, session: string, time: number): number {
  for (let seq = 1; ; seq++) {
    const write = { type: 'session', session, seq, acked: 0 } as const
    if (sessions.recall(client, write, at(time)) !== undefined) return seq - 1
    sessions.remember(write, outcome)
  }
}

it.each([
  { tokenWrites: 20 },
  { tokenOutcomeBytes: 200 },
  { teamSessionBytes: 1024 + 20 * (64 + outcomeSize(outcome)) },
])(
  'an expired session no longer counts toward the limits on sessions, even after a restart (rule 18): %o',
  (limit) => {
    const limits = { ...formatLimits, ...limit }
    const running = new Sessions(limits)
    const restarted = new Sessions(limits)
    const fresh = new Sessions(limits)
    running.open(client, idle, at(1))
    running.open(client, busy, at(2))
    expect(fill(running, idle, 3)).toBeGreaterThan(0)
    expect(fill(running, busy, 4)).toBe(0)
    for (const { key, value } of running.takeDirtyRows()) restarted.load(key, value as Uint8Array)
    fresh.open(client, busy, at(2))
    const capacity = fill(fresh, busy, 4)
    for (const sessions of [running, restarted]) {
      expect(fill(sessions, busy, 4)).toBe(0)
      sessions.advanceTime(3 + limits.sessionMs)
      expect(fill(sessions, busy, 3 + limits.sessionMs)).toBe(capacity)
    }
  },
)
