// Generates a log, and records its results on a member that applies it in the simplest way: one entry at a
// time, with the default thresholds, and with a flush after each entry.

import assert from 'node:assert/strict'
import type { Entry } from '../../../src/raft/types.ts'
import type { ChangeEvent } from '../../../src/store/model/change.ts'
import type { Command } from '../../../src/store/model/commands.ts'
import { supports } from '../../../src/store/model/features.ts'
import type { AppliedCommand } from '../../../src/store/model/outcomes.ts'
import { StateMachine } from '../../../src/store/state-machine.ts'
import type { Random } from '../../../src/testing/simulator/random.ts'
import type { MemoryState } from '../../../src/testing/simulator/storage/memory-state.ts'
import { batch, bootstrapRecord, entry, memory, tokens } from '../../support/state-fixtures.ts'
import { CommandSource } from './commands.ts'
import type { Cluster } from './member.ts'
import { Scenarios } from './scenarios.ts'
import { concurrentReads, resultOf, textOf, type View, viewOf } from './view.ts'

export type LogPlan = {
  readonly cluster: Cluster
  /**
   * Whether the log consists of scenarios (`scenarios.ts`). If false, it has independent commands on a few
   * keys.
   */
  readonly hasScenarios: boolean
  /** Whether the log is compared with the reference model, which lacks some scenarios. */
  readonly hasModel: boolean
  /**
   * The command version that all members understand at this index. An `expire` activates the rules of that
   * version.
   */
  readonly understood: (index: number) => number
  /**
   * Replaces commands that the other side of a comparison does not accept, or is expected to decide
   * differently.
   */
  readonly adapt: (command: Command) => Command
}

export type PlannedEntry = {
  readonly time: number
  readonly acked: number
  readonly commands: readonly (readonly [number, Command])[]
}

export type SeenEvent = Pick<ChangeEvent, 'revision' | 'store' | 'type'> & {
  readonly key: string
  readonly isPermanent: boolean
} & { readonly text: string }

/** The recorded results of applying one entry. */
export type Observation = {
  readonly applied: readonly AppliedCommand[]
  readonly events: readonly SeenEvent[]
  readonly digest: string
  readonly periodicDigest: StateMachine['periodicDigest']
  readonly concurrentRead: string
  /** Whether the store `default` has a history. */
  readonly hasHistory: boolean
  /**
   * The results of all reads after this entry. Only a few observations have a view, because it takes long to
   * collect.
   */
  readonly view: View | undefined
}

export type RecordedLog = {
  readonly entries: readonly PlannedEntry[]
  /** The observation after each entry, by log index from 0 on. */
  readonly observations: readonly Observation[]
  readonly concurrentRead: keyof typeof concurrentReads
}

export const entriesOfLog = { plain: 24, scenarios: 40 }

export function encodeLog(entries: readonly PlannedEntry[], understood: LogPlan['understood']): Entry[] {
  return entries.map((planned, at) => encodeEntry(planned, at + 1, understood(at + 1)))
}

function encodeEntry({ time, acked, commands }: PlannedEntry, index: number, understood: number): Entry {
  return entry(index, [batch(commands, { acked, understood })], time, { offset: offsetAt(index, understood) })
}

/** The offset of the wall time in an entry. It moves in both directions, by about the logs' short TTLs. */
export function offsetAt(index: number, understood: number): number | undefined {
  return supports(understood, 'entryFormat2') ? [0, 40, -25][Math.floor(index / 7) % 3] : undefined
}

export function seenEventOf(event: ChangeEvent): SeenEvent {
  const { revision, store, type, key, record } = event
  return {
    revision,
    store,
    type,
    key: textOf(key),
    isPermanent: record?.expires === undefined,
    text: textOf(event),
  }
}

export class LogWriter implements AsyncDisposable {
  readonly level: MemoryState
  readonly state: StateMachine
  readonly #plan: LogPlan
  readonly #random: Random
  readonly #entries: PlannedEntry[] = []
  readonly #observations: Observation[] = []
  readonly #commands = new Map<number, Command>()
  readonly #events: SeenEvent[] = []
  readonly #concurrentRead: RecordedLog['concurrentRead']

  private constructor(level: MemoryState, state: StateMachine, plan: LogPlan, random: Random) {
    this.level = level
    this.state = state
    this.#plan = plan
    this.#random = random
    this.#concurrentRead = random.pick(Object.keys(concurrentReads) as RecordedLog['concurrentRead'][])
    state.follow({ onChanges: (events) => this.#events.push(...events.map(seenEventOf)) })
  }

  static async open(plan: LogPlan, random: Random): Promise<LogWriter> {
    const level = await memory()
    const state = await StateMachine.open({ ...plan.cluster, level, onFailure: () => undefined })
    return new LogWriter(level, state, plan, random)
  }

  async write(): Promise<RecordedLog> {
    const { hasScenarios, hasModel } = this.#plan
    const length = hasScenarios ? entriesOfLog.scenarios : entriesOfLog.plain
    await this.#recordObservation([], false)
    for await (const commands of hasScenarios
      ? new Scenarios(this.#random, this.state).all(hasModel)
      : this.#independentCommands()) {
      const applied = await this.#append(commands)
      const isLast = this.#entries.length === length
      await this.#recordObservation(applied, hasScenarios && (isLast || this.#random.happens(0.06)))
      if (isLast) break
    }
    return { entries: this.#entries, observations: this.#observations, concurrentRead: this.#concurrentRead }
  }

  async *#independentCommands(): AsyncGenerator<readonly Command[], void> {
    const target = { state: () => this.state, admin: tokens.admin.hash, store: 'default' }
    const source = new CommandSource(this.#random, target)
    for (;;) {
      const commands: Command[] = []
      for (let left = 1 + this.#random.below(6); left > 0; left--) commands.push(await source.next())
      yield commands
    }
  }

  #append(commands: readonly Command[]): Promise<readonly AppliedCommand[]> {
    const random = this.#random
    const sent = this.#commands
    const acked = Math.max(0, sent.size - 4)
    const numbered: [number, Command][] = []
    for (const command of commands.map(this.#plan.adapt)) {
      // An earlier command is sometimes repeated, as a node does when it does not know whether the leader has
      // the command.
      const earlier = sent.size - random.below(4)
      const repeated = random.happens(0.03) ? sent.get(earlier) : undefined
      if (repeated !== undefined) numbered.push([earlier, repeated])
      sent.set(sent.size + 1, command)
      numbered.push([sent.size, command])
    }
    const time = (this.#entries.at(-1)?.time ?? bootstrapRecord.bootstrappedAt) + random.pick([0, 1, 10, 30])
    const planned = { time, acked, commands: numbered }
    const index = this.#entries.push(planned)
    return this.state.apply([encodeEntry(planned, index, this.#plan.understood(index))])
  }

  async #recordObservation(applied: readonly AppliedCommand[], hasView: boolean): Promise<void> {
    const { state } = this
    assert(
      state.garbage.tombstoneCount <= this.#plan.cluster.limits.tombstones,
      'There are too many tombstones',
    )
    await state.flush()
    this.#observations.push({
      applied,
      events: this.#events.splice(0),
      digest: state.digest.digest,
      periodicDigest: state.periodicDigest,
      concurrentRead: await resultOf(() => concurrentReads[this.#concurrentRead](state)),
      hasHistory: state.catalog.store('default')?.history !== undefined,
      view: hasView ? await viewOf(state, true) : undefined,
    })
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.state.close()
  }
}
