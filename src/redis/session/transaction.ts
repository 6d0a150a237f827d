// MULTI, EXEC and WATCH for one connection.
//
// The queued commands that use keys run as one script. The other queued commands need the connection, so they
// run on this thread after the script has succeeded.

import { unpooledCopy } from '../../runtime/bytes.ts'
import { realClock } from '../../runtime/clock.ts'
import { SharedTimeSlice } from '../../runtime/yielding.ts'
import { maxScriptKeys } from '../../store/model/bounds.ts'
import { parseDatabaseNumber } from '../commands/arguments.ts'
import type { Command } from '../commands/command.ts'
import { commandOf } from '../commands/table.ts'
import { type Args, argOverheadBytes } from '../resp/command-reader.ts'
import { errorReply, RedisError } from '../resp/errors.ts'
import { encodeReply, nullArray, okReply, type RedisReply } from '../resp/reply.ts'
import type { Login } from '../thread-state.ts'
import type { Client } from './client.ts'
import { executeCommands, isPlainRead, WatchFailedError } from './execute.ts'
import { WatchedKeys } from './watched-keys.ts'

export const queuedReply: RedisReply = { status: 'QUEUED' }

/** The most bytes that `MULTI` queues, because a larger transaction does not fit into the log. */
export const maxQueuedBytes = 64 * 1024 * 1024
/**
 * Each queued byte counts this many times in the memory budget, because the whole transaction is copied at
 * each step on its way to the state machine.
 */
const copiesPerQueuedByte = 4
/** The most bytes in one transaction for the replies of commands without keys, such as `INFO`. */
const maxKeylessReplyBytes = 8 * 1024 * 1024

const multiCommand = commandOf('MULTI')
const execCommand = commandOf('EXEC')

function runsInTransactionScript({ name, spec }: Command): boolean {
  return spec.access !== undefined || name === 'SCRIPT|LOAD'
}

export class Transaction {
  readonly #client: Client
  /** The commands that were queued since `MULTI`. Undefined outside a transaction. */
  #queuedCommands: Command[] | undefined
  #queuedBytes = 0
  #isAborted = false
  #watchedKeys: WatchedKeys | undefined
  /** Whether the last `EXEC` found that a watched key had changed. */
  #hadWatchConflict = false

  constructor(client: Client) {
    this.#client = client
  }

  get isOpen(): boolean {
    return this.#queuedCommands !== undefined
  }

  get isWatching(): boolean {
    return this.#watchedKeys !== undefined
  }

  /** The memory needed to execute the queued commands, in bytes. */
  get memoryCostBytes(): number {
    return copiesPerQueuedByte * this.#queuedBytes
  }

  begin(): RedisReply {
    if (this.isOpen) throw new RedisError('ERR MULTI calls can not be nested')
    this.#queuedCommands = []
    return okReply
  }

