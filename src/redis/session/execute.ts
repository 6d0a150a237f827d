// Passes the commands that use keys to the service, in the cheapest of three ways. Simple writes that need no
// earlier read (blind writes) are sent as they are. Simple reads become one read of several keys. Everything
// else becomes a script.

import assert from 'node:assert/strict'
import { addWritePhaseSpans } from '../../node/writes/write-spans.ts'
import { realClock } from '../../runtime/clock.ts'
import { forEachYielding, itemsPerStep, TimeSlice } from '../../runtime/yielding.ts'
import { toLatin1 } from '../../service/scripts/key-view.ts'
import type { Script, ScriptCaller } from '../../service/scripts/types.ts'
import type { Operation } from '../../store/model/commands.ts'
import { memoryTimeoutMs } from '../client-memory.ts'
import { missingArgument, splitEvalArgs, truncatedTextOf } from '../commands/arguments.ts'
import { type BlindWrite, type Command, keysOf } from '../commands/command.ts'
import { maxLuaScriptBytes } from '../lua/script.ts'
import { errorReply, RedisError, resultOrErrorReply } from '../resp/errors.ts'
import { errorText, type RedisReply } from '../resp/reply.ts'
import { decodeReplies, encodeScript, type ScriptOptions } from '../scripts/format.ts'
import type { Login } from '../thread-state.ts'
import type { Client } from './client.ts'

/**
 * How long a compare-and-swap from the Spin framework waits for its outcome, in milliseconds. The wait is
 * long because a timeout would mislead the application: Spin reports it as `cas-failed`, even if the write
 * has taken effect. Each swap has its own connection, so the wait delays no other command.
 */
const spinCompareAndSwapTimeoutMs = 60_000

/** Thrown when a key of `WATCH` has changed. Nothing was written. */
export class WatchFailedError extends Error {}

type ExecuteOptions = Pick<Script, 'watchedRevisions' | 'maxBytes'> & { readonly login: Login }

/** Whether a command is quick, and only reads the keys that it names. */
export function isPlainRead({ spec }: Command): boolean {
  return spec.access === 'read' && spec.keys !== undefined && spec.isSlow === undefined
}

async function executeBlindWrite(client: Client, write: BlindWrite): Promise<RedisReply> {
  const [operation] = write.operations
  if (operation === undefined || write.operations.length > 1) {
    const [reply = null] = await writeInOneTransaction(client, [write])
    return reply
  }
  const permit = await client.authorize('write')
  const result = await client.server.service.writes.write(permit, {
    operation: { store: permit.store, ...operation },
    conditions: write.conditions,
  })
  client.writeTiming = result.timing
  if (client.span?.isRecorded) addWritePhaseSpans(client.span, result.timing, performance.now())
  const { outcome } = result
  if (
    outcome.type === 'set' ||
    outcome.type === 'incremented' ||
    (outcome.type === 'deleted' && outcome.deleted)
  )
    client.tracking.recordOwnWrite(outcome.revision)
  const reply = write.replyForOutcomes([outcome])
  return reply !== undefined ? reply : assert.fail(`${operation.type} resulted in ${result.unwrap().type}`)
}

/**
 * Executes unconditional writes to different keys as one transaction. Redis executes a pipeline in order,
 * and separate commands could overtake each other on their way into the log.
 */
export async function writeInOneTransaction(
  client: Client,
  writes: readonly BlindWrite[],
): Promise<readonly RedisReply[]> {
  const permit = await client.authorize('write')
  const { store } = permit
  const onSuccess: Operation[] = []
  for (const { operations } of writes)
    for (const operation of operations) onSuccess.push({ store, ...operation })
  const result = await client.server.service.transactions.execute(
    permit,
    { conditions: [], onSuccess, onFailure: [] },
    { waitsAfterDisconnect: true },
  )
  client.writeTiming = result.timing
  if (client.span?.isRecorded) addWritePhaseSpans(client.span, result.timing, performance.now())
  const { results, revision } = result.unwrap()
  client.tracking.recordOwnWrite(revision)
  assert(results.length === onSuccess.length, 'Every operation has a result')
  let end = 0
  return writes.map(({ operations, replyForOutcomes }) => {
    end += operations.length
    return replyForOutcomes(results.slice(end - operations.length, end)) ?? null
  })
}

/**
 * Executes commands in order, without another write in between. A command that fails has its error as its
 * reply. If the promise rejects, no command took effect, unless the error is `outcome-unknown`.
 */
