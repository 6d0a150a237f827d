// The writes that this node has accepted from its clients. The node numbers each command and sends it to the
// leader. If no outcome arrives, the node sends an inquiry, which asks whether the leader has the command.
// The client gets its result when this node applies the command.

import { type ErrorCode, TrivetError } from '../../protocol/errors.ts'
import { assert } from '../../raft/assert.ts'
import type { MemberId } from '../../raft/types.ts'
import type { Clock } from '../../runtime/clock.ts'
import { TransientMap } from '../../runtime/transient-map.ts'
import { commandVersionOf, isGarbageCollection } from '../../store/commands/commands.ts'
import type { CommandBatch, NumberedCommand } from '../../store/model/commands.ts'
import { EarliestDeadline, Waiter } from '../model/waiters.ts'
import { spaceThresholds } from '../monitoring/free-space.ts'
import type { CommandResult, SettledResult, WaitOptions } from '../node-api.ts'
import { type ExecuteCall, settleCommand } from './calls.ts'
import { KeyOrder, RefusedKeys } from './key-order.ts'
import type { TracedWrite } from './traced-writes.ts'

export type PendingProposalsOptions = {
  readonly self: MemberId
  /**
   * At most this many bytes of commands may wait to be sent. A larger command is accepted if no other command
   * waits.
   */
  readonly maxWaitingBytes: number
  /**
   * The limit for the total size of the commands that have no result yet, in bytes. A larger command is
   * accepted if no other command is pending.
   */
  readonly maxUnansweredBytes: number
  /**
   * Returns how many more bytes may enter the log while this node leads, so that a write is refused at once
   * if the log is full.
   */
  readonly freeQueueBytes: () => number
  /** Returns the index up to which this node has applied the log. */
  readonly appliedIndex: () => number
  /**
   * How long a sent command may go without an outcome before the node asks the leader about it, in
   * milliseconds.
   */
  readonly inquireAfterMs: number
  /** Returns the error message for a command that is too new for some member of the cluster. */
  readonly upgradeRefusal?: (() => string) | undefined
  readonly clock: Clock
}

/** When a command was accepted from the client and when it was last sent, as times of `performance.now()`. */
export type SendTimes = { readonly queuedAt: number; readonly sentAt: number }

type PendingCommand = NumberedCommand & {
  readonly call: ExecuteCall
  /** The position of the command's result in `call.results`. */
  readonly resultIndex: number
  /**
   * When the command was queued and sent. The commands of a batch share this object and the array `attempts`,
   * so that each command allocates only one small object.
   */
  sendTimes: SendTimes
  /**
   * - `queued`: the command waits to be sent.
   * - `in-doubt`: it was sent, and the node will ask the leader about it.
   * - `sent`: it was sent to a leader.
   * - `deferred`: it was refused, for example by a node that does not lead. It is retried at the next tick,
   *   or once this node has applied the index `resendAfterIndex`.
   * - `blocked`: it waits for an earlier command on its key.
   */
  state: 'queued' | 'in-doubt' | 'sent' | 'deferred' | 'blocked' | 'answered'
  hasWaitedForEarlierWriteOnKey: boolean
  /** The number of the last message in which this node asked whether the leader has this command. */
  lastInquiryAttempt: number
  /**
   * Set when the leader has reported that this command is not in its log after this index. The command may
   * still be in an earlier entry. So this node first applies the log up to this index, and resends the
   * command only if it was not there.
   */
  resendAfterIndex: number | undefined
  /**
   * The numbers of the messages (attempts) that carried this command to a leader and were not refused. If
   * this list has any element, some leader's log may contain the command.
   */
  attempts: readonly number[]
}

/**
 * One message with commands for the leader. `attempt` numbers these messages, and a process never reuses a
 * number. A command without bytes is an inquiry: it asks whether the leader has that command.
 */
export type ForwardAttempt = { readonly attempt: number; readonly batch: CommandBatch }

/**
 * A node's refusal of forwarded commands: that node has not logged them, and never will.
 *
 * The same message answers an inquiry, which asks whether the leader has a command. It then means that the
 * command is not in the log after the index `after`, but may have been applied before it.
 */