  /** Queues a command for `EXEC`. If it throws `RedisError`, the caller must call `abort`. */
  queue(command: Command): RedisReply {
    if (command.spec.behaviorInMulti === 'refused')
      throw new RedisError('ERR Command not allowed inside a transaction')
    if (this.#isAborted) return queuedReply
    this.#queuedBytes += command.args.reduce((sum, arg) => sum + argOverheadBytes + arg.length, 0)
    if (this.#queuedCommands?.length === maxScriptKeys || this.#queuedBytes > maxQueuedBytes)
      throw new RedisError(
        `UNSUPPORTED A MULTI must have at most ${maxScriptKeys} commands and ${maxQueuedBytes} bytes`,
      )
    // Copy the arguments, because they are views of the receive buffer and would retain all of it.
    this.#queuedCommands?.push({ ...command, args: command.args.map(unpooledCopy) })
    return queuedReply
  }

  /** Makes `EXEC` fail, because a command could not be queued. */
  abort(): void {
    if (!this.isOpen) return
    this.#isAborted = true
    this.#queuedCommands = []
    this.#queuedBytes = 0
  }

  discard(): RedisReply {
    if (!this.isOpen) throw new RedisError('ERR DISCARD without MULTI')
    this.reset()
    return okReply
  }

  reset(): void {
    this.#queuedCommands = undefined
    this.#queuedBytes = 0
    this.#isAborted = false
    this.#watchedKeys = undefined
    this.#client.memory.retain('watched keys', 0)
  }

  async watch(keys: Args): Promise<RedisReply> {
    if (this.isOpen) throw new RedisError('ERR WATCH inside MULTI is not allowed')
    this.#watchedKeys ??= new WatchedKeys(this.#client)
    await this.#watchedKeys.add(keys)
    return okReply
  }

  /**
   * Executes `UNWATCH`, with a workaround for the Spin framework. When a watched key has changed, `EXEC`
   * replies with null, which Spin mistakes for success. Spin then sends `UNWATCH` with a key, which no other
   * client does. That command returns an error after a failed `EXEC`, so that Spin notices the conflict.
   */
  unwatch([key]: Args): RedisReply {
    this.reset()
    if (key !== undefined && this.#hadWatchConflict)
      throw new RedisError('ERR The key has changed: nothing was written')
    return okReply
  }

  /** Executes `EXEC`. The callback `handleCommand` executes each queued command that needs the connection. */
  async exec(handleCommand: (command: Command) => Promise<RedisReply>): Promise<RedisReply> {
    const queuedCommands = this.#queuedCommands
    const isAborted = this.#isAborted
    const watchedKeys = this.#watchedKeys
    if (queuedCommands === undefined) throw new RedisError('ERR EXEC without MULTI')
    let scriptReplies: Iterator<RedisReply, undefined>
    try {
      if (isAborted) throw new RedisError('EXECABORT Transaction discarded because of previous errors.')
      scriptReplies = (await this.#commit(queuedCommands, watchedKeys)).values()
      this.#hadWatchConflict = false
    } catch (error) {
      this.#hadWatchConflict = error instanceof WatchFailedError
      if (this.#hadWatchConflict) return nullArray
      throw error
    } finally {
      this.reset()
    }
    const { output } = this.#client.memory.reservations
    const scriptReplyBytes = output.size
    const replies: RedisReply[] = []
    let keylessReplyBytes = 0
    const timeSlice = new SharedTimeSlice(realClock, this.#client.waitOptions().signal)
    for (const command of queuedCommands) {
      if (runsInTransactionScript(command)) replies.push(scriptReplies.next().value ?? null)
      else if (keylessReplyBytes > maxKeylessReplyBytes && command.name !== 'SELECT')
        replies.push(replyTooLargeError)
      else {
        // A pause leaves the transaction atomic, because all its commands on keys have run.
        if (timeSlice.isOver) await timeSlice.yield()
        const encodedReply = encodeReply(
          await handleCommand(command).catch(errorReply),
          this.#client.respVersion,
        )
        keylessReplyBytes += encodedReply.length
        // The transaction is already committed, so `EXEC` must not fail or wait for memory now. If memory
        // runs out, this pushes the count over its limit. The remaining commands without keys then get an
        // error as their reply.
        if (!output.tryResize(scriptReplyBytes + keylessReplyBytes)) keylessReplyBytes += maxKeylessReplyBytes
        replies.push({ encoded: encodedReply })
      }
    }
    return replies
  }

  /** Runs the queued commands that use keys as one script, and returns their replies. */
  async #commit(
    queuedCommands: readonly Command[],
    watchedKeys: WatchedKeys | undefined,
  ): Promise<readonly RedisReply[]> {
    if (await watchedKeys?.mustFailExec()) throw new WatchFailedError()
    const login = await this.#loginForKeysOf(queuedCommands, watchedKeys?.login)
    if (login === undefined) return []
    const commands = queuedCommands.filter(runsInTransactionScript)
    if (watchedKeys === undefined && commands.every(isPlainRead))
      return executeCommands(this.#client, commands, { login })
    return (
      await executeCommands(this.#client, [multiCommand, ...commands, execCommand], {
        login,
        watchedRevisions: watchedKeys?.revisionsByKey,
      })
    ).slice(1)
  }

  /**
   * Returns the login for the one database in which the transaction uses keys. A queued `SELECT` changes the
   * database for the commands after it. Returns undefined if the transaction uses no keys, and throws if it
   * uses keys in several databases.
   */
  async #loginForKeysOf(
    queuedCommands: readonly Command[],
    loginOfWatchedKeys: Login | undefined,
  ): Promise<Login | undefined> {
    let selectedLogin: Login | undefined
    let loginOfKeys = loginOfWatchedKeys
    for (const command of queuedCommands) {
      if (command.name === 'SELECT') selectedLogin = await this.#checkSelect(command)
      if (!runsInTransactionScript(command)) continue
      selectedLogin ??= this.#client.requireDatabase()
      if (loginOfKeys !== undefined && loginOfKeys.store !== selectedLogin.store)
        throw new RedisError('EXECABORT The keys of a transaction, watched ones too, must be in one database')
      loginOfKeys = selectedLogin
    }
    return loginOfKeys
  }

  async #checkSelect({ args }: Command): Promise<Login> {
    try {
      return await this.#client.loginForDatabase(parseDatabaseNumber(args[1]))
    } catch (error) {
      const reply = errorReply(error)
      this.#client.recordSelectError(reply)
      throw new RedisError(`EXECABORT Transaction discarded because of: ${reply.message}`)
    }
  }
}

const replyTooLargeError = new RedisError(
  'OOM There is not enough memory for this reply: the command must be sent outside of MULTI',
)