export async function executeCommands(
  client: Client,
  commands: readonly Command[],
  options: Partial<ExecuteOptions> = {},
): Promise<readonly RedisReply[]> {
  const { login = client.requireDatabase(), watchedRevisions, maxBytes } = options
  if (watchedRevisions !== undefined || !commands.every(isPlainRead))
    return runScript(client, commands, { ...options, login })
  const { keys, valueKeys, beforeRead } = keyAccessOf(client, commands, login)
  const caller = callerOf(client, login)
  const view = await client.server.scripts.read(caller, {
    keys,
    valueKeys,
    beforeRead,
    maxBytes,
  })
  const totals = client.infoCounts?.totals
  const countHitOrMiss = (key: Buffer) => {
    if (totals !== undefined)
      totals[view.revisionOf(toLatin1(key)) === 0 ? 'keyspace_misses' : 'keyspace_hits'] += 1
  }
  await forEachYielding(keys, countHitOrMiss, caller)
  const context = { database: login.database, random: Math.random }
  const runRead = ({ spec, args }: Command) =>
    resultOrErrorReply(() => spec.run?.(args, view, context) ?? null)
  return keys.length > itemsPerStep ? runInSlices(commands, runRead, caller) : commands.map(runRead)
}

/**
 * Runs read commands, and yields to the event loop in between. A command with very many keys, such as a long
 * `MGET`, is split into several smaller commands, whose replies are merged.
 */
async function runInSlices(
  commands: readonly Command[],
  runRead: (command: Command) => RedisReply,
  caller: ScriptCaller,
): Promise<readonly RedisReply[]> {
  const replies: RedisReply[] = []
  const timeSlice = new TimeSlice(realClock, caller.signal)
  for (const command of commands) {
    const { spec, args } = command
    const shouldSplitKeys = spec.keys?.[1] === -1
    let reply = runRead(shouldSplitKeys ? { ...command, args: args.slice(0, 1 + itemsPerStep) } : command)
    for (
      let sliceStart = 1 + itemsPerStep;
      shouldSplitKeys && sliceStart < args.length;
      sliceStart += itemsPerStep
    ) {
      if (timeSlice.isOver) await timeSlice.yield()
      reply = mergeReplies(
        reply,
        runRead({
          ...command,
          args: [args[0] ?? missingArgument(), ...args.slice(sliceStart, sliceStart + itemsPerStep)],
        }),
      )
    }
    replies.push(reply)
    if (timeSlice.isOver) await timeSlice.yield()
  }
  return replies
}

/**
 * Merges two partial replies of one command: adds counts, and concatenates lists. If either reply is an
 * error, the first error is the result.
 */
function mergeReplies(reply: RedisReply, nextReply: RedisReply): RedisReply {
  if (typeof reply === 'number' && typeof nextReply === 'number') return reply + nextReply
  if (reply instanceof RedisError) return reply
  if (nextReply instanceof RedisError) return nextReply
  assert(
    Array.isArray(reply) && Array.isArray(nextReply),
    'A read of many keys replies with a count or a list',
  )
  reply.push(...nextReply)
  return reply
}

export async function executeOne(client: Client, command: Command): Promise<RedisReply> {
  const blindWrite = command.spec.asBlindWrite?.(command.args)
  if (blindWrite !== undefined) return executeBlindWrite(client, blindWrite)
  const [reply = null] = await executeCommands(client, [command])
  return reply
}

function callerOf(client: Client, { tokenHash, store }: Login, timeoutMs?: number): ScriptCaller {
  const { deadline, signal, trace } = client.waitOptions(timeoutMs)
  return {
    deadline,
    signal,
    trace,
    tokenHash,
    store,
    reservation: client.memory.reservations.output,
    memoryTimeoutMs,
  }
}

type KeyAccess = {
  readonly keys: readonly Buffer[]
  readonly valueKeys: readonly Buffer[]
  readonly writtenKeys: readonly Buffer[]
  readonly beforeRead: (() => Promise<void>) | undefined
}

function keyAccessOf({ tracking, server }: Client, commands: readonly Command[], login: Login): KeyAccess {
  const keys: Buffer[] = []
  const valueKeys: Buffer[] = []
  const writtenKeys: Buffer[] = []
  const trackedKeys: Buffer[] = []
  for (const command of commands) {
    const { needsValues, access, luaScriptForm, destinationArgIndex } = command.spec
    const needsKeyValues = needsValues === true || needsValues?.(command.args) === true
    for (const key of keysOf(command)) {
      keys.push(key)
      if (needsKeyValues) valueKeys.push(key)
      // The keys of a Lua script are not listed as written, because it is unknown whether the script will
      // write them. The script needs a write grant only when it does.
      if (access === 'read' || luaScriptForm !== undefined) trackedKeys.push(key)
      else if (destinationArgIndex === undefined || key === command.args[destinationArgIndex])
        writtenKeys.push(key)
    }
  }
  const beforeRead = tracking.isOn
    ? () => tracking.trackKeys(trackedKeys, () => server.keyChangeFeeds.feedOf(login))
    : undefined
  return { keys, valueKeys, writtenKeys, beforeRead }
}

