// A call is a list of commands that a caller submits together. They are encoded on the caller's thread, and
// share one waiter and one list of results.

import { TrivetError } from '../../protocol/errors.ts'
import { assert } from '../../raft/assert.ts'
import { encodeValidated } from '../../store/commands/validation.ts'
import type { Command } from '../../store/model/commands.ts'
import { earlierWriteFailedMessage } from '../../store/model/overlap.ts'
import type { CommandResult, SettledResult } from '../node-api.ts'

/** The encoded commands of one call. A command that is already refused is represented by its error. */
export type EncodedCommands = readonly (Uint8Array | TrivetError)[]

export type CommandResults = readonly SettledResult<CommandResult>[]

/**
 * Validates and encodes commands for `LocalNode.executeEncoded`. `version` is the node's `commandVersion`.
 */
export function encodeEach(commands: readonly Command[], version: number): (Uint8Array | TrivetError)[] {
  return commands.map((command) => encodeValidated(command, version))
}

/** The results of a call that is refused as a whole. */
export function failAll(commands: EncodedCommands, error: TrivetError): CommandResults {
  return commands.map((command) => ({ error: command instanceof Uint8Array ? error : command }))
}

export function isOutcomeUnknown(result: SettledResult<CommandResult>): boolean {
  return 'error' in result && result.error instanceof TrivetError && result.error.code === 'outcome-unknown'
}

/** The error of a command that has no final outcome, because its client may retry it. */
export function failureOf(result: SettledResult<CommandResult> | undefined): TrivetError | undefined {
  if (result === undefined) return undefined
  if ('error' in result) return result.error instanceof TrivetError ? result.error : undefined
  const { outcome } = result.value
  const isOverloaded = outcome.type === 'refused' && outcome.code === 'overloaded'
  return isOverloaded ? new TrivetError('overloaded', earlierWriteFailedMessage) : undefined
}

/** Returns the result of a call with one command, or throws that command's error. */
export function onlyResult(results: readonly SettledResult<CommandResult>[]): CommandResult {
  const result = results[0]
  assert(result !== undefined, 'every command has a result')
  if ('error' in result) throw result.error
  return result.value
}
