// A call is a list of commands that a caller submits together. They are encoded on the caller's thread, and
// share one waiter and one list of results.

import type { TrivetError } from '../../protocol/errors.ts'
import { assert } from '../../raft/assert.ts'
import { encodeValidated } from '../../store/commands/validation.ts'
import type { Command } from '../../store/model/commands.ts'
import type { Waiter } from '../model/waiters.ts'
import type { CommandResult, SettledResult } from '../node-api.ts'
import type { KeyOrder } from './key-order.ts'

export type ExecuteCall = {
  readonly waiter: Waiter<readonly SettledResult<CommandResult>[]>
  readonly results: SettledResult<CommandResult>[]
  /** The number of results that are still missing. */
  missingResultCount: number
  /** Keeps the call's commands in order on each key. Undefined if the call has only one command. */
  readonly keyOrder: KeyOrder | undefined
}

/**
 * Validates and encodes commands for `LocalNode.executeEncoded`. `version` is the node's `commandVersion`.
 */
export function encodeEach(commands: readonly Command[], version: number): (Uint8Array | TrivetError)[] {
  return commands.map((command) => encodeValidated(command, version))
}

/** Records the result of one command of a call. The last result resolves the call's waiter. */
export function settleCommand(
  call: ExecuteCall,
  resultIndex: number,
  result: SettledResult<CommandResult>,
): void {
  call.results[resultIndex] = result
  call.missingResultCount -= 1
  if (call.missingResultCount === 0) call.waiter.resolve(call.results)
}

/** Returns the result of a call with one command, or throws that command's error. */
export function onlyResult(results: readonly SettledResult<CommandResult>[]): CommandResult {
  const result = results[0]
  assert(result !== undefined, 'every command has a result')
  if ('error' in result) throw result.error
  return result.value
}
