// The replay test: applies one generated log under several schedules, and requires equal results
// (`safety.md`, rule 21).
//
// Members that agree can all be wrong. So a log is also compared with the reference model, with a member that
// leaves no tombstones, or with a released version.

import assert from 'node:assert/strict'
import { commandVersionOf, encodeCommand } from '../../../src/store/commands/commands.ts'
import type { BootstrapRecord } from '../../../src/store/model/bootstrap-record.ts'
import type { Command } from '../../../src/store/model/commands.ts'
import { commandVersion, featureVersions } from '../../../src/store/model/features.ts'
import { formatLimits, type Limits } from '../../../src/store/model/limits.ts'
import { StateMachine } from '../../../src/store/state-machine.ts'
import { Random } from '../../../src/testing/simulator/random.ts'
import { expectMatchesModel, expectSameOutcomes } from '../../store/model-comparison.ts'
import { Model } from '../../store/reference/state.ts'
import { batch, bootstrapRecord, del, memory } from '../../support/state-fixtures.ts'
import { compare } from './comparison.ts'
import { drawLimits, withCapacityForScenarios, withinModel, withRealLimit } from './limits.ts'
import { encodeLog, entriesOfLog, type LogPlan, LogWriter, offsetAt, type RecordedLog } from './log.ts'
import { type Cluster, Member } from './member.ts'
import { checkRemoval } from './removal.ts'
import { textOf } from './view.ts'

/** The result of one replay. `difference` is undefined if all members agree. */
export type Replayed = {
  readonly difference: string | undefined
  /**
   * For coverage: the type of each outcome or the field or code of its refusal, and each fault that a member
   * went through.
   */
  readonly happened: readonly string[]
  /**
   * Whether the log reaches this limit, which means that an outcome or the state changes when the real limit
   * is used instead.
   */
  readonly reachesLimit: (limit: string) => Promise<boolean>
}

export type Release = {
  readonly Machine: typeof StateMachine
  /** The highest command version that the release understands. */
  readonly version: number
}

/** Replays the log of one seed. A log with an odd seed consists of scenarios. */
export async function replay(seed: number): Promise<Replayed> {
  const random = new Random(Math.imul(seed, 0x9e3779b1))
  const hasScenarios = seed % 2 === 1
  const earlier = hasScenarios ? featureVersions.largeRanges : featureVersions.versionedRules
  const version = random.happens(hasScenarios ? 0.1 : 0.5) ? earlier : commandVersion
  const upgradedAt = version === commandVersion ? 0 : random.below(2 * entriesOfLog.plain)
  // The reference model has no restore, no quotas of users, no history budget, and no purge in several steps.
  const hasModel = hasScenarios && random.happens(0.3)
  const comparesWithoutTombstones = hasScenarios && !hasModel && random.happens(0.7)
  const drawn = drawCluster(random, version, hasScenarios)
  const plan: LogPlan = {
    cluster: hasModel ? { ...drawn, limits: withinModel(drawn.limits) } : drawn,
    hasScenarios,
    hasModel,
    understood: (index) => (index > upgradedAt ? commandVersion : version),
    adapt: (command) => {
      if (hasModel) return typesMissingInModel.includes(command.type) ? del('none') : command
      return comparesWithoutTombstones ? withoutSizesOfHistory(command, drawn.limits) : command
    },
  }
  return recordAndCheck(plan, random, async (writer, recorded, happened) => {
    const log = encodeLog(recorded.entries, plan.understood)
    if (hasModel) await checkModel(plan, recorded, writer.state)
    if (hasScenarios) await checkRemoval(writer, plan.cluster.limits)
    if (comparesWithoutTombstones) {
      const cluster = { ...plan.cluster, limits: { ...plan.cluster.limits, tombstones: 0 } }
      const member = new Member(cluster, new Random(random.below(2 ** 31)), { happened })
      await compare({ member, recorded, log, random, isExact: false })
    }
    for (let left = comparesWithoutTombstones ? 1 : 2; left > 0; left--) {
      const member = new Member(plan.cluster, new Random(random.below(2 ** 31)), { happened })
      await compare({ member, recorded, log, random, isExact: true })
    }
  })
}

/**
 * Replaces commands whose result depends on the size of a history. A history grows when the rows of a deleted
 * range are removed, so with tombstones a trim by size or a purge step may end at another change.
 */
function withoutSizesOfHistory(command: Command, { historyStepChanges }: Limits): Command {
  if (command.type === 'purgeHistory' && historyStepChanges < formatLimits.historyStepChanges)
    return del('none')
  if (command.type === 'trimHistory' && command.maxBytes > 1) return { ...command, maxBytes: 2 ** 40 }
  if (command.type !== 'updateStore' && command.type !== 'updateApp') return command
  return { ...command, changes: { ...command.changes, historyBytes: null } }
}

const typesMissingInModel: readonly Command['type'][] = ['restore', 'limitHistory', 'purgeHistory']

