// Combines consecutive commands of a pipeline into one request to the service, which costs about as much as a
// single command.

import { TrivetError } from '../../protocol/errors.ts'
import { toLatin1 } from '../../service/scripts/key-view.ts'
import { type BlindWrite, type Command, maxBlindOperations } from '../commands/command.ts'
import { affectsWholeGroup, errorReply, RedisError, resultOrErrorReply } from '../resp/errors.ts'
import { okReply, type RedisReply } from '../resp/reply.ts'
import type { Client } from './client.ts'
import { executeCommands, isPlainRead, writeInOneTransaction } from './execute.ts'
import { queuedReply } from './transaction.ts'

/**
 * The most bytes of values that one group of pipelined commands may read. A pipeline that reads more is split
 * into smaller groups.
 */
const maxGroupReadBytes = 8 * 1024 * 1024

/**
 * Consecutive commands that run together. `blindWrites` is set if all of them are unconditional blind writes to
 * different keys.
 */
export type CommandGroup = {
  readonly commands: readonly Command[]
  readonly blindWrites?: readonly BlindWrite[]
}

/** Returns the leading commands that can be combined, or undefined if there are fewer than two. */
export function nextGroup(
  waitingCommands: readonly (Command | RedisError)[],
  { isWatching }: { readonly isWatching: boolean },
): CommandGroup | undefined {
  const commands = leadingKeyCommands(waitingCommands, !isWatching)
  if (commands.length < 2) return undefined
  // A mixed group must run as a script, which costs more than a group of only reads or only blind writes
  // (writes that need no earlier read). So if more than half of the commands, from the start, are of one of
  // these two kinds, they form their own group.
  const { blindWrites, isFull } = leadingBlindWrites(commands)
  if (isFull && blindWrites.length === 1) return undefined
  // The blind writes get no group of their own if another `SET` follows them, for example one that repeats a
  // key. That `SET` would need a second commit. One script for all commands needs only one.
  if (isFull || (2 * blindWrites.length > commands.length && commands[blindWrites.length]?.name !== 'SET'))
    return { commands: commands.slice(0, blindWrites.length), blindWrites }
  const leadingReadCount = commands.findIndex((command) => !isPlainRead(command))
  return { commands: 2 * leadingReadCount > commands.length ? commands.slice(0, leadingReadCount) : commands }
}

/**
 * Returns the leading commands that can share a script: commands that name their keys, Lua scripts, and
 * complete transactions of such commands.
 */
function leadingKeyCommands(
  waitingCommands: readonly (Command | RedisError)[],
  withTransactions: boolean,
): readonly Command[] {
  const commands: Command[] = []
  let completeCommandCount = 0
  let requestCount = 0
  let isInTransaction = false
  for (const command of waitingCommands) {
    if (command instanceof RedisError) break
    const { name, spec } = command
    if (withTransactions && name === (isInTransaction ? 'EXEC' : 'MULTI')) isInTransaction = !isInTransaction
    else if (spec.access === undefined || (spec.keys ?? spec.luaScriptForm) === undefined) break
    commands.push(command)
    if (!isInTransaction) {
      completeCommandCount = commands.length
      requestCount += 1
    }
  }
  return requestCount < 2 ? [] : commands.slice(0, completeCommandCount)
}

/** `isFull` says that the next command is such a write too, but does not fit into their transaction. */
function leadingBlindWrites(commands: readonly Command[]): {
  readonly blindWrites: readonly BlindWrite[]
  readonly isFull: boolean
} {
  const blindWrites: BlindWrite[] = []
  const writtenKeys = new Set<string>()
  let operationCount = 0
  for (const { spec, args } of commands) {
    const write = resultOrErrorReply(() => spec.asBlindWrite?.(args))
    if (write === undefined || write instanceof RedisError || write.conditions.length > 0) break
    operationCount += write.operations.length
    if (operationCount > maxBlindOperations) return { blindWrites, isFull: true }
    const keys = write.operations.map(({ key }) => toLatin1(key))
    if (keys.some((key) => writtenKeys.has(key))) break
    for (const key of keys) writtenKeys.add(key)
    blindWrites.push(write)
  }
  return { blindWrites, isFull: false }
}

/**
 * Executes a group of pipelined commands, and returns a reply for each command. It returns `too large` if the
 * group exceeds a size limit, and `refused` if one of its commands was refused. In both cases nothing has
 * taken effect.
 */
export async function executeGroup(
  client: Client,
  { commands, blindWrites }: CommandGroup,
): Promise<readonly RedisReply[] | 'too large' | 'refused'> {
  try {
    if (blindWrites !== undefined) return await writeInOneTransaction(client, blindWrites)
    return moveRepliesIntoExec(
      commands,
      await executeCommands(client, commands, { maxBytes: maxGroupReadBytes }),
    )
  } catch (error) {
    const reply = errorReply(error)
    if (!(error instanceof TrivetError)) return 'refused'
    if (affectsWholeGroup(error)) return moveRepliesIntoExec(commands, reply)
    return error.code === 'result-too-large' || error.code === 'request-too-large' ? 'too large' : 'refused'
  }
}

/**
 * Builds the replies for a group of commands that may contain transactions. As in Redis, `MULTI` gets `OK`,
 * each command of a transaction gets `QUEUED`, and `EXEC` gets the list of their results.
 */
function moveRepliesIntoExec(
  commands: readonly Command[],
  results: readonly RedisReply[] | RedisError,
): readonly RedisReply[] {
  let multiIndex: number | undefined
  return commands.map(({ name }, at) => {
    if (name === 'MULTI') multiIndex = at
    if (multiIndex !== undefined && name !== 'EXEC') return multiIndex === at ? okReply : queuedReply
    const transactionStart = multiIndex
    multiIndex = undefined
    if (results instanceof RedisError) return results
    return transactionStart === undefined ? (results[at] ?? null) : results.slice(transactionStart + 1, at)
  })
}