export type AttemptRefusal = {
  readonly from: MemberId
  readonly attempt: number
  readonly numbers: readonly number[]
  readonly code: ErrorCode
  readonly after?: number | undefined
}

/** One message asks the leader about at most this many commands that have no outcome. */
const maxCommandsPerInquiry = 10_000

const noBytes = new Uint8Array(0)
const noAttempts: readonly number[] = []

/**
 * Every command has the id (peer, incarnation, number), so it can be resent any number of times and is still
 * applied once (`safety.md`, rule 16). Resending large values would slow down a cluster that is already too
 * slow to respond. So the bytes of a command are resent only if no log can have it, or if the leader says
 * that it lacks the command. A client is told that its write had no effect only if that is certain: the write
 * never left this node, or every attempt to forward it was refused (rule 17).
 */
export class PendingProposals {
  readonly #options: PendingProposalsOptions
  /** The commands without a result, in the order of their numbers. */
  readonly #pendingByNumber = new TransientMap<number, PendingCommand>()
  /** The total size of the commands in `#pendingByNumber`, in bytes. */
  #unansweredBytes = 0
  /** The commands in state `queued`, oldest first. */
  #queue = new Set<PendingCommand>()
  #queuedBytes = 0
  /** The sent commands without an outcome, about which this node will ask the leader next. */
  readonly #commandsInDoubt = new Set<PendingCommand>()
  /** The `traceparent` of each traced command, by command number, until it has been sent. */
  readonly #traces = new Map<number, string>()
  /**
   * The commands in state `deferred`. The list may also contain commands that have got their result since.
   */
  #deferredCommands: PendingCommand[] = []
  #incarnation: number | undefined
  #lastNumber = 0
  #lastAttempt = 0
  /**
   * For each peer, the number of the last message that was sent before the connection closed. The node does
   * not trust a later refusal of such a message, because the peer may have accepted the message, restarted,
   * and forgotten it.
   */
  readonly #lastAttemptAtDisconnect = new Map<MemberId, number>()
  readonly #deadlines = new EarliestDeadline()

  constructor(options: PendingProposalsOptions) {
    this.#options = options
  }

  get size(): number {
    return this.#pendingByNumber.size
  }

  get waitingBytes(): number {
    return this.#queuedBytes
  }

  /** Whether any commands are ready to be sent. */
  get hasQueued(): boolean {
    return this.#queue.size > 0 && this.#incarnation !== undefined
  }

  /**
   * The number that identifies this process in command ids. No other process of this node uses it. While it
   * is undefined, commands wait.
   */
  get incarnation(): number | undefined {
    return this.#incarnation
  }

