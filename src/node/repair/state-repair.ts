// Gets a usable state back after the state machine has failed (`safety.md`, rules 8 and 9).
//
// A failed read only suggests corruption. So the node closes the state, reopens it, and verifies all rows. If
// the state passes, the node keeps it. Otherwise the state is quarantined, and replayed from the log or
// fetched from another member. While no member has a state to send, the node rechecks the quarantined state
// from time to time.

import type { Alarm } from '../../protocol/alarms.ts'
import { assert } from '../../raft/assert.ts'
import { Mutex } from '../../runtime/mutex.ts'
import type { StateMachine } from '../../store/state-machine.ts'
import type { NodeContext } from '../context.ts'
import { logEvents } from '../model/log-events.ts'
import type { Replica } from '../replica/replica.ts'
import type { CorruptionEvidence } from '../storage/quarantine-record.ts'
import type { IntactState, StateOpenResult } from '../storage/state-directories.ts'
import type { Storage } from '../storage/storage.ts'

type StateRepairOptions = NodeContext & {
  readonly storage: Storage
  readonly replica: Replica
  /**
   * Pauses all snapshot transfers before a repair step. Resolves when no snapshot is being sent, received or
   * installed. No new snapshot is received until the repair has ended.
   */
  readonly pauseSnapshots: () => Promise<void>
  readonly resumeSnapshots: () => void
  /** Whether another member can send this node a usable snapshot. */
  readonly hasSnapshotSource: () => boolean
  /** Offers a state to the Raft core. Resolves when the core has installed or declined it. */
  readonly offerToRaft: (state: IntactState) => Promise<unknown>
  /** Called with the reason why the node does not serve. */
  readonly onStateClosed: (why: Alarm) => void
  readonly onStateOpened: (machine: StateMachine) => void
}

/**
 * Why a state cannot be used as it is: suspected corruption, a disk error, or a digest that differs from the
 * majority's.
 */
export type StateFault = { readonly type: 'corrupt' | 'disk' | 'diverged'; readonly why: string }

/** The range of the pause between attempts to reopen a state after a disk error, in milliseconds. */
const reopenPauseMs = { min: 100, max: 5000 } as const

/**
 * The range of the pause before a quarantined state is checked again, in milliseconds. The pause doubles each
 * time.
 */
const recheckPauseMs = { min: 2000, max: 300_000 } as const

/**
 * A read error that a full check does not confirm counts as a false alarm. If the same error recurs within
 * this many milliseconds, the repair treats it as real corruption.
 */
const repeatedErrorWindowMs = 3_600_000

export class StateRepair {
  readonly #options: StateRepairOptions
  readonly #abortController = new AbortController()
  readonly #stopRequested = Promise.withResolvers<void>()
  /** Serializes the steps of repairs. */
  readonly #mutex = new Mutex()
  #pendingRepairStepCount = 0
  /** The last suspected corruption that a recheck did not confirm. */
  #lastUnconfirmedCorruption: { readonly why: string; readonly at: number } | undefined
  /** Whether LevelDB's tables were compacted after the last fault, to free disk space. */
  #hasCompactedAfterLastFault = false
  /**
   * When to check this node's corrupt (quarantined) data again. Defined only while no member can send a
   * snapshot to replace that data.
   */
  #quarantineRecheck: { readonly since: number; readonly pauseMs: number } | undefined

  constructor(options: StateRepairOptions) {
    this.#options = options
  }

  get isRunning(): boolean {
    return this.#pendingRepairStepCount > 0
  }

