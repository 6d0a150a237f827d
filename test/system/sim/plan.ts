// The plan that a seed determines before a run begins: the size and speed of the cluster, its clients, and
// its faults.

import { defaultThresholds, formatLimits, type LimitsAndThresholds } from '../../../src/store/model/limits.ts'
import type { ValueLimits } from '../../../src/store/values/value-level.ts'
import type { WatchLogLimits } from '../../../src/store/watch-log/watch-log.ts'
import { Random } from '../../../src/testing/simulator/random.ts'
import { drawLimits, drawThresholds } from '../replay/limits.ts'
import { incidents, type Shape } from './faults/incidents.ts'
import { livenessTestNames } from './faults/liveness-tests.ts'
import { mishaps } from './faults/mishaps.ts'

export type Plan = {
  /** The number of nodes that bootstrap the cluster. */
  readonly nodes: number
  /** The number of additional empty machines, which can become members later. */
  readonly spares: number
  readonly heartbeatMs: number
  readonly electionMs: number
  /** The latency of messages while there is no network fault, in milliseconds. */
  readonly delay: { readonly min: number; readonly max: number }
  readonly reconnectDelay: number
  /**
   * The limits of value files. They are so small that files fill up, become garbage and are collected many
   * times in a run.
   */
  readonly values: ValueLimits
  readonly watchLog: WatchLogLimits
  /**
   * The size limit of the in-memory overlay. With a small limit, apply waits for batches, and does not load
   * values that are only deleted or renewed.
   */
  readonly overlayBytes: number
  /** The limits and thresholds of apply. */
  readonly sizes: LimitsAndThresholds
  /** The size of a log segment. It is so small that a run fills several segments. */
  readonly segmentBytes: number
  readonly clients: number
  /**
   * The numbers of additional clients that retry unanswered writes: those that use sessions, and those that
   * use idempotency keys.
   */
  readonly retryingClients: { readonly session: number; readonly key: number }
  readonly keys: readonly string[]
  /** The keys that clients only increment. */
  readonly counters: readonly string[]
  /** The TTLs that clients choose from, in milliseconds. If the list is empty, keys never expire. */
  readonly ttls: readonly number[]
  /** Whether clients change several keys in one transaction. */
  readonly transactions: boolean
  /** Whether additional clients run scripts. */
  readonly scripts: boolean
  /** Whether the store keeps a history, which additional clients read. */
  readonly past: boolean
  /** Whether additional clients use leases, in a store with quotas. */
  readonly leases: boolean
  /** Whether additional clients send commands of all types, with all limits made tiny. */
  readonly tenants: boolean
  /** Whether additional clients send ordered batches. They need steady clocks, and the usual limits. */
  readonly batches?: boolean
  /** For each of these `maxStale` bounds, in milliseconds, one additional client reads with that bound. */
  readonly maxStales: readonly number[]
  /** The timeouts of clients, in milliseconds. Each call picks one at random. */
  readonly timeoutsMs: readonly number[]
  /** A retrying client gives up on a write after this many attempts. */
  readonly tries: number
  /** The number of calls on `keys` that must succeed after the cluster is healed. */
  readonly answersAfterHealing: number
  /** The longest pause of a client between two calls, in milliseconds. */
  readonly thinkTimeMs: number
  /**
   * The duration of the fault phase, in milliseconds. `betweenFaultsMs` is the average time between two
   * faults.
   */
  readonly faultPhaseMs: number
  readonly betweenFaultsMs: number
  /**
   * How far the initiator's clock is ahead during the bootstrap, in milliseconds. All other clocks are
   * correct.
   */
  readonly initiatorAhead: number
  /**
   * Whether most disks are wiped at the end of the fault phase. The cluster then needs its operator, and must
   * give no wrong answers in the meantime. It applies only to clusters with more than two nodes.
   */
  readonly wipesMostDisks: boolean
  /** Whether even a majority may lose its logs. The cluster then needs its operator. */
  readonly mayLoseMajority: boolean
  /** Whether some members, possibly a majority, are permanently lost when the fault phase ends. */
  readonly losesMachines: boolean
  /** The name of the incident in `incidents.ts` or `mishaps.ts` that ends the run. */
  readonly incident: string | undefined
  /**
   * The numbers of voters and read replicas for the incident. If undefined, the incident hits the members
   * that the faults have left.
   */
  readonly shape: Shape | undefined
  /** How long the operator waits before it diagnoses a cluster that does not serve, in milliseconds. */
  readonly operatorMs: number
  /**
   * Whether faults are also injected right when a node starts, becomes ready or changes the membership, and
   * not only at random times.
   */
  readonly injectsAtEvents: boolean
  /**
   * If set, the cluster begins at an old command version, with logs that no configuration names. It may rise
   * after this fraction of the fault phase.
   */
  readonly upgradeAfter: number | undefined
  /**
   * If set, the nodes hold an upgrade for this fraction of the fault phase. Above 1, they hold it until the
   * end of the run.
   */
  readonly upgradeHeldFor: number | undefined
  /** Whether faults also occur while the cluster is being bootstrapped. */
  readonly faultsDuringBootstrap: boolean
  /**
   * The name of the test in `liveness-tests.ts` that the healed cluster must pass. Few seeds have one,
   * because these tests are slow.
   */
  readonly livenessTest: string | undefined
  /**
   * Returns a multiplier for the frequency of a fault. Each seed disables many faults, so that the others
   * occur close together.
   */
  readonly faultFrequency: (fault: string) => number
}

