// The leader's queue of commands that other nodes have forwarded. The leader proposes or refuses them, and
// never forwards them again.

import { type ErrorCode, TrivetError } from '../../protocol/errors.ts'
import type { MemberId } from '../../raft/types.ts'
import { canGrowState, commandVersionOf } from '../../store/commands/commands.ts'
import { decodeValidated } from '../../store/commands/validation.ts'
import type { CommandBatch } from '../../store/model/commands.ts'
import { keysNamedBy, MarkedKeys } from '../../store/model/overlap.ts'
import type { LoggedCommands } from './logged-commands.ts'
import type { AttemptRefusal, ForwardAttempt } from './pending-proposals.ts'

type ForwardedBatch = {
  readonly from: MemberId
  readonly attempt: number
  readonly batch: CommandBatch
  readonly bytes: number
}

/** Tells a node that the leader has refused commands which that node forwarded. */
export type SendRefusal = (to: MemberId, refusal: Omit<AttemptRefusal, 'from'>) => void

/** The leader's current limits for new commands, and the commands that its log already has. */
type LeaderState = {
  readonly freeQueueBytes: number
  readonly maxCommandVersion: number
  readonly areDisksFull: boolean
  /** The commands in the part of the leader's log that is not applied yet. */
  readonly loggedCommands: Pick<LoggedCommands, 'isComplete' | 'removeLoggedFrom'>
  readonly appliedIndex: number
}

export class ForwardedCommands {
  readonly #sendRefusal: SendRefusal
  /**
   * For each node, the number of its latest forwarded message (attempt), and the number of its process start
   * (incarnation). The leader ignores duplicates and earlier messages.
   */
  readonly #latestAttempts = new Map<MemberId, { readonly incarnation: number; readonly attempt: number }>()
  #waitingBatches: ForwardedBatch[] = []
  #waitingBytes = 0

  constructor(sendRefusal: SendRefusal) {
    this.#sendRefusal = sendRefusal
  }

  get bytes(): number {
    return this.#waitingBytes
  }

  get isEmpty(): boolean {
    return this.#waitingBatches.length === 0
  }

  /**
   * Queues or refuses the commands that a node has forwarded. `leaderState` is undefined if this node does
   * not lead. The leader refuses a command that is invalid, is above `maxCommandVersion`, or does not fit
   * into `freeQueueBytes`. While `areDisksFull`, it also refuses commands that enlarge the state. A command
   * that is already in the log is ignored, because its sender will see it applied.
   */
  receive(
    from: MemberId,
    { attempt, batch: sentBatch }: ForwardAttempt,
    leaderState: LeaderState | undefined,
  ): void {
    if (!this.#isNewAttempt(from, sentBatch.incarnation, attempt)) return
    if (leaderState === undefined) {
      this.#refuseBatch({ from, attempt, batch: sentBatch }, 'no-leader')
      return
    }
    const batch = leaderState.loggedCommands.removeLoggedFrom(sentBatch)
    if (batch.commands.every(({ bytes }) => bytes.byteLength === 0)) {
      this.#answerInquiry({ from, attempt, batch }, leaderState)
      return
    }
    const refusalCodes = refusalCodesOf(batch, leaderState)
    const commandsWithCode = (code: ErrorCode | undefined) =>
      batch.commands.filter((_, at) => refusalCodes[at] === code)
    for (const code of new Set(refusalCodes)) {
      if (code !== undefined)
        this.#refuseBatch({ from, attempt, batch: { ...batch, commands: commandsWithCode(code) } }, code)
    }
    const commands = commandsWithCode(undefined)
    if (commands.length > 0)
      this.#enqueue({ from, attempt, batch: { ...batch, commands } }, leaderState.freeQueueBytes)
  }

  /**
   * Answers a node that asks whether the leader has its commands. The commands in `batch` are not in the log,
   * and the response lists those that are not in this queue either. If the leader has all commands or cannot
   * tell, it sends nothing, and the node asks again later.
   */
  #answerInquiry(
    { from, attempt, batch }: Omit<ForwardedBatch, 'bytes'>,
    { loggedCommands, appliedIndex }: LeaderState,
  ): void {
    if (!loggedCommands.isComplete) return
    const isFromInquiringProcess = (forwardedBatch: ForwardedBatch) =>
      forwardedBatch.from === from && forwardedBatch.batch.incarnation === batch.incarnation
    const queuedNumbers = new Set(
      this.#waitingBatches
        .filter(isFromInquiringProcess)
        .flatMap((forwardedBatch) => forwardedBatch.batch.commands.map(({ number }) => number)),
    )
    const commandNumbers = batch.commands.flatMap(({ number }) => (queuedNumbers.has(number) ? [] : [number]))
    if (commandNumbers.length > 0)
      this.#sendRefusal(from, { attempt, numbers: commandNumbers, code: 'not-found', after: appliedIndex })
  }

