// Keeps the overlapping commands of one call in order where they cannot all enter the log together
// (`safety.md`, rule 16): after a refusal, and with a leader of an earlier version.

import type { TrivetError } from '../../protocol/errors.ts'
import {
  canGrowState,
  commandVersionOf,
  decodeCommand,
  isKeyCommand,
  isMultiKeyWrite,
} from '../../store/commands/commands.ts'
import type { Command, NumberedCommand } from '../../store/model/commands.ts'
import { keysNamedBy, MarkedKeys, RefusedKeys } from '../../store/model/overlap.ts'
import type { WaitOptions } from '../node-api.ts'

/** Applies `RefusedKeys` to the encoded commands of a call, if they are ordered or belong to a session. */
export class RefusedCommands {
  readonly #keys = new RefusedKeys()
  readonly #isOrdered: boolean

  constructor({ isOrdered = false }: Pick<WaitOptions, 'isOrdered'>) {
    this.#isOrdered = isOrdered
  }

  /**
   * Call this for the commands in their order. Returns the error of an earlier command that overlaps this
   * one. Otherwise returns `ownError`.
   */
  errorOf(bytes: Uint8Array, ownError?: TrivetError): TrivetError | undefined {
    if (ownError === undefined && this.#keys.isEmpty) return undefined
    const command = decodeIfWrite(bytes)
    if (command === undefined) return ownError
    if (!this.#isOrdered && !('requestId' in command && command.requestId?.type === 'session'))
      return ownError
    const keys = keysNamedBy(command)
    const earlierError = this.#keys.refuseIfOverlapping(keys)
    if (earlierError === undefined && ownError !== undefined) this.#keys.add(keys, ownError)
    return earlierError ?? ownError
  }
}

/**
 * Selects the commands that may go in one message to a leader without the feature `orderedForwards`. Such a
 * leader may refuse a command, or delay it for a script, and still log a later command that overlaps it. So
 * commands that overlap go together only if the leader treats them alike: writes of one key and one kind.
 */
export function selectForOlderLeader<C extends NumberedCommand>(commands: readonly C[]): readonly C[] {
  if (commands.length === 1) return commands
  const keysByKind = new Map<string | undefined, MarkedKeys>()
  return commands.filter(({ bytes }) => {
    const command = decodeIfWrite(bytes)
    if (command === undefined) return true
    const keys = keysNamedBy(command)
    const kind = `${command.type} ${commandVersionOf(bytes)} ${canGrowState(command)}`
    let isSelected = true
    for (const [otherKind, otherKeys] of keysByKind)
      isSelected &&= otherKind === kind || !otherKeys.overlaps(keys)
    // No later command may follow the keys that are listed without a kind.
    const listedKind = isSelected && isKeyCommand(bytes) ? kind : undefined
    const listedKeys = keysByKind.get(listedKind) ?? new MarkedKeys()
    keysByKind.set(listedKind, listedKeys)
    listedKeys.add(keys)
    return isSelected
  })
}

function decodeIfWrite(bytes: Uint8Array): Command | undefined {
  return isKeyCommand(bytes) || isMultiKeyWrite(bytes) ? decodeCommand(bytes) : undefined
}
