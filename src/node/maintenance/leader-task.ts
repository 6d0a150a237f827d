// The base class of the background tasks in which the leader proposes commands by itself. A task runs one
// round at a time, and the next round retries whatever has failed.

import { TrivetError } from '../../protocol/errors.ts'
import type { Command } from '../../store/model/commands.ts'
import type { NodeContext } from '../context.ts'
import type { WaitOptions } from '../node-api.ts'

export type LeaderTaskOptions<Result = unknown> = Pick<NodeContext, 'clock' | 'logger'> & {
  readonly replica: {
    readonly raft: { readonly role: string }
    execute(command: Command, options: WaitOptions): Promise<Result>
  }
}

/** The timeout of one proposed command, in milliseconds. */
export const proposalTimeoutMs = 10_000

export abstract class LeaderTask<Options extends LeaderTaskOptions> {
  protected readonly options: Options
  #runningRound: Promise<void> | undefined
  #isStopped = false

  constructor(options: Options) {
    this.options = options
  }

  /** Does one round of the task's work. It is called on followers too, so it must check `isLeader`. */
  protected abstract runRound(): Promise<void>

  /**
   * Returns the log message for a round that has failed. `isRefusal` is true if the cluster refused a
   * command.
   */
  protected abstract failureMessage(isRefusal: boolean): string

  /**
   * Starts a round, unless one is running. Call this about every second. Resolves when the round has ended or
   * failed, and never rejects.
   */
  async tick(): Promise<void> {
    if (this.#runningRound !== undefined) return
    this.#runningRound = this.runRound().catch((err: unknown) => {
      const isRefusal = err instanceof TrivetError
      this.options.logger[isRefusal ? 'debug' : 'warn']({ err }, this.failureMessage(isRefusal))
    })
    await this.#runningRound
    this.#runningRound = undefined
  }

  /** Resolves when the task no longer reads or proposes anything. Stop the replica first. */
  async stop(): Promise<void> {
    this.#isStopped = true
    await this.#runningRound
  }

  protected get isLeader(): boolean {
    return !this.#isStopped && this.options.replica.raft.role === 'leader'
  }

  protected propose<Result>(this: LeaderTask<LeaderTaskOptions<Result>>, command: Command): Promise<Result> {
    return this.options.replica.execute(command, {
      deadline: this.options.clock.monotonic() + proposalTimeoutMs,
    })
  }
}