async function runScript(
  client: Client,
  commands: readonly Command[],
  options: ExecuteOptions,
): Promise<readonly RedisReply[]> {
  const luaScripts = new Map<string, Buffer>()
  const resolvedCommands: (Command | RedisError)[] = []
  for (const command of commands)
    resolvedCommands.push(
      luaScriptArgIndexOf(command) === undefined
        ? command
        : await resolveLuaScript(client, command, luaScripts).catch(errorReply),
    )
  const validCommands = resolvedCommands.filter(
    (command): command is Command => !(command instanceof RedisError),
  )
  if (validCommands.length === 0) return resolvedCommands.map(errorReply)
  const replies = (await submitScript(client, validCommands, { ...options, luaScripts })).values()
  return resolvedCommands.map((command) => {
    if (command instanceof RedisError) return command
    const reply = replies.next().value ?? null
    const scriptArgIndex = luaScriptArgIndexOf(command)
    if (scriptArgIndex !== undefined && errorText(reply)?.startsWith('ERR Error compiling script'))
      client.server.threadState.luaScripts.delete(
        options.login.tokenHash,
        String(command.args[scriptArgIndex]),
      )
    return reply
  })
}

async function submitScript(
  client: Client,
  commands: readonly Command[],
  { login, watchedRevisions, maxBytes, luaScripts }: ExecuteOptions & Pick<ScriptOptions, 'luaScripts'>,
): Promise<readonly RedisReply[]> {
  const { scripts, requestCombiner } = client.server
  const isSpinCompareAndSwap = login.isSpin && watchedRevisions !== undefined
  const caller = callerOf(client, login, isSpinCompareAndSwap ? spinCompareAndSwapTimeoutMs : undefined)
  const keyAccess = keyAccessOf(client, commands, login)
  const options = { respVersion: client.respVersion, database: login.database, luaScripts }
  const isReadOnly = commands.every(({ spec }) => spec.access !== 'write')
  if (!isReadOnly && watchedRevisions === undefined && !client.tracking.isOn) {
    const replies = await requestCombiner.run({ caller, commands, keyAccess, options })
    if (replies !== undefined) return replies
  }
  const result = await scripts.run(caller, {
    ...keyAccess,
    code: encodeScript(commands, options),
    isReadOnly,
    watchedRevisions,
    maxBytes,
  })
  if (result.type === 'watch-failed') throw new WatchFailedError()
  if (result.revision !== undefined) client.tracking.recordOwnWrite(result.revision)
  return decodeReplies(result.reply)
}

function luaScriptArgIndexOf({ name, spec }: Command): number | undefined {
  if (name === 'SCRIPT|LOAD') return 2
  return spec.luaScriptForm === undefined ? undefined : 1
}

/**
 * Adds the source of a command's Lua script to `luaScripts`. Returns the command with the script's SHA-1
 * instead of its source.
 */
async function resolveLuaScript(
  client: Client,
  command: Command,
  luaScripts: Map<string, Buffer>,
): Promise<Command> {
  const { spec, args } = command
  const scriptArgIndex = luaScriptArgIndexOf(command) ?? missingArgument()
  const sourceOrSha = args[scriptArgIndex] ?? missingArgument()
  if (spec.luaScriptForm === 'sha' && sourceOrSha.length !== 40) throw noScriptError()
  if (spec.luaScriptForm !== undefined) splitEvalArgs(args)
  const sha =
    spec.luaScriptForm === 'sha'
      ? truncatedTextOf(sourceOrSha).toLowerCase()
      : client.server.threadState.luaScripts.add(client.requireLogin().tokenHash, sourceOrSha)
  if (!luaScripts.has(sha))
    luaScripts.set(sha, spec.luaScriptForm === 'sha' ? await cachedLuaScript(client, sha) : sourceOrSha)
  return { ...command, args: args.with(scriptArgIndex, Buffer.from(sha)) }
}

/**
 * Finds the source of a Lua script for `EVALSHA`, in the cache of any thread. Memory for the source is
 * reserved as if the client had sent it with the command.
 */
async function cachedLuaScript(client: Client, sha: string): Promise<Buffer> {
  const { tokenHash } = client.requireLogin()
  const { threadState } = client.server
  const localSource = threadState.luaScripts.get(tokenHash, sha)
  if (
    localSource === undefined &&
    !(await threadState.queryAllThreads('hasScripts', { tokenHash, shas: [sha] })).flat().includes(true)
  )
    throw noScriptError()
  await client.reserveMemory('input', localSource?.length ?? maxLuaScriptBytes)
  if (localSource !== undefined) return localSource
  const remoteSource = await threadState.findOnAnyThread('script', { tokenHash, sha })
  if (remoteSource === undefined) throw noScriptError()
  const source = Buffer.from(remoteSource)
  threadState.luaScripts.add(tokenHash, source)
  return source
}

function noScriptError(): RedisError {
  return new RedisError('NOSCRIPT No matching script. Please use EVAL.')
}
