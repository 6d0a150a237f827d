// Keeps the commands of one call (a batch that a client submits together) in order on each key (`safety.md`,
// rule 16).
//
// In general, a command could overtake an earlier command that is lost or refused. So a command is sent only
// after the earlier commands on its key have their results. There are two exceptions:
//
// - A leader appends the commands to its own log together, because a log only ever loses a suffix.
// - A follower forwards them in one message if the leader must accept or refuse all of them alike.
//
// A client with a session retries a refused write. So the later writes of that key are refused too, or the
// retry would overwrite them.

import type { TrivetError } from '../../protocol/errors.ts'
import { asBuffer } from '../../runtime/bytes.ts'
import { canGrowState, commandVersionOf, decodeCommand, isKeyCommand } from '../../store/commands/commands.ts'
import type { KeyCommand, NumberedCommand } from '../../store/model/commands.ts'

/**
 * Consecutive commands on one key whose order does not matter: either a single command, or several increments
 * without conditions.
 */
type ReorderableCommands = {
  readonly isCommutative: boolean
  readonly isInSession: boolean
  /**
   * A summary of the properties that decide whether a leader accepts these commands: their type, their
   * version, and whether they enlarge the state. Undefined if they differ in these properties from an earlier
   * command on the key, because the leader might then refuse only one of the two.
   */
  acceptanceClass: string | undefined
  /** The numbers of this group's commands that have no result yet. */
  readonly unansweredNumbers: Set<number>
  previous: ReorderableCommands | undefined
  next: ReorderableCommands | undefined
}

export class KeyOrder {
  readonly #unansweredCommands: () => Iterable<NumberedCommand>
  #firstAttempt: number | undefined
  /**
   * For each command number, the group of commuting commands that it belongs to. The map is built on first
   * use, because most calls at a leader never need it.
   */
  #groupByCommandNumber: Map<number, ReorderableCommands> | undefined

  /** `unansweredCommands` returns the call's commands that have no result yet, in order. */
  constructor(unansweredCommands: () => Iterable<NumberedCommand>) {
    this.#unansweredCommands = unansweredCommands
  }

  /**
   * Whether the command may be sent now, or must wait for an earlier command on its key. `attempt` numbers
   * the message that would carry it. `isLocal` is true if this node leads, and appends the command to its own
   * log.
   */
  maySend(number: number, attempt: number, isLocal: boolean): boolean {
    this.#firstAttempt ??= attempt
    const isFirstAttempt = attempt === this.#firstAttempt
    if (isLocal && isFirstAttempt) return true
    const group = this.#groupOfCommand(number)
    return group?.previous === undefined || (isFirstAttempt && group.acceptanceClass !== undefined)
  }

  /**
   * The numbers of the commands that follow this unanswered command on the same key. The list is empty unless
   * those commands belong to a client's session.
   */
  *laterSessionWritesOnKey(number: number): Generator<number> {
    for (let group = this.#groupOfCommand(number)?.next; group?.isInSession === true; group = group.next)
      yield* group.unansweredNumbers
  }

  /**
   * Records that a command has its result. Returns the numbers of the commands that waited for it and may now
   * be sent.
   */
  markAnswered(number: number): Iterable<number> | undefined {
    const group = this.#groupByCommandNumber?.get(number)
    group?.unansweredNumbers.delete(number)
    if (group === undefined || group.unansweredNumbers.size > 0) return undefined
    const { previous, next } = group
    if (next !== undefined) next.previous = previous
    if (previous === undefined) return next?.unansweredNumbers
    previous.next = next
    return undefined
  }

  #groupOfCommand(number: number): ReorderableCommands | undefined {
    this.#groupByCommandNumber ??= groupReorderableCommands(this.#unansweredCommands())
    return this.#groupByCommandNumber.get(number)
  }
}

/**
 * Remembers the keys on which a client's write was refused, so that the later writes to those keys in the
 * same batch are refused too. A client with a session retries the refused write, which would otherwise
 * overwrite the later writes.
 */
export class RefusedKeys {
  readonly #errorByKey = new Map<string, TrivetError>()

  /**
   * Returns the error of an earlier write to the command's key. Otherwise returns `ownError`, the command's
   * own error, if any.
   */
  errorOf(bytes: Uint8Array, ownError: TrivetError | undefined): TrivetError | undefined {
    if (ownError === undefined && this.#errorByKey.size === 0) return undefined
    const command = keyCommandOf(bytes)
    if (command?.requestId?.type !== 'session') return ownError
    const storeKey = storeKeyOf(command)
    const error = this.#errorByKey.get(storeKey) ?? ownError
    if (error !== undefined) this.#errorByKey.set(storeKey, error)
    return error
  }
}

function groupReorderableCommands(commands: Iterable<NumberedCommand>): Map<number, ReorderableCommands> {
  const groupByCommandNumber = new Map<number, ReorderableCommands>()
  const latestGroupByKey = new Map<string, ReorderableCommands>()
  for (const { number, bytes } of commands) {
    const command = keyCommandOf(bytes)
    if (command === undefined) continue
    const storeKey = storeKeyOf(command)
    const isCommutative = command.type === 'increment' && command.conditions.length === 0
    const acceptanceClass = `${command.type} ${commandVersionOf(bytes)} ${canGrowState(command)}`
    let group = latestGroupByKey.get(storeKey)
    const hasSameKind = group === undefined || group.acceptanceClass === acceptanceClass
    if (group === undefined || !group.isCommutative || !isCommutative) {
      const isInSession = command.requestId?.type === 'session'
      group = {
        isCommutative,
        isInSession,
        acceptanceClass,
        unansweredNumbers: new Set(),
        previous: group,
        next: undefined,
      }
      if (group.previous !== undefined) group.previous.next = group
      latestGroupByKey.set(storeKey, group)
    }
    if (!hasSameKind) group.acceptanceClass = undefined
    group.unansweredNumbers.add(number)
    groupByCommandNumber.set(number, group)
  }
  return groupByCommandNumber
}

function keyCommandOf(bytes: Uint8Array): KeyCommand | undefined {
  return isKeyCommand(bytes) ? (decodeCommand(bytes) as KeyCommand) : undefined
}

function storeKeyOf({ store, key }: KeyCommand): string {
  return `${store}/${asBuffer(key).toString('latin1')}`
}
