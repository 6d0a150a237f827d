// Draws very small limits and thresholds, so that a log with a few keys reaches them all the time.

import {
  defaultThresholds,
  formatLimits,
  type Limits,
  type Thresholds,
} from '../../../src/store/model/limits.ts'
import type { Random } from '../../../src/testing/simulator/random.ts'

/**
 * The values to draw from for each limit or threshold. A new limit or threshold does not compile until it has
 * choices.
 */
type LimitChoices<Table> = {
  readonly [Name in keyof Table]: Table[Name] extends number ? readonly number[] : LimitChoices<Table[Name]>
}

const smallCounts = [1, 2, 2, 3, 3, 4, 5, 8]
const tinyCounts = [1, 1, 2, 3]
const bytes = [64, 128, 256, 512, 1024, 2048, 4096, 8192]
const keyBytes = [4, 8, 16, 32]
const valueBytes = [64, 256, 1024]
const ms = [20, 100, 400]

const limitChoices: LimitChoices<Omit<Limits, 'tokenLazySessions' | 'tombstoneGaps'>> = {
  // This limit is not smaller, because a log in which every transaction is refused would test nothing.
  operations: [4, 6],
  rangeKeys: smallCounts,
  rangeKeyBytes: keyBytes,
  smallRangeKeys: [0, ...tinyCounts],
  smallRangeBytes: [1, 64, 2048],
  tombstones: tinyCounts,
  readBytes: valueBytes,
  listedKeys: tinyCounts,
  collectedKeys: tinyCounts,
  collectedBytes: [1, 64, 4096],
  tokens: [1, 2, 3, 5],
  clusterTokens: [3, 5, 6],
  tokenSecrets: [2, 3],
  ruleLogins: [1, 2],
  clusterLogins: [1, 2],
  teamGrantBytes: [100, 200, 400],
  clusterGrantBytes: [200, 400, 600],
  sessionMs: ms,
  tokenSessions: tinyCounts,
  sessionWrites: smallCounts,
  tokenWrites: smallCounts,
  sessionOutcomeBytes: [16, 64, 256],
  tokenOutcomeBytes: [8, 32],
  teamSessionBytes: [600, 1200],
  clusterSessionBytes: [600, 1200, 2400],
  idempotencyMs: ms,
  tokenIdempotencyKeys: smallCounts,
  teamIdempotencyKeys: [0, 1, 2],
  clusterIdempotencyKeys: smallCounts,
  forgottenPerEntry: [1],
  auditPoolBytes: [512, 1024],
  auditAccountBytes: [512, 1024],
  timelineChunkBytes: valueBytes,
  historyStepChanges: tinyCounts,
  historyStepBytes: valueBytes,
  lockKeys: [0, 1],
  lockBytes: [0, 64],
  stores: [2, 3, 4],
  apps: [0, 1, 1],
  // Half of the logs keep the real interval and so have no periodic digest, because taking a digest first
  // finishes all pending work.
  digestInterval: [2, 7, formatLimits.digestInterval],
  leases: {
    'keys of a lease': smallCounts,
    'leases of a token': tinyCounts,
    'leased keys of a token': smallCounts,
    'leased key bytes of a token': keyBytes,
    'leased value bytes of a token': bytes,
    'leases of the cluster': tinyCounts,
    'leased keys of the cluster': [0, ...tinyCounts],
    'leased key bytes of the cluster': keyBytes,
    'leased value bytes of the cluster': bytes,
  },
}

type DependentThreshold = 'prefixUsageBytes' | 'digestPeriodMs' | 'keyIndexLeafKeys' | 'keyIndexUnflushedRows'

const thresholdChoices: LimitChoices<Omit<Thresholds, DependentThreshold>> = {
  groupKeys: smallCounts,
  groupBytes: bytes,
  readKeys: smallCounts,
  readBytes: bytes,
  syncReadKeys: smallCounts,
  warmReadKeys: smallCounts,
  eagerValueBytes: bytes,
  tombstoneSurvivors: [0, 1, 3, 1000],
  listedUnwritten: [0, ...smallCounts],
  keyIndexBytes: [0, 1500, 4000, 20_000, 1_000_000],
  admittedRows: [2, 8, 50, 200],
  admittedBytes: bytes,
  recordsPerStep: smallCounts,
  cachedRows: smallCounts,
}