/** Overrides parts of the plan that a seed would otherwise decide. */
export type Focus = {
  /** The names of the only faults that may occur. */
  readonly faults?: readonly string[]
  readonly plan?: Partial<Omit<Plan, 'faultFrequency'>>
}

/** The cluster shapes for incidents. With one or two voters, a single data fault costs the quorum. */
const shapes: readonly Shape[] = [
  { voters: 1, replicas: 1 },
  { voters: 1, replicas: 2 },
  { voters: 2, replicas: 0 },
  { voters: 2, replicas: 1 },
  { voters: 3, replicas: 0 },
  { voters: 3, replicas: 1 },
]

export function planOf(seed: number, focus: Focus = {}): Plan {
  const random = new Random(Math.imul(seed, 0x27d4eb2f) ^ 0x165667b1)
  const electionMs = random.pick([100, 150, 150, 250])
  const frequencies = new Map<string, number>()
  const retryingClients = new Random(seed ^ nameHash('stubborn'))
  const ttls = new Random(seed ^ nameHash('ttls'))
  const counters = new Random(seed ^ nameHash('counters'))
  const livenessTests = new Random(seed ^ nameHash('trials'))
  const upgrade = new Random(seed ^ nameHash('upgrade'))
  const values = new Random(seed ^ nameHash('values'))
  const operator = new Random(Math.imul(seed, 0x2c1b3c6d) ^ nameHash('operator'))
  const mishapRandom = new Random(Math.imul(seed, 0x2c1b3c6d) ^ nameHash('mishap'))
  const mishap = mishapRandom.happens(0.2) ? mishapRandom.pick([...mishaps.keys()]) : undefined
  const tenants = focus.plan?.tenants ?? new Random(seed ^ nameHash('tenants')).happens(0.25)
  const plan = {
    nodes: random.pick([1, 2, 3, 3, 3, 3, 3, 4, 5, 5]),
    spares: new Random(seed ^ nameHash('spares')).pick([0, 0, 1, 2]),
    heartbeatMs: Math.round(electionMs / random.pick([5, 7])),
    electionMs,
    delay: random.pick([
      { min: 0, max: 1 },
      { min: 0.2, max: 3 },
      { min: 5, max: 15 },
    ]),
    reconnectDelay: random.pick([2, 20, 100]),
    // The rows of most clients have about 40 bytes, so with a limit of 38 a key moves between LevelDB and
    // value files.
    values: { largeBytes: values.pick([38, 128, 128]), fullBytes: values.pick([512, 2048, 4096]) },
    watchLog: { ageMs: values.pick([200, 1000, 600_000]), bytes: values.pick([2048, 8192]) },
    overlayBytes: values.pick([4096, 2 ** 20]),
    sizes: drawSizes(new Random(seed ^ nameHash('sizes')), tenants),
    tenants,
    segmentBytes: 4096,
    clients: 1 + random.below(4),
    // Tenant runs have no retrying clients. A write that is retried after its session or idempotency key has
    // expired is a new write, which a history cannot represent.
    retryingClients: tenants
      ? { session: 0, key: 0 }
      : { session: retryingClients.pick([0, 1, 1, 2]), key: retryingClients.pick([0, 1]) },
    keys: ['a', 'b', 'c', 'd', 'e'].slice(0, 1 + random.below(5)),
    transactions: new Random(seed ^ nameHash('transactions')).happens(0.5),
    leases: new Random(seed ^ nameHash('leases')).happens(0.25),
    scripts: new Random(seed ^ nameHash('programs')).happens(0.35),
    maxStales: new Random(seed ^ nameHash('max stale')).pick([[], [], [40], [150]]),
    past: new Random(seed ^ nameHash('past')).happens(0.3),
    counters: ['n', 'm'].slice(0, counters.pick([0, 1, 1, 2])),
    // Expired keys are deleted about once a second. So clients often renew a short-lived key after the leader
    // has found it due.
    ttls: ttls.pick([[], [10, 40], [20, 60, 200], [150, 1000, 60_000]]),
    timeoutsMs: random.pick([
      [30, 100, 400],
      [400, 1500],
      [100, 400, 3000],
    ]),
    tries: 30,
    answersAfterHealing: 0,
    thinkTimeMs: random.pick([5, 20, 60, 150]),
    faultPhaseMs: 4000 + random.below(6000),
    betweenFaultsMs: random.pick([60, 200, 200, 500]),
    initiatorAhead: new Random(seed ^ nameHash('founder ahead')).pick([0, 0, 3_600_000]),
    faultsDuringBootstrap: random.happens(0.2),
    wipesMostDisks: random.happens(0.06),
    mayLoseMajority: false,
    losesMachines: operator.happens(0.1),
    incident: operator.happens(0.4) ? operator.pick([...incidents.keys()]) : mishap,
    shape: operator.happens(0.85) ? operator.pick(shapes) : undefined,
    operatorMs: operator.pick([100, 1000, 3000]),
    injectsAtEvents: false,
    upgradeAfter: upgrade.happens(0.15) ? upgrade.next() * 0.7 : undefined,
    upgradeHeldFor: operator.happens(0.15) ? operator.pick([0.2, 0.5, 0.8, 2]) : undefined,
    livenessTest: livenessTests.happens(0.2) ? livenessTests.pick(livenessTestNames) : undefined,
  }
  const swarm = focus.faults === undefined && focus.plan === undefined ? swarmOf(seed) : undefined
  const faultFrequency = (fault: string): number => {
    if (focus.faults !== undefined) return focus.faults.includes(fault) ? 1 : 0
    if (swarm !== undefined) return swarm.frequencies.get(fault) ?? 0
    let known = frequencies.get(fault)
    if (known === undefined) {
      // Each fault's frequency is seeded by its name, so that adding a fault does not change the existing
      // ones.
      const own = new Random(seed ^ nameHash(fault))
      known = own.pick([0, 0, 1, 1, 3])
      frequencies.set(fault, known)
    }
    return known
  }
  return withoutImpossibleHold({ ...plan, ...swarm?.plan, ...focus.plan, faultFrequency })
}

