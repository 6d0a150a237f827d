// Admission control: decides when a client's commands are proposed to the log. An expensive command, such as
// a range delete, waits in the admission queue. Later writes of the same session to the same keys wait behind
// that command. All other commands are proposed at once (`safety.md`, rule 22).

import { TrivetError } from '../../protocol/errors.ts'
import type { Clock } from '../../runtime/clock.ts'
import { supports } from '../../store/model/features.ts'
import type { RowNameRange } from '../../store/rows/tombstone.ts'
import type { StateMachine } from '../../store/state-machine.ts'
import { maxPrefetchedRanges } from '../model/peer-messages.ts'
import type { CommandResult, SettledResult, WaitOptions } from '../node-api.ts'
import type { PeerRequest } from '../transport.ts'
import { AdmissionQueue, type ExpensiveCommand } from './admission-queue.ts'
import { SessionOrder } from './session-order.ts'

/**
 * How long an expensive command still counts against the admission limit after it has timed out, in
 * milliseconds. The command may still be in the log, where it causes work. So it counts until this node has
 * caught up with the log, or until this time has passed.
 */
const maxWaitAfterUnknownOutcomeMs = 10_000

/** The encoded commands of one call. A command that could not be encoded is represented by its error. */
export type EncodedCommands = readonly (Uint8Array | TrivetError)[]

export type CommandResults = readonly SettledResult<CommandResult>[]

type AdmissionControlOptions = {
  /** The most commands, and the most bytes, that may wait in the `AdmissionQueue`. */
  readonly maxWaiting: number
  readonly maxBytes: number
  /** Returns the state machine, or undefined while the state is lost. */
  readonly machine: () => StateMachine | undefined
  /** Numbers the commands and sends them to the leader. */
  readonly propose: (commands: EncodedCommands, options: WaitOptions) => Promise<CommandResults>
  /** Waits for a linearizable read barrier (see `NodeApi.barrier`). */
  readonly barrier: (options: WaitOptions) => Promise<void>
  /** Sends a request to all other members. */
  readonly broadcastRequest: (request: PeerRequest) => void
  /**
   * Called before a command enters the queue, to wake an idle replica. The queue checks its commands'
   * deadlines at the replica's ticks, which are rare while the replica is idle.
   */
  readonly onEnqueue: () => void
  readonly clock: Clock
}

export class AdmissionControl {
  readonly #options: AdmissionControlOptions
  readonly #queue: AdmissionQueue
  readonly #sessionOrder: SessionOrder
  #closeError: TrivetError | undefined

  constructor(options: AdmissionControlOptions) {
    const { maxWaiting, maxBytes, machine, clock } = options
    this.#options = options
    this.#queue = new AdmissionQueue({
      maxWaiting,
      maxBytes,
      machine,
      prefetch: (ranges) => this.#prefetch(ranges),
      waitUntilApplied: () => this.#waitUntilApplied(),
      clock,
    })
    this.#sessionOrder = new SessionOrder(clock)
  }

  /** The number of expensive commands that are not proposed yet. */
  get waitingCount(): number {
    return this.#queue.waitingCount
  }

  /**
   * Proposes the commands of one call as soon as they may enter the log. Settles like `NodeApi.executeMany`.
   */
  execute(commands: EncodedCommands, options: WaitOptions): Promise<CommandResults> {
    // Only a call with a single command can be expensive. Calls with several commands contain only plain
    // writes, whose work is proportional to their size.
    const onlyCommand = commands.length === 1 ? commands[0] : undefined
    const expensiveCommand = onlyCommand instanceof Uint8Array ? this.#queue.classify(onlyCommand) : undefined
    if (expensiveCommand === undefined && !this.#sessionOrder.hasEarlierCallInSession(commands))
      return this.#options.propose(commands, options)
    return this.#executeInOrder(commands, expensiveCommand, options)
  }

  /** Call this at every tick of the replica. */
  tick(now: number): void {
    this.#queue.tick(now)
  }

  /** Refuses all commands that are not proposed yet. */
  close(error: TrivetError): void {
    this.#closeError = error
    this.#queue.close(error)
  }

  /**
   * The slow path, for commands that may have to wait: first for earlier writes of their session, then for
   * admission.
   */
  async #executeInOrder(
    commands: EncodedCommands,
    expensiveCommand: ExpensiveCommand | undefined,
    options: WaitOptions,
  ): Promise<CommandResults> {
    const queuePosition = this.#sessionOrder.enter(commands, options)
    const propose = (): Promise<CommandResults> => {
      queuePosition?.leave()
      return this.#options.propose(commands, options)
    }
    try {
      if (queuePosition?.earlierCallsDone !== undefined) await queuePosition.earlierCallsDone
      if (this.#closeError !== undefined) throw this.#closeError
    } catch (error) {
      queuePosition?.leave()
      if (!(error instanceof TrivetError) || options.signal?.aborted === true) throw error
      return commands.map((command) => ({ error: command instanceof Uint8Array ? error : command }))
    }
    if (expensiveCommand === undefined) return propose()
    this.#options.onEnqueue()
    return this.#queue.add(expensiveCommand, propose, options).finally(queuePosition?.leave)
  }

  /**
   * Makes all members read the ranges into their caches. The other members read in parallel with this node,
   * so their responses are not awaited.
   */
  async #prefetch(allRanges: readonly RowNameRange[]): Promise<void> {
    const machine = this.#options.machine()
    if (machine === undefined || !supports(machine.commandVersion, 'tombstones')) return
    const ranges = allRanges.slice(0, maxPrefetchedRanges)
    this.#options.broadcastRequest({ type: 'readAhead', ranges })
    await machine.costs.readAhead(ranges)
  }

  /**
   * Waits until this node has applied the commands that it has proposed. The first barrier gives them time to
   * commit, and the second waits until they are applied here.
   */
  async #waitUntilApplied(): Promise<void> {
    const waitOptions = { deadline: this.#options.clock.monotonic() + maxWaitAfterUnknownOutcomeMs }
    try {
      await this.#options.barrier(waitOptions)
      await this.#options.barrier(waitOptions)
    } catch {
      // The node has stopped or has no leader. The next commands will hit the same error, and report it to
      // their clients.
    }
  }
}