  /** Stops serving and applying at once, and starts the repair. */
  begin(fault: StateFault): void {
    const { storage, replica, onStateClosed } = this.#options
    const { type, why } = fault
    replica.loseState()
    onStateClosed(
      type === 'disk'
        ? { problem: 'other', text: `its state could not be written to the disk: ${why}` }
        : { problem: 'repairing', text: `its state is being checked: ${why}` },
    )
    this.#enqueueStep(async () => {
      // The state machine may be closed already, if a second fault was reported during the repair of the
      // first.
      if (storage.logAndState === undefined) return
      if (type === 'diverged') await this.#quarantine(why, 'diverged')
      else await this.#recheckOrQuarantine(fault)
    })
  }

  /** Call this about every second. */
  tick(): void {
    const { storage, hasSnapshotSource, clock } = this.#options
    if (this.isRunning) return
    if (storage.logOnly?.evidence !== 'confirmed' || hasSnapshotSource()) {
      this.#quarantineRecheck = undefined
      return
    }
    this.#quarantineRecheck ??= { since: clock.monotonic(), pauseMs: recheckPauseMs.min }
    const { since, pauseMs } = this.#quarantineRecheck
    if (clock.monotonic() - since < pauseMs) return
    this.#enqueueStep(async () => {
      await this.#recheckQuarantined()
      this.#quarantineRecheck = {
        since: clock.monotonic(),
        pauseMs: Math.min(2 * pauseMs, recheckPauseMs.max),
      }
    })
  }

  /** Stops the repair, and resolves when it no longer reads or writes anything. */
  async stop(): Promise<void> {
    this.#abortController.abort()
    this.#stopRequested.resolve()
    await this.#mutex.idle
  }

  #enqueueStep(step: () => Promise<void>): void {
    const { replica, pauseSnapshots, resumeSnapshots, onFatal } = this.#options
    const { signal } = this.#abortController
    this.#pendingRepairStepCount += 1
    void this.#mutex.run(async () => {
      try {
        await pauseSnapshots()
        // Skip the step if a snapshot that was being installed has replaced the state.
        if (replica.status.isStateLost) await step()
        this.#pendingRepairStepCount -= 1
        resumeSnapshots()
      } catch (error) {
        if (!signal.aborted) onFatal(error)
      }
    })
  }

  async #recheckOrQuarantine({ type, why }: StateFault): Promise<void> {
    const { storage, replica, offerToRaft, onStateOpened, clock, logger } = this.#options
    // If the same read error has come back although the last check found nothing, rebuild LevelDB by copying
    // its rows to a new directory. The check covers only replicated rows, so the corruption may be in local
    // data, such as the changes kept for watches. The copy leaves out that data.
    const isRepeatedError =
      this.#lastUnconfirmedCorruption?.why === why &&
      clock.monotonic() - this.#lastUnconfirmedCorruption.at < repeatedErrorWindowMs
    const state = await this.#recheck(isRepeatedError ? why : undefined)
    if (state.type === 'corrupt') return this.#quarantine(state.why, 'confirmed')
    const { machine, name } = state
    const { lastApplied } = machine
    if (type === 'corrupt') {
      this.#lastUnconfirmedCorruption = { why, at: clock.monotonic() }
      logger.warn({ why }, 'suspected corruption was not confirmed')
    }
    logger.info({ event: logEvents.stateReopened, lastApplied }, 'the state was opened again')
    // After a disk error, compact LevelDB in case the disk is full. Skip the compaction if the previous
    // repair has just tried it. A compaction needs space itself, so it may have caused this error.
    this.#hasCompactedAfterLastFault = type === 'disk' && !this.#hasCompactedAfterLastFault
    if (this.#hasCompactedAfterLastFault) await machine.reclaimSpace(this.#abortController.signal)
    // The Raft core can simply resume only if the reopened data is as the core remembers it. Otherwise
    // install the data like a snapshot. That is needed if the data has moved to another directory, or if the
    // failed apply call had already written some of its entries.
    if (name !== storage.logAndState?.wal.base.directory || lastApplied > replica.status.appliedIndex) {
      await offerToRaft(state)
      return
    }
    storage.resumeWithState(machine)
    replica.regainState(machine)
    onStateOpened(machine)
    await storage.recordRowsVerified()
  }

  /**
   * Rechecks the state, and retries after disk errors without a limit, because an operator may free disk
   * space or fix the hardware.
   */
  async #recheck(knownCorruption: string | undefined): Promise<StateOpenResult> {
    const { storage, clock, logger } = this.#options
    const { signal } = this.#abortController
    for (let waitMs: number = reopenPauseMs.min; ; waitMs = Math.min(2 * waitMs, reopenPauseMs.max)) {
      signal.throwIfAborted()
      try {
        return await storage.recheckState({ signal, knownCorruption })
      } catch (error) {
        signal.throwIfAborted()
        logger.warn({ err: error }, 'the state could not be opened again yet')
        await Promise.race([clock.sleep(waitMs), this.#stopRequested.promise])
      }
    }
  }

  /**
   * Sets the corrupt data aside (quarantine), and gets new data. If the Raft log still has all entries since
   * the bootstrap, the node replays it. Otherwise it needs a snapshot from another member.
   */
  async #quarantine(why: string, evidence: CorruptionEvidence): Promise<void> {
    const { storage, offerToRaft, onStateClosed, logger } = this.#options
    onStateClosed({ problem: 'repairing', text: `its state is being repaired: ${why}` })
    await storage.quarantineState(why, evidence)
    logger.error({ event: logEvents.stateCorrupt, why }, 'the state is corrupt and being replaced')
    const logBase = storage.logOnly?.wal.base
    assert(logBase !== undefined, 'the log stays open when the state is lost')
    if (logBase.index > 0) return
    const directory = await storage.nextStateDirectory()
    await offerToRaft(
      await storage.openSnapshot(directory, await storage.stateDirectories.openLevel(directory)),
    )
  }

  async #recheckQuarantined(): Promise<void> {
    const { storage, offerToRaft, onStateClosed, logger } = this.#options
    const { signal } = this.#abortController
    const state = await storage
      .recheckState({ signal, hasNoSnapshotSource: true })
      .catch((error: unknown) => {
        signal.throwIfAborted()
        logger.warn({ err: error }, 'the corrupt state could not be checked again yet')
      })
    if (state?.type === 'intact') {
      logger.warn('no member has a state to send, and the quarantined state passes its check now')
      await offerToRaft(state)
    } else if (state?.type === 'corrupt') {
      onStateClosed({
        problem: 'no-snapshot-source',
        text: `its state is being repaired, and no member has one to send (see \`trivet recover --salvage\`): ${state.why}`,
      })
    }
  }
}
