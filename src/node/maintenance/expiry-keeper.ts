// Runs on the leader. It expires what is due by the log's own time, and removes the records of dropped stores (rules 22 and 23).

import type { Logger } from 'pino'
import { TrivetError } from '../../protocol/errors.ts'
import { expireVersion } from '../../store/commands/commands.ts'
import { exactExpiryVersion } from '../../store/commands/expiry.ts'
import type { Command, InternalCommand, StateReader } from '../../store/types.ts'
import type { WaitOptions } from '../node-api.ts'

/** The parts of a replica that are used here. */
type ExpiringReplica = {
  readonly raft: { readonly role: string }
  readonly machine:
    | (Pick<StateReader, 'due' | 'dropped'> & {
        readonly restoreExpiresAt: number | undefined
        readonly commandVersion: number
        hasDueLease(time: number): boolean
      })
    | undefined
  /** Every member understands commands up to this version. */
  readonly commandVersion: number
  /** The log time that an entry would get now. */
  logTime(): number
  execute(command: Command, options: WaitOptions): Promise<unknown>
}

export type ExpiryKeeperOptions = {
  readonly replica: ExpiringReplica
  /** The clock of `performance.now()`. */
  readonly now: () => number
  readonly logger: Logger
}

/** The number of records and tokens in one command. */
const maxDue = 1000

/** The longest time for one command, in milliseconds. */
const timeoutMs = 10_000

export class ExpiryKeeper {
  readonly #options: ExpiryKeeperOptions
  #round: Promise<void> | undefined
  #stopped = false

  constructor(options: ExpiryKeeperOptions) {
    this.#options = options
  }

  /**
   * Call this about every second, and when this node becomes the leader or the members change. Resolves when everything that was due is
   * removed, or when that is not possible now. Never rejects.
   */
  async tick(): Promise<void> {
    if (this.#round !== undefined || !this.#leads) return
    this.#round = this.#goRound()
    await this.#round
    this.#round = undefined
  }

  /** Resolves when nothing is read or proposed any more. The replica must be stopped before. */
  async stop(): Promise<void> {
    this.#stopped = true
    await this.#round
  }

  get #leads(): boolean {
    return !this.#stopped && this.#options.replica.raft.role === 'leader'
  }

  /** Runs one command after the other, until there is nothing to do. If one fails, the next round tries again. */
  async #goRound(): Promise<void> {
    const { replica, now, logger } = this.#options
    try {
      for (let command = await this.#next(); command !== undefined; command = await this.#next()) {
        await replica.execute(command, { deadline: now() + timeoutMs })
        // The command was not full, so everything that was due is removed. Whatever became due since can wait for the next round.
        if (command.type === 'expire' && command.records.length + command.tokens.length < maxDue) break
      }
    } catch (error) {
      if (error instanceof TrivetError) logger.debug({ err: error }, 'could not remove expired keys yet')
      else logger.warn({ err: error }, 'could not read which keys have expired')
    }
  }

  async #next(): Promise<InternalCommand | undefined> {
    const { replica } = this.#options
    const { machine } = replica
    if (machine === undefined || !this.#leads) return undefined
    const logTime = replica.logTime()
    const { records, tokens } = await machine.due(logTime, maxDue)
    // This ends a restore that has waited too long for its next step: the log time of the entry is enough.
    const over = machine.restoreExpiresAt !== undefined && machine.restoreExpiresAt <= logTime
    // The first command of a version puts the rules of that version in force.
    const version = expireVersion(replica.commandVersion)
    const isNew = version >= exactExpiryVersion && version > machine.commandVersion
    if (over || isNew || machine.hasDueLease(logTime) || records.length + tokens.length > 0)
      return { type: 'expire', records, tokens }
    const [store] = machine.dropped()
    return store === undefined ? undefined : { type: 'collect', store }
  }
}