  /**
   * Changes the incarnation, the number that identifies this process in command ids. Commands that may be in
   * a log under the old number fail with `outcome-unknown`, because resending them under the new number could
   * apply them twice.
   */
  setIncarnation(incarnation: number | undefined): void {
    this.#incarnation = incarnation
    for (const pendingCommand of [...this.#pendingByNumber.values()]) {
      if (pendingCommand.attempts.length > 0)
        this.#deliverResult(pendingCommand, { error: noOutcomeError(pendingCommand, 'to this node') })
    }
  }

  /** All commands up to this number have their results, so the state machine may forget their outcomes. */
  get answeredUpToNumber(): number {
    for (const { number } of this.#pendingByNumber.values()) return number - 1
    return this.#lastNumber
  }

  /**
   * Queues encoded commands in order, for a caller that waits for all of them. An error in `commands` stands
   * for a command that is already refused. Resolves and rejects like `NodeApi.executeMany`.
   */
  addMany(
    commands: readonly (Uint8Array | TrivetError)[],
    options: WaitOptions,
  ): Promise<readonly SettledResult<CommandResult>[]> {
    const firstNumber = this.#lastNumber + 1
    let lastNumber = this.#lastNumber
    const waiter: ExecuteCall['waiter'] = new Waiter(options, () => {
      for (const pendingCommand of this.#unansweredBetween(firstNumber, lastNumber))
        this.#forget(pendingCommand)
    })
    if (commands.length === 0) waiter.resolve([])
    if (waiter.isSettled) return waiter.promise
    const keyOrder =
      commands.length > 1 ? new KeyOrder(() => this.#unansweredBetween(firstNumber, lastNumber)) : undefined
    const call: ExecuteCall = {
      waiter,
      results: new Array(commands.length),
      missingResultCount: commands.length,
      keyOrder,
    }
    const sendTimes = { queuedAt: this.#options.clock.monotonic(), sentAt: 0 }
    let refusedKeys: RefusedKeys | undefined
    for (let resultIndex = 0; resultIndex < commands.length; resultIndex++) {
      const bytes = commands[resultIndex] ?? noBytes
      let error = bytes instanceof Uint8Array ? this.#overloadError(bytes) : bytes
      if (error !== undefined && keyOrder !== undefined) refusedKeys ??= new RefusedKeys()
      if (refusedKeys !== undefined && bytes instanceof Uint8Array) error = refusedKeys.errorOf(bytes, error)
      if (error !== undefined) settleCommand(call, resultIndex, { error })
      else if (bytes instanceof Uint8Array) this.#accept(bytes, call, resultIndex, sendTimes)
    }
    lastNumber = this.#lastNumber
    if (lastNumber < firstNumber) return waiter.promise
    this.#deadlines.add(waiter.deadline)
    // Of a call with several commands, only the first is traced.
    if (options.trace !== undefined) this.#traces.set(firstNumber, options.trace)
    return waiter.promise
  }

  *#unansweredBetween(firstNumber: number, lastNumber: number): Generator<PendingCommand> {
    for (let number = firstNumber; number <= lastNumber; number++) {
      const pendingCommand = this.#pendingByNumber.get(number)
      if (pendingCommand !== undefined) yield pendingCommand
    }
  }

  /** The traces of the commands in a batch. Each trace is returned only once. */
  *tracesOf({ incarnation, commands }: CommandBatch): Generator<TracedWrite> {
    if (this.#traces.size === 0) return
    for (const { number } of commands) {
      const trace = this.#traces.get(number)
      if (trace === undefined) continue
      this.#traces.delete(number)
      yield { incarnation, number, trace }
    }
  }

  #overloadError(bytes: Uint8Array): TrivetError | undefined {
    const { maxWaitingBytes, maxUnansweredBytes, freeQueueBytes } = this.#options
    // Accept garbage collection commands, which remove deleted data, up to a higher limit than clients'
    // commands. Otherwise clients that keep the queue full would block garbage collection for ever.
    if (isGarbageCollection(bytes) && this.#unansweredBytes < maxUnansweredBytes + maxWaitingBytes / 2)
      return undefined
    return (
      errorIfOverLimit('waiting commands', this.#queuedBytes, bytes, maxWaitingBytes) ??
      errorIfOverLimit('unanswered commands', this.#unansweredBytes, bytes, maxUnansweredBytes) ??
      (bytes.byteLength > freeQueueBytes()
        ? new TrivetError('overloaded', refusalMessages.overloaded)
        : undefined)
    )
  }

  #accept(bytes: Uint8Array, call: ExecuteCall, resultIndex: number, sendTimes: SendTimes): void {
    this.#lastNumber++
    const pendingCommand: PendingCommand = {
      number: this.#lastNumber,
      bytes,
      call,
      resultIndex,
      sendTimes,
      state: 'queued',
      hasWaitedForEarlierWriteOnKey: false,
      lastInquiryAttempt: 0,
      resendAfterIndex: undefined,
      attempts: noAttempts,
    }
    this.#pendingByNumber.set(this.#lastNumber, pendingCommand)
    this.#unansweredBytes += bytes.byteLength
    this.#enqueue(pendingCommand)
  }

  /**
   * Removes about `maxBytes` of commands from the queue, and returns them as the next message for the leader.
   * Returns undefined if no command is ready. A command above `maxCommandVersion` may not enter a log yet
   * (rule 21). It is refused, or deferred if a log may already have it. `isLocal` is true if the caller
   * appends the commands to this node's own log, in order.
   */
  take(
    maxBytes: number,
    maxCommandVersion = Number.POSITIVE_INFINITY,
    { isLocal = false } = {},
  ): ForwardAttempt | undefined {
    if (!this.hasQueued) return undefined
    const attempt = this.#lastAttempt + 1
    const commands: NumberedCommand[] = []
    const now = this.#options.clock.monotonic()
    const attemptsOfFirstSend = [attempt]
    let sendTimes: SendTimes | undefined
    let bytes = 0
    for (const pendingCommand of this.#queue) {
      if (bytes > 0 && bytes + pendingCommand.bytes.byteLength > maxBytes) break
      this.#unqueue(pendingCommand)
      if ((commandVersionOf(pendingCommand.bytes) ?? 0) > maxCommandVersion) {
        this.#refuseOrDefer(pendingCommand)
        continue
      }
      if (pendingCommand.call.keyOrder?.maySend(pendingCommand.number, attempt, isLocal) === false) {
        pendingCommand.state = 'blocked'
        pendingCommand.hasWaitedForEarlierWriteOnKey = true
        continue
      }
      bytes += pendingCommand.bytes.byteLength
      pendingCommand.state = 'sent'
      if (sendTimes?.queuedAt !== pendingCommand.sendTimes.queuedAt)
        sendTimes = { queuedAt: pendingCommand.sendTimes.queuedAt, sentAt: now }
      pendingCommand.sendTimes = sendTimes
      pendingCommand.attempts =
        pendingCommand.attempts.length === 0 ? attemptsOfFirstSend : [...pendingCommand.attempts, attempt]
      commands.push({ number: pendingCommand.number, bytes: pendingCommand.bytes })
    }
    // Replace the empty set with a new set. A long-lived set that is often filled and emptied keeps removed
    // commands in memory until V8's next full garbage collection (see `TransientMap`).
    if (this.#queue.size === 0) this.#queue = new Set()
    return commands.length === 0 ? undefined : this.#newAttempt(commands)
  }

  /**
   * Returns a message that asks whether the leader has the commands without an outcome. Undefined if there
   * are no such commands. If the message is lost, a later tick repeats it.
   */
  nextInquiry(): ForwardAttempt | undefined {
    if (this.#commandsInDoubt.size === 0 || this.#incarnation === undefined) return undefined
    const attempt = this.#lastAttempt + 1
    const commands: NumberedCommand[] = []
    const now = this.#options.clock.monotonic()
    for (const pendingCommand of this.#commandsInDoubt) {
      if (commands.length === maxCommandsPerInquiry) break
      this.#commandsInDoubt.delete(pendingCommand)
      pendingCommand.state = 'sent'
      pendingCommand.sendTimes = { queuedAt: pendingCommand.sendTimes.queuedAt, sentAt: now }
      pendingCommand.lastInquiryAttempt = attempt
      commands.push({ number: pendingCommand.number, bytes: noBytes })
    }
    return commands.length === 0 ? undefined : this.#newAttempt(commands)
  }

  #newAttempt(commands: readonly NumberedCommand[]): ForwardAttempt {
    const peer = this.#options.self
    const incarnation = this.#incarnation
    assert(incarnation !== undefined, 'commands are sent under an incarnation')
    this.#lastAttempt++
    return {
      attempt: this.#lastAttempt,
      batch: { peer, incarnation, acked: this.answeredUpToNumber, commands },
    }
  }

  /** Requeues the commands of an attempt that could not be sent, and that therefore no node has seen. */
  putBack({ attempt, batch }: ForwardAttempt): void {
    const requeuedCommands: PendingCommand[] = []
    for (const { number } of batch.commands) {
      const pendingCommand = this.#pendingByNumber.get(number)
      if (pendingCommand === undefined) continue
      assert(
        pendingCommand.state === 'sent' && pendingCommand.attempts.at(-1) === attempt,
        'only the latest attempt is put back',
      )
      pendingCommand.attempts = pendingCommand.attempts.slice(0, -1)
      pendingCommand.state = 'queued'
      this.#queuedBytes += pendingCommand.bytes.byteLength
      requeuedCommands.push(pendingCommand)
    }
    this.#queue = new Set([...requeuedCommands, ...this.#queue])
  }

  /**
   * When the command with this number was accepted and sent. Undefined if no caller waits for it any more.
   */
  sendTimesOf(number: number): SendTimes | undefined {
    return this.#pendingByNumber.get(number)?.sendTimes
  }

  /** Delivers the result of the command with this number, which this node has just applied. */
  deliverAppliedResult(number: number, commandResult: CommandResult): void {
    const pendingCommand = this.#pendingByNumber.get(number)
    if (pendingCommand !== undefined) this.#deliverResult(pendingCommand, { value: commandResult })
  }

  /**
   * Handles a node's refusal of forwarded commands. The refusal is final for the one message (attempt) that
   * it names, because a node processes each message at most once. But if this node has sent the same commands
   * in an earlier message, they may still be in a log.
   */
  handleRefusal({ from, attempt, numbers, code, after }: AttemptRefusal): void {
    const isRefusalTrusted = attempt > (this.#lastAttemptAtDisconnect.get(from) ?? 0)
    for (const number of numbers) {
      const pendingCommand = this.#pendingByNumber.get(number)
      if (pendingCommand?.lastInquiryAttempt === attempt)
        this.#onCommandMissingAtLeader(pendingCommand, code, after)
      const attemptPosition = pendingCommand?.attempts.indexOf(attempt) ?? -1
      if (pendingCommand === undefined || attemptPosition < 0) continue
      const isLatestAttempt = attemptPosition === pendingCommand.attempts.length - 1
      if (isRefusalTrusted) pendingCommand.attempts = pendingCommand.attempts.toSpliced(attemptPosition, 1)
      if (pendingCommand.state !== 'sent' || !isLatestAttempt) continue
      if (code !== 'no-leader' && pendingCommand.attempts.length === 0) this.#refuse(pendingCommand, code)
      else if (code === 'no-leader') this.#defer(pendingCommand)
      // In the remaining case, an earlier attempt may have put the command into a log. The node asks the
      // leader about the command later, as for any command without an outcome.
    }
  }

  /**
   * Handles the leader's answer that a command is not in its unapplied log. The leader may have applied the
   * command already, at an index up to `after`. So this node first applies the log up to `after`, and resends
   * the command only if its outcome has not appeared.
   *
   * A leader of an earlier version does not understand the question, and refuses it as an invalid command.
   * The node then resends the command at once.
   */
  #onCommandMissingAtLeader(pendingCommand: PendingCommand, code: ErrorCode, after = 0): void {
    pendingCommand.lastInquiryAttempt = 0
    if (pendingCommand.state !== 'sent') return
    if (code !== 'no-leader') pendingCommand.resendAfterIndex = after
    if (code !== 'no-leader' && after <= this.#options.appliedIndex()) this.#enqueue(pendingCommand)
    else this.#defer(pendingCommand)
  }

  /**
   * Records that the connection to a peer has closed. The peer may restart, and then no longer knows which
   * attempts it accepted.
   */
  disconnected(peer: MemberId): void {
    this.#lastAttemptAtDisconnect.set(peer, this.#lastAttempt)
  }

  /**
   * Retries all unanswered commands. Call this when there is a new leader or a new connection to it, because
   * earlier messages may be lost.
   */
  resend(): void {
    this.#deferredCommands = []
    for (const pendingCommand of this.#pendingByNumber.values()) {
      pendingCommand.resendAfterIndex = undefined
      if (pendingCommand.state !== 'queued') this.#retry(pendingCommand)
    }
  }

  /**
   * Retries the commands that have waited too long for an outcome, and fails those whose deadline has passed.
   */
  tick(): void {
    const now = this.#options.clock.monotonic()
    if (this.#deadlines.mayHavePassed(now)) this.#failOverdueCommands(now)
    const deferredCommands = this.#deferredCommands
    this.#deferredCommands = []
    for (const pendingCommand of deferredCommands) {
      if (pendingCommand.state !== 'deferred') continue
      if (pendingCommand.resendAfterIndex === undefined) this.#retry(pendingCommand)
      else if (pendingCommand.resendAfterIndex > this.#options.appliedIndex())
        this.#deferredCommands.push(pendingCommand)
      else this.#enqueue(pendingCommand)
    }
    for (const pendingCommand of this.#pendingByNumber.values()) {
      if (pendingCommand.state !== 'sent') continue
      // Stop at the first command that was sent recently, because later commands were sent even later. A
      // command that had to wait for its key may have been sent out of order, so the search skips it.
      if (now - pendingCommand.sendTimes.sentAt >= this.#options.inquireAfterMs) this.#retry(pendingCommand)
      else if (!pendingCommand.hasWaitedForEarlierWriteOnKey) break
    }
  }

  #failOverdueCommands(now: number): void {
    for (const pendingCommand of this.#pendingByNumber.values()) {
      const { deadline } = pendingCommand.call.waiter
      if (deadline > now) this.#deadlines.add(deadline)
      else
        this.#deliverResult(pendingCommand, { error: noOutcomeError(pendingCommand, 'before its deadline') })
    }
  }

  /** Fails all pending commands, because the node stops and will not learn their outcomes. */
  close(): void {
    for (const pendingCommand of this.#pendingByNumber.values()) {
      const error =
        pendingCommand.attempts.length > 0
          ? noOutcomeError(pendingCommand, 'before this node stopped')
          : new TrivetError('shutting-down', 'This node is stopping; the command was not passed on')
      settleCommand(pendingCommand.call, pendingCommand.resultIndex, { error })
    }
    this.#pendingByNumber.clear()
    this.#queue.clear()
    this.#commandsInDoubt.clear()
    this.#deferredCommands = []
    this.#queuedBytes = 0
    this.#unansweredBytes = 0
  }

  /**
   * Resends a command if it cannot be in any log. Otherwise the node first asks whether the leader has it.
   */
  #retry(pendingCommand: PendingCommand): void {
    if (pendingCommand.attempts.length === 0) {
      this.#enqueue(pendingCommand)
      return
    }
    pendingCommand.state = 'in-doubt'
    this.#commandsInDoubt.add(pendingCommand)
  }

  #enqueue(pendingCommand: PendingCommand): void {
    if (pendingCommand.state === 'in-doubt') this.#commandsInDoubt.delete(pendingCommand)
    pendingCommand.state = 'queued'
    pendingCommand.resendAfterIndex = undefined
    this.#queue.add(pendingCommand)
    this.#queuedBytes += pendingCommand.bytes.byteLength
  }

  #unqueue(pendingCommand: PendingCommand): void {
    if (this.#queue.delete(pendingCommand)) this.#queuedBytes -= pendingCommand.bytes.byteLength
  }

  #defer(pendingCommand: PendingCommand): void {
    pendingCommand.state = 'deferred'
    this.#deferredCommands.push(pendingCommand)
  }

  /**
   * Handles a command that is too new for some member of the cluster. If no log can have the command yet, it
   * is refused. Otherwise a refusal could be false, so the caller keeps waiting for the outcome or the
   * deadline.
   */
  #refuseOrDefer(pendingCommand: PendingCommand): void {
    if (pendingCommand.attempts.length === 0) this.#refuse(pendingCommand, 'not-ready')
    else this.#defer(pendingCommand)
  }

  #refuse(pendingCommand: PendingCommand, code: ErrorCode): void {
    const upgradeMessage = code === 'not-ready' ? this.#options.upgradeRefusal?.() : undefined
    this.#deliverResult(pendingCommand, { error: new TrivetError(code, upgradeMessage ?? refusalText(code)) })
  }

  #deliverResult(pendingCommand: PendingCommand, result: SettledResult<CommandResult>): void {
    const error = pendingCommand.call.keyOrder && errorForLaterWrites(result)
    const laterWrites = error === undefined ? undefined : this.#unsentLaterWrites(pendingCommand)
    this.#forget(pendingCommand)
    settleCommand(pendingCommand.call, pendingCommand.resultIndex, result)
    if (laterWrites === undefined) return
    for (const laterWrite of laterWrites) {
      this.#forget(laterWrite)
      settleCommand(laterWrite.call, laterWrite.resultIndex, { error })
    }
  }

  /**
   * Returns the session's later writes to the same key that cannot be in any log yet. The list stops at the
   * first write that may be in a log, because that write gets its own result.
   */
  #unsentLaterWrites({ call, number }: PendingCommand): PendingCommand[] {
    const unsentWrites: PendingCommand[] = []
    for (const laterNumber of call.keyOrder?.laterSessionWritesOnKey(number) ?? []) {
      const pendingCommand = this.#pendingByNumber.get(laterNumber)
      if (pendingCommand === undefined || pendingCommand.attempts.length > 0) break
      unsentWrites.push(pendingCommand)
    }
    return unsentWrites
  }

  #forget(pendingCommand: PendingCommand): void {
    const { number, state } = pendingCommand
    pendingCommand.state = 'answered'
    this.#pendingByNumber.delete(number)
    if (this.#traces.size > 0) this.#traces.delete(number)
    this.#unansweredBytes -= pendingCommand.bytes.byteLength
    if (state === 'queued') this.#unqueue(pendingCommand)
    else if (state === 'in-doubt') this.#commandsInDoubt.delete(pendingCommand)
    const unblockedNumbers = pendingCommand.call.keyOrder?.markAnswered(number)
    if (unblockedNumbers === undefined) return
    for (const unblockedNumber of unblockedNumbers) {
      const unblockedCommand = this.#pendingByNumber.get(unblockedNumber)
      if (unblockedCommand?.state === 'blocked') this.#enqueue(unblockedCommand)
    }
  }
}

/**
 * Decides whether a failed write must also fail the later writes to its key in the same batch. That is so if
 * the client will retry the failed write, because the retry would overwrite the later writes. Returns the
 * error for the later writes, or undefined if they may proceed.
 */
function errorForLaterWrites(result: SettledResult<CommandResult>): TrivetError | undefined {
  if ('value' in result) {
    const { outcome } = result.value
    const isOverloaded = outcome.type === 'refused' && outcome.code === 'overloaded'
    return isOverloaded ? new TrivetError('overloaded', earlierWriteFailedMessage) : undefined
  }
  const { error } = result
  if (!(error instanceof TrivetError)) return undefined
  if (error.code === 'outcome-unknown') return new TrivetError('no-leader', earlierWriteFailedMessage)
  return error.retryable ? error : undefined
}

const earlierWriteFailedMessage =
  'An earlier write of this key in the batch must be sent again: this one has no effect'

function errorIfOverLimit(
  field: string,
  usedBytes: number,
  bytes: Uint8Array,
  limit: number,
): TrivetError | undefined {
  const neededBytes = usedBytes + bytes.byteLength
  if (usedBytes === 0 || neededBytes <= limit) return undefined
  const message = `This node has reached its limit of ${limit} bytes of ${field}: try again later`
  return new TrivetError('overloaded', message, { field, limit, actual: neededBytes })
}

const refusalMessages = {
  overloaded: 'The leader has too many writes that are not applied yet: try again in a moment',
  'storage-full': `No quorum of voters has ${spaceThresholds.low / 2 ** 20} MiB free on its disk. Deletes are still accepted.`,
} satisfies { readonly [Code in ErrorCode]?: string }

function refusalText(code: ErrorCode): string {
  const messageByCode: { readonly [Code in ErrorCode]?: string } = refusalMessages
  return messageByCode[code] ?? `The leader refused the command: ${code}`
}

function noOutcomeError(pendingCommand: PendingCommand, when: string): TrivetError {
  return pendingCommand.attempts.length > 0
    ? new TrivetError(
        'outcome-unknown',
        `The outcome of the write is not known ${when}: it may take effect, even later`,
      )
    : new TrivetError('no-leader', `The write could not be passed to a leader ${when}: it has no effect`)
}
