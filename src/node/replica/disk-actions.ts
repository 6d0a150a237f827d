// Performs the Raft core's actions that wait for a disk (save, apply, install and fetch), and reports each
// completion to the core.

import { assert } from '../../raft/assert.ts'
import { entryBytes } from '../../raft/log.ts'
import type { SaveAction } from '../../raft/outbox.ts'
import type { Raft } from '../../raft/raft.ts'
import type { ApplyAction, FetchAction, InstallAction } from '../../raft/state-feed.ts'
import type { Clock } from '../../runtime/clock.ts'
import { requireIntactEntries } from '../../store/commands/entry-check.ts'
import type { StateMachine } from '../../store/state-machine.ts'
import type { WritePhaseStopwatch } from '../writes/stopwatch.ts'
import type { AppliedCommands, WriteOutcomes } from '../writes/write-outcomes.ts'
import type { DiskMeter } from './disk-meter.ts'
import type { ReplicaOptions } from './replica-options.ts'

type DiskActionsOptions = Pick<ReplicaOptions, 'wal' | 'machine' | 'installSnapshot'> & {
  readonly raft: Pick<Raft, 'advance' | 'fetched' | 'role'>
  readonly clock: Pick<Clock, 'turn'>
  readonly meter: DiskMeter
  readonly stopwatch: WritePhaseStopwatch
  readonly outcomes: WriteOutcomes
  /** See `ReplicaOptions.onApplied`. It is called even after `stop`. */
  readonly onApplied: ReplicaOptions['onApplied']
  /** Called after the core has learned that the state machine has advanced. */
  readonly onStateAdvanced: () => void
  /** Called after a finished action was reported to the core, which may then have new actions. */
  readonly onActionDone: () => void
  /** Called at once when an invariant is violated. A disk failure rejects the action's promise instead. */
  readonly onFatal: (error: unknown) => void
}

/**
 * Runs the disk actions of the Raft core, with one save at a time. After `stop` it reports no completions to
 * the core. It also does not report an apply whose state machine was replaced meanwhile.
 */
export class DiskActions {
  readonly #options: DiskActionsOptions
  #machine: StateMachine | undefined
  #isSaving = false
  #isStopped = false

  constructor(options: DiskActionsOptions) {
    this.#options = options
    this.#machine = options.machine
  }

  /** The state machine, or undefined while the state is lost. */
  get machine(): StateMachine | undefined {
    return this.#machine
  }

  get isSaving(): boolean {
    return this.#isSaving
  }

  /**
   * Switches to another state machine. An apply that is still running on the previous one is not reported to
   * the core.
   */
  replaceMachine(machine: StateMachine | undefined): void {
    this.#machine = machine
  }

  /** Stops reporting to the core. A running action may still finish on the disk. */
  stop(): void {
    this.#isStopped = true
  }

  /**
   * Records in the write-ahead log that its last append was durable, unless a save is running (see
   * `Wal.confirmTail`).
   */
  async confirmTail(): Promise<void> {
    if (!this.#isStopped && !this.#isSaving) await this.#options.wal.confirmTail()
  }

  /**
   * Writes entries, term and vote to the log. If this rejects, the content of the disk is unknown, so the
   * node must send no more votes or acknowledgements (rule 1).
   */
  async save(action: SaveAction): Promise<void> {
    const { wal, raft, meter, stopwatch } = this.#options
    const { hardState, entries } = action
    assert(!this.#isSaving, 'one save at a time')
    this.#isSaving = true
    meter.beginSave(entries.reduce((sum, entry) => sum + entryBytes(entry), 0))
    stopwatch.recordAppended(entries)
    await wal.append(hardState === undefined ? { entries } : { hardState, entries })
    this.#isSaving = false
    meter.endSave()
    this.#reportToCore(() => {
      stopwatch.recordSaved(entries)
      raft.advance(action)
    })
  }

  /**
   * Rejects if an entry is garbled, and then applies none of the entries. The next start reads them from the
   * log on disk (rule 2).
   */
  async apply(action: ApplyAction): Promise<void> {
    const { raft, clock, stopwatch, outcomes, onApplied, onStateAdvanced, onFatal } = this.#options
    const machine = this.#machine
    assert(machine !== undefined, 'entries are applied only while a state machine exists')
    if (raft.role === 'follower') {
      // The leader waits for a follower's response and its save. Both begin in microtasks, which apply would delay.
      await clock.turn()
      if (this.#isStopped || this.#machine !== machine) return
    }
    requireIntactEntries(action.entries)
    let appliedCommands: AppliedCommands
    try {
      appliedCommands = await machine.apply(action.entries, (id) => outcomes.hasWaitingClient(id))
    } catch (error) {
      // If the state machine itself has failed, it has already notified the node, which repairs it. Any other
      // error is fatal.
      if (machine.failure === undefined && this.#machine === machine) onFatal(error)
      return
    }
    onApplied?.(appliedCommands)
    if (this.#machine !== machine) return
    this.#reportToCore(() => {
      stopwatch.recordApplied()
      outcomes.deliver(appliedCommands, machine.revision)
      raft.advance(action)
      onStateAdvanced()
    })
  }

  /**
   * Installs a snapshot. If this rejects, it is unknown whether the log on disk has switched to the snapshot.
   * The node finds that out when it restarts.
   */
  async install(action: InstallAction): Promise<void> {
    const { installSnapshot, raft, onStateAdvanced } = this.#options
    const machine = await installSnapshot(action.base)
    this.#reportToCore(() => {
      this.#machine = machine
      raft.advance(action)
      onStateAdvanced()
    })
  }

  async fetch(action: FetchAction): Promise<void> {
    const { wal, raft } = this.#options
    const entries = await wal.read(action)
    this.#reportToCore(() => raft.fetched(action, entries))
  }

  /**
   * Reports a finished action to the core. An error thrown by the core is a violated invariant, and stops the
   * node.
   */
  #reportToCore(report: () => void): void {
    if (this.#isStopped) return
    try {
      report()
      this.#options.onActionDone()
    } catch (error) {
      this.#options.onFatal(error)
    }
  }
}