export function drawLimits(random: Random): Limits {
  // These limits follow others, because a further draw would change the run of every recorded seed.
  const { tokenLazySessions: _, tombstoneGaps: __, ...independent } = formatLimits
  const limits = drawShrunk(independent, limitChoices, random)
  return { ...limits, tokenLazySessions: limits.tokenSessions + 1, tombstoneGaps: limits.tombstones - 1 }
}

/** Raises the limits that would otherwise refuse most commands of `scenarios.ts`. */
export function withCapacityForScenarios(limits: Limits, random: Random): Limits {
  const wider = {
    tombstones: random.pick([1, 2, 4, 16]),
    smallRangeKeys: random.pick([0, 1, 3, 6]),
    rangeKeys: random.pick([7, 20, 1000, 1000]),
    rangeKeyBytes: random.pick([60, 1000, 1000]),
  }
  const { tokens, clusterTokens, teamGrantBytes, clusterGrantBytes, stores, apps } = formatLimits
  const steps = random.happens(0.5)
    ? formatLimits
    : { ...limits, historyStepChanges: random.pick(tinyCounts) }
  return {
    ...limits,
    ...wider,
    historyStepChanges: steps.historyStepChanges,
    historyStepBytes: steps.historyStepBytes,
    ...{ tokens, clusterTokens, teamGrantBytes, clusterGrantBytes, stores, apps },
    leases: random.happens(0.7) ? leases : limits.leases,
  }
}

/**
 * Resets the limits that the reference model treats differently. The model evicts no audit entries, counts an
 * idempotency key even if its refusal is not kept, and reports another `readBytes` limit.
 */
export function withinModel(limits: Limits): Limits {
  return limitNames
    .filter((name) => /audit|IdempotencyKeys|readBytes/.test(name))
    .reduce(withRealLimit, limits)
}

export function drawThresholds(random: Random): Thresholds {
  // These thresholds follow others, for the same reason as in `drawLimits`.
  const {
    prefixUsageBytes: _,
    keyIndexLeafKeys: __,
    keyIndexUnflushedRows: ___,
    digestPeriodMs,
    ...independent
  } = defaultThresholds
  const thresholds = drawShrunk(independent, thresholdChoices, random)
  return {
    ...thresholds,
    keyIndexLeafKeys: thresholds.recordsPerStep,
    keyIndexUnflushedRows: 4 * thresholds.listedUnwritten,
    prefixUsageBytes: 100 * thresholds.cachedRows,
    // Some members take almost no timed digests, because taking a digest first finishes all pending work.
    digestPeriodMs: thresholds.readKeys % 2 === 0 ? digestPeriodMs : Number.POSITIVE_INFINITY,
  }
}

/**
 * Draws a small value for each limit. One in four keeps its real value, so that it does not always hide the
 * limits that are checked after it.
 */
function drawShrunk<Table extends object>(table: Table, choices: LimitChoices<Table>, random: Random): Table {
  const entries = Object.entries(table).map(([name, value]) => {
    const own: unknown = Reflect.get(choices, name)
    if (!Array.isArray(own)) return [name, drawShrunk<object>(value, own as object, random)]
    return [name, random.happens(0.25) ? value : random.pick(own)]
  })
  return Object.fromEntries(entries)
}

const { leases, ...others } = formatLimits

export const limitNames: readonly string[] = [...Object.keys(others), ...Object.keys(leases)]

/** Returns the same limits, except that the named limit has its real value. */
export function withRealLimit(limits: Limits, name: string): Limits {
  return name in leases
    ? { ...limits, leases: { ...limits.leases, [name]: Reflect.get(leases, name) } }
    : { ...limits, [name]: Reflect.get(others, name) }
}