  #isNewAttempt(from: MemberId, incarnation: number, attempt: number): boolean {
    const latestAttempt = this.#latestAttempts.get(from)
    if (
      latestAttempt !== undefined &&
      (incarnation < latestAttempt.incarnation ||
        (incarnation === latestAttempt.incarnation && attempt <= latestAttempt.attempt))
    )
      return false
    this.#latestAttempts.set(from, { incarnation, attempt })
    return true
  }

  #enqueue(forwardedBatch: Omit<ForwardedBatch, 'bytes'>, freeQueueBytes: number): void {
    const { batch } = forwardedBatch
    const bytes = batchBytes(batch)
    if (bytes > freeQueueBytes) this.#refuseBatch(forwardedBatch, 'overloaded')
    else {
      this.#waitingBatches.push({ ...forwardedBatch, bytes })
      this.#waitingBytes += bytes
    }
  }

  /**
   * Removes and returns about `maxBytes` of the waiting commands, to be proposed now. With `atLeastOne` the
   * first batch may be larger.
   */
  take(maxBytes: number, { atLeastOne = maxBytes > 0 } = {}): readonly CommandBatch[] {
    let bytes = 0
    let takenCount = 0
    for (const forwardedBatch of this.#waitingBatches) {
      if (bytes + forwardedBatch.bytes > maxBytes && (takenCount > 0 || !atLeastOne)) break
      bytes += forwardedBatch.bytes
      takenCount++
    }
    this.#waitingBytes -= bytes
    return this.#waitingBatches.splice(0, takenCount).map(({ batch }) => batch)
  }

  #refuseBatch({ from, attempt, batch }: Omit<ForwardedBatch, 'bytes'>, code: ErrorCode): void {
    const commandNumbers = batch.commands.map((command) => command.number)
    this.#sendRefusal(from, { attempt, numbers: commandNumbers, code })
  }

  /** Refuses all waiting commands with `no-leader`. Call this when the node no longer leads. */
  refuseAll(): void {
    const waitingBatches = this.#waitingBatches
    this.#waitingBatches = []
    this.#waitingBytes = 0
    for (const forwardedBatch of waitingBatches) this.#refuseBatch(forwardedBatch, 'no-leader')
  }
}

/** The total size of a batch's commands, in bytes. */
export function batchBytes(batch: CommandBatch): number {
  let bytes = 0
  for (const command of batch.commands) bytes += command.bytes.byteLength
  return bytes
}

/**
 * For each command, the error code with which a leader refuses it, or undefined if it accepts it. The caller
 * checks the queue's capacity separately.
 *
 * A command must not overtake a refused command that it overlaps, because that command may be sent again
 * (`safety.md`, rule 16). It gets `no-leader`, which makes a node of any version keep it for a later message.
 * Only that node knows whether the two commands belong to one call.
 */
function refusalCodesOf(
  { commands }: CommandBatch,
  { maxCommandVersion, areDisksFull }: LeaderState,
): readonly (ErrorCode | undefined)[] {
  const refusedKeys = new MarkedKeys()
  let hasRefusedUnknownKeys = false
  return commands.map(({ bytes }) => {
    const isTooNew = (commandVersionOf(bytes) ?? 0) > maxCommandVersion
    const command = decodeValidated(bytes)
    if (command instanceof TrivetError) {
      hasRefusedUnknownKeys ||= isTooNew
      return isTooNew ? 'not-ready' : command.code
    }
    const ownCode = isTooNew
      ? 'not-ready'
      : areDisksFull && canGrowState(command)
        ? 'storage-full'
        : undefined
    if (ownCode === undefined && refusedKeys.isEmpty && !hasRefusedUnknownKeys) return undefined
    const keys = keysNamedBy(command)
    const mayOverlap = hasRefusedUnknownKeys ? keys.length > 0 : refusedKeys.overlaps(keys)
    if (ownCode === undefined && !mayOverlap) return undefined
    refusedKeys.add(keys)
    return ownCode ?? 'no-leader'
  })
}