/** The faults that change a member's data, identity or time. */
const dataFaults = [
  'older copy',
  'older copy',
  'declared restore',
  'emptied directory',
  'lost log',
  'bit flip in log',
  'garbled entry',
  'stale count',
]

/** The faults that make members fall behind, or change the leader. */
const disruptions = [
  'stop who has the last write',
  'stop who has the last write',
  'crash',
  'isolate',
  'depose',
  'one-way cut',
  'split',
  'transfer',
  'freeze',
  'slow disk',
  'clock jump',
  'clocks set while all are down',
  'replace member',
  'remove member',
  'hasty resends',
]

/**
 * Swarm testing: two seeds in five have few clients and only a few kinds of faults, which therefore overlap
 * again and again. A bug that needs three kinds at once would hardly ever show if all fifty kinds were
 * active.
 */
function swarmOf(
  seed: number,
): { readonly plan: Focus['plan']; readonly frequencies: ReadonlyMap<string, number> } | undefined {
  const random = new Random(Math.imul(seed, 0x2545f491) ^ nameHash('swarm'))
  if (!random.happens(0.4)) return undefined
  const frequencies = new Map([
    ['heal links', 0.25],
    ['crash', 0.25],
  ])
  for (const fault of random.shuffled(dataFaults).slice(0, 1 + random.below(2))) frequencies.set(fault, 2)
  for (const fault of random.shuffled(disruptions).slice(0, 2 + random.below(3))) frequencies.set(fault, 1)
  // A read replica stays a learner for longer, so more members can miss its promotion.
  for (const fault of random.pick([['add member'], ['add read replica', 'promote read replica']])) {
    frequencies.set(fault, fault === 'promote read replica' ? 4 : 1)
  }
  const nodes = random.pick([1, 3, 3, 3, 3, 5])
  const plan = {
    nodes,
    spares: nodes === 1 ? 2 : random.pick([0, nodes === 3 ? 2 : 1]),
    clients: 2,
    thinkTimeMs: random.pick([30, 100]),
    retryingClients: { session: 0, key: 0 },
    timeoutsMs: [100, 400],
    leases: false,
    scripts: false,
    past: false,
    tenants: false,
    sizes: drawSizes(random, false),
    faultPhaseMs: 8000 + random.below(6000),
    betweenFaultsMs: random.pick([100, 200, 400]),
    wipesMostDisks: false,
    livenessTest: undefined,
    mayLoseMajority: random.happens(0.15),
    injectsAtEvents: random.happens(0.5),
  }
  return { plan, frequencies }
}

/**
 * Draws the limits of the state. Without tenant clients, it shrinks only the limits that cannot make other
 * clients fail.
 */
function drawSizes(random: Random, tenants: boolean): LimitsAndThresholds {
  const all = drawLimits(random)
  const { rangeKeys, timelineChunkBytes, historyStepChanges, historyStepBytes } = all
  const some = { ...formatLimits, rangeKeys, timelineChunkBytes, historyStepChanges, historyStepBytes }
  const digestInterval = random.pick([16, 64, formatLimits.digestInterval])
  const thresholds = { ...drawThresholds(random), digestPeriodMs: defaultThresholds.digestPeriodMs }
  return { limits: { ...(tenants ? all : some), digestInterval }, thresholds }
}

function nameHash(name: string): number {
  let hash = 0x811c9dc5
  for (const character of name) hash = Math.imul(hash ^ (character.codePointAt(0) ?? 0), 0x01000193)
  return hash
}

/** A node refuses to hold an upgrade from an old command version, so no plan has both. */
function withoutImpossibleHold(plan: Plan): Plan {
  return plan.upgradeAfter === undefined ? plan : { ...plan, upgradeHeldFor: undefined }
}