/**
 * Replays a log on the `StateMachine` of a released version. With an even seed both members use the release's
 * rules, as in a mixed cluster, and must have the same rows. With an odd seed the current version uses the
 * newest rules, and clients must see no difference. Before command version 8, a release supports only the
 * real limits.
 */
export async function replayOnRelease(seed: number, { Machine, version }: Release): Promise<Replayed> {
  const random = new Random(Math.imul(seed, 0x9e3779b1))
  const hasScenarios = seed % 8 !== 0
  const isShrunk = version >= featureVersions.historyLimit
  const isExact = seed % 2 === 0 || !isShrunk
  const drawn = drawCluster(random, version, hasScenarios)
  const cluster = isShrunk ? drawn : { ...drawn, limits: formatLimits }
  // No leader proposes a command that a member cannot decode. So such a command is replaced by a `collect`
  // that changes nothing.
  const readable = (command: Command): Command =>
    (commandVersionOf(encodeCommand(command, version)) ?? 0) > version
      ? { type: 'collect', store: 2 ** 30 }
      : command
  const plan: LogPlan = {
    cluster: isExact
      ? cluster
      : { ...cluster, bootstrapRecord: { ...cluster.bootstrapRecord, commandVersion } },
    hasScenarios,
    hasModel: false,
    understood: () => (isExact ? version : commandVersion),
    adapt: (command) => {
      if (isExact) return readable(command)
      return command.type === 'collectRange' ? command : withoutCorrections(readable(command), cluster.limits)
    },
  }
  return recordAndCheck(plan, random, async (_, recorded, happened) => {
    const member = new Member(cluster, new Random(random.below(2 ** 31)), {
      Machine,
      happened,
      upgrades: seed % 4 === 2 && isShrunk,
    })
    const entries = recorded.entries.map((one) => ({
      ...one,
      commands: one.commands.map(([number, command]) => [number, readable(command)] as const),
    }))
    await compare({ member, recorded, log: encodeLog(entries, () => version), random, isExact })
  })
}

/**
 * Replaces the commands that version 9 decides differently on purpose: rotations, and history budgets that
 * depend on the cost of a delete.
 */
function withoutCorrections(command: Command, limits: Limits): Command {
  if (command.type === 'limitHistory' && command.budgetBytes) return { ...command, budgetBytes: 2 ** 30 }
  // From version 12 on, the grants on a dropped store keep its name from being used again.
  if (command.type === 'createStore' && command.definition.name === 'other') return del('none')
  return command.type === 'rotateToken' ? del('none') : withoutSizesOfHistory(command, limits)
}

export function drawCluster(random: Random, commandVersion: number, hasScenarios: boolean): Cluster {
  const history = random.happens(0.65) ? { history: 60_000 } : {}
  const stores = ['default', 'other'].map((name) => ({ name, ...history }))
  const record: BootstrapRecord = { ...bootstrapRecord, stores, commandVersion }
  const limits = drawLimits(random)
  return { bootstrapRecord: record, limits: hasScenarios ? withCapacityForScenarios(limits, random) : limits }
}

async function recordAndCheck(
  plan: LogPlan,
  random: Random,
  check: (writer: LogWriter, recorded: RecordedLog, happened: string[]) => Promise<void>,
): Promise<Replayed> {
  await using writer = await LogWriter.open(plan, random)
  const recorded = await writer.write()
  const applied = recorded.observations.flatMap((observation) => observation.applied)
  const happened: string[] = applied.map(({ outcome }) =>
    outcome.type === 'refused' ? (outcome.field ?? outcome.code) : outcome.type,
  )
  const reachesLimit = async (name: string): Promise<boolean> => {
    const limits = withRealLimit(plan.cluster.limits, name)
    if (textOf(limits) === textOf(plan.cluster.limits)) return false
    const { bootstrapRecord } = plan.cluster
    const state = await StateMachine.open({
      bootstrapRecord,
      limits,
      level: await memory(),
      onFailure: () => {},
    })
    try {
      const found = await state.apply(encodeLog(recorded.entries, plan.understood))
      await state.flush()
      const { digest, periodicDigest } = recorded.observations.at(-1) ?? {}
      return (
        textOf([state.digest.digest, state.periodicDigest, found]) !==
        textOf([digest, periodicDigest, applied])
      )
    } finally {
      await state.close()
    }
  }
  const difference = await check(writer, recorded, happened).then(
    () => undefined,
    (error: Error) => (error instanceof assert.AssertionError ? error.message : error.stack),
  )
  return { difference, happened, reachesLimit }
}

async function checkModel(
  { cluster, understood }: LogPlan,
  recorded: RecordedLog,
  state: StateMachine,
): Promise<void> {
  const model = new Model(cluster.bootstrapRecord, cluster.limits)
  for (const [at, { time, acked, commands }] of recorded.entries.entries()) {
    model.index = at + 1
    model.time = time
    model.offset = offsetAt(at + 1, understood(at + 1)) ?? 0
    const answers = model.applyBatch(batch(commands, { acked, understood: understood(at + 1) }))
    expectSameOutcomes(recorded.observations[at + 1]?.applied ?? [], answers)
  }
  await expectMatchesModel(state, model, 17)
}
