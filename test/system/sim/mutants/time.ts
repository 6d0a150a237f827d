// Planted bugs in the count of the log time, and in the offset of the wall time (rule 23).

import { type Mutant, mutantOf, withFaults } from './mutant.ts'

const file = 'node/time/cluster-time.ts'

/** Few calls, and time between two faults for a leader to log a step of the clocks. */
const quiet = {
  clients: 1,
  thinkTimeMs: 100,
  retryingClients: { session: 0, key: 0 },
  faultPhaseMs: 8000,
  betweenFaultsMs: 500,
}

export const time: readonly Mutant[] = [
  // ── the count ──────────────────────────────────────────────────────────────────────────────────────────────────
  {
    name: 'counts the log time by its wall clock',
    edits: [
      { file, find: 'time - this.#options.clock.sinceBoot()', replace: 'time - this.#options.clock.wall()' },
      {
        file,
        find: 'origin + this.#options.clock.sinceBoot()',
        replace: 'origin + this.#options.clock.wall()',
      },
    ],
    focus: withFaults(['clock jump'], quiet),
  },
  mutantOf(
    'counts the log time before it has applied an entry of its term',
    'node/time/leader-clock.ts',
    'state?.lastAppliedTerm === raft.term',
    'state !== undefined',
    withFaults(['clock jump', 'power loss of all', 'stale count'], quiet),
  ),
  mutantOf(
    'continues the log time from a count of too old a term',
    file,
    'count.term >= clocks.term',
    'true',
    withFaults(['stale count'], quiet),
  ),
  mutantOf(
    'takes the log time from the clocks although it hears a count',
    file,
    'counts.length === 0 ? timeByClocks',
    'this.count === undefined ? timeByClocks',
    withFaults(['clock jump', 'stale count'], quiet),
  ),
  mutantOf(
    'takes the log time from the clocks although it has a count',
    file,
    'counts.length === 0 ? timeByClocks',
    'true ? timeByClocks',
    withFaults(['clock jump', 'transfer'], { ...quiet, betweenFaultsMs: 200 }),
  ),
  mutantOf(
    'starts the log time from the clocks without maxOffset',
    file,
    'median - clocks.maxOffset',
    'median - clocks.offsets.offset',
    withFaults(['clock jump', 'crash of all'], quiet),
  ),
  // ── the offset ─────────────────────────────────────────────────────────────────────────────────────────────────
  mutantOf(
    'never moves the offset of the wall time',
    file,
    'const hasMoved = ',
    'const hasMoved = false && ',
    withFaults([], { ...quiet, faultPhaseMs: 500 }),
  ),
  mutantOf(
    'stores an absolute expiry without the offset',
    'store/model/times.ts',
    'storableExpiry(expires - offset)',
    'storableExpiry(expires)',
    withFaults(['clock jump'], { ...quiet, nodes: 1, tenants: true }),
  ),
  // ── the first log time ─────────────────────────────────────────────────────────────────────────────────────────
  mutantOf(
    "founds a cluster by the founder's clock alone",
    'node/members/bootstrap-protocol.ts',
    'return options.clock.wall() + (medianOf([0, ...clockOffsets]) ?? 0)',
    'return options.clock.wall()',
    withFaults([], { initiatorAhead: 3_600_000, faultsDuringBootstrap: false }),
  ),
]
