// Runs the simulator with six busy clients on three keys, and with frequent faults. `TRIVET_SEEDS=300` runs
// more seeds, and `TRIVET_SEED` runs one.

import { afterAll, describe, expect, it } from 'vitest'
import type { Focus } from './plan.ts'
import { type Report, unjudged } from './run.ts'
import { runSeed, seedsFrom } from './seeds.ts'

const faults = [
  'isolate',
  'one-way cut',
  'depose',
  'heal links',
  'weather',
  'stall',
  'break connection',
  'transfer',
  'crash',
  'power loss',
  'power loss of all',
]

const busy = {
  nodes: 3,
  spares: 0,
  electionMs: 150,
  heartbeatMs: 30,
  delay: { min: 0, max: 1 },
  keys: ['a', 'b', 'c'],
  counters: [],
  ttls: [],
  transactions: false,
  scripts: false,
  past: false,
  leases: false,
  tenants: false,
  maxStales: [],
  thinkTimeMs: 0,
  faultPhaseMs: 1500,
  betweenFaultsMs: 80,
  faultsDuringBootstrap: false,
  wipesMostDisks: false,
  losesMachines: false,
  incident: undefined,
  livenessTest: undefined,
  answersAfterHealing: 100,
} satisfies Focus['plan']

function seeds(count: number): readonly number[] {
  const { TRIVET_SEED: one, TRIVET_SEEDS: wanted = count } = process.env
  return one === undefined ? seedsFrom(1, Number(wanted)) : [Number(one)]
}

/** Runs a seed, and expects that no invariant is violated and that the checker can decide the history. */
async function passing(seed: number, plan: Focus['plan'], only = faults): Promise<Report['counts']> {
  const { violation, lastLines, counts } = await runSeed(seed, {
    focus: { faults: only, plan: { ...busy, ...plan } },
  })
  expect(violation, lastLines.join('\n')).toBeUndefined()
  expect(counts.get(unjudged)).toBeUndefined()
  return counts
}

describe('nodes under faults', () => {
  it.each(seeds(8))(
    'busy clients see a linearizable history under faults, and the replicas converge (seed %i)',
    async (seed) => {
      await passing(seed, {
        nodes: seed % 4 === 0 ? 5 : 3,
        clients: 6,
        retryingClients: { session: 0, key: 0 },
        timeoutsMs: [30, 100, 400, 400],
      })
    },
  )
})

describe('clients that retry ordered batches', () => {
  it.each(seeds(4))(
    'writes of every kind take effect once and in order (seed %i) (rule 16)',
    async (seed) => {
      // These faults make nodes send batches again, and leave the cluster a leader for most of the time.
      const only = seed % 4 === 0 ? faults : ['transfer', 'break connection', 'depose', 'heal links']
      const plan = {
        batches: true,
        clients: 1,
        retryingClients: { session: 0, key: 0 },
        thinkTimeMs: 20,
        faultPhaseMs: 6000,
        delay: { min: 5, max: 15 },
        betweenFaultsMs: 120,
        answersAfterHealing: 20,
        upgradeAfter: seed % 2 === 0 ? 0.7 : undefined,
      }
      const counts = await passing(900 + seed, plan, only)
      expect(counts.get('replayed writes of batches')).toBeGreaterThan(0)
    },
  )
})

describe('clients that retry forever', () => {
  let replays = 0

  it.each(seeds(4))(
    'a client that retries forever learns the outcome of every write, and each write takes effect once (seed %i) (rule 18)',
    async (seed) => {
      const counts = await passing(500 + seed, {
        clients: 0,
        retryingClients: { session: 6, key: 0 },
        tries: Number.POSITIVE_INFINITY,
        timeoutsMs: [5, 15, 30, 100, 400],
      })
      expect([counts.get('writes given up'), counts.get('sessions ended')]).toEqual([0, 0])
      replays += counts.get('answered from memory: by session') ?? 0
    },
  )

  afterAll(() => {
    // If no write had been retried and deduplicated, the test would have proved nothing.
    expect(replays).toBeGreaterThan(0)
  })
})
