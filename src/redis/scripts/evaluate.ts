// Evaluates the commands of one script on a view of the keys. A script is a pipeline, a MULTI block or a
// single command such as EVAL. This code runs on a client thread or in a worker.

import assert from 'node:assert/strict'
import { TrivetError } from '../../protocol/errors.ts'
import { abortedJob, type KeyView, runJob } from '../../service/scripts/key-view.ts'
import type { JobResult, ScriptBatch, ScriptJob } from '../../service/scripts/types.ts'
import { splitEvalArgs } from '../commands/arguments.ts'
import type { Command, RunContext } from '../commands/command.ts'
import { lookUpCommand } from '../commands/table.ts'
import type { LuaEngine } from '../lua/engine.ts'
import { Random48 } from '../lua/integers.ts'
import { parseLuaScript } from '../lua/script.ts'
import type { Args } from '../resp/command-reader.ts'
import { errorReply, RedisError, resultOrErrorReply } from '../resp/errors.ts'
import { errorText, joinParts, type RedisReply, type ReplyPart, writeReply } from '../resp/reply.ts'
import { encodeAbort, encodeReplies, type RedisScript } from './format.ts'

const maxPrefetchBytes = 4 * 1024 * 1024
/**
 * The time limit for a script that combines the requests of several clients, in milliseconds. The leader
 * locks the script's keys only briefly, and a slower script would lose that lock. So a slower script is
 * aborted, and its requests run separately.
 */
const maxCombinedScriptMs = 50

type ScriptWithEngine = {
  readonly script: RedisScript
  /** Required if the commands include Lua scripts. */
  readonly engine?: LuaEngine | undefined
}

/**
 * Evaluates one script of a batch, and yields before each Redis command. The script's writes become visible
 * in `batch` only after its last command. Throws the errors of the Lua engine.
 */
export function* evaluateScript(
  batch: ScriptBatch,
  job: ScriptJob,
  scriptWithEngine: ScriptWithEngine,
): Generator<void, JobResult> {
  try {
    return yield* runJob(batch, job, (view) => evaluateCommands(view, scriptWithEngine))
  } catch (error) {
    return abortedJob(encodeAbort(errorReply(error).message))
  }
}

function* evaluateCommands(view: KeyView, scriptWithEngine: ScriptWithEngine): Generator<void, Uint8Array> {
  const { commands, respVersion, database, seed, isCombined } = scriptWithEngine.script
  const startedAt = performance.now()
  const randomGenerator = new Random48(seed)
  const context = { database, random: () => Number(randomGenerator.next()) / 2 ** 31 }
  let isInTransaction = false
  let requestCount = 0
  const replies: Uint8Array[] = []
  for (const args of commands) {
    yield
    if (isCombined && performance.now() - startedAt > maxCombinedScriptMs) throw runSeparatelyError()
    const command = lookUpCommand(args)
    if (command instanceof RedisError) throw command
    const { run } = command.spec
    const parts: ReplyPart[] = []
    try {
      if (command.name === 'MULTI' || command.name === 'EXEC') isInTransaction = command.name === 'MULTI'
      else if (run === undefined) parts.push(runLuaScript(command, view, scriptWithEngine, context))
      else
        writeReply(
          view.atomically(() => run(args, view, context)),
          respVersion,
          parts,
        )
    } catch (error) {
      // As in Redis, a failed command usually does not abort its transaction. But a `TrivetError`, such as an
      // exceeded size limit, does. Real Redis would have executed this command, so the transaction's other
      // commands may depend on its effect.
      if (isInTransaction && error instanceof TrivetError) throw error
      writeReply(errorReply(error), respVersion, parts)
    }
    if (!isInTransaction) {
      view.endClientRequest()
      requestCount += 1
    }
    view.countReplyBytes(parts.reduce((sum, { length }) => sum + length, 0))
    // `joinParts` copies the reply. A reply that is a slice of a value would keep the whole value in memory,
    // even after a later command has replaced the value.
    replies.push(joinParts(parts))
  }
  // Combining several requests into one script must not change their effect. It would for a key with a lease:
  // a plain `SET` detaches the key from the lease, but not if the same script has also read the key. In that
  // case the requests must run separately.
  if (requestCount > 1 && view.rewritesLeasedKey) throw runSeparatelyError()
  return encodeReplies(replies)
}

/**
 * The error that aborts a script of several requests. No client sees it, because the pipeline or the combiner
 * then runs each request separately.
 */
function runSeparatelyError(): RedisError {
  return new RedisError('ERR These requests must run separately')
}

/**
 * Runs a Lua script, and returns its reply in RESP. As in Redis, a script that raises an error keeps the
 * writes that it has made.
 */
function runLuaScript(
  { name, spec, args }: Command,
  view: KeyView,
  { script, engine }: ScriptWithEngine,
  context: RunContext,
): Buffer {
  const isScriptLoad = name === 'SCRIPT|LOAD'
  const sha = String(args[isScriptLoad ? 2 : 1])
  const source = script.luaScripts.get(sha)
  assert(
    source !== undefined && engine !== undefined,
    'A script includes its Lua sources, and runs in a worker',
  )
  const { body, declaredAccess } = parseLuaScript(source)
  if (declaredAccess === 'write' && spec.access === 'read')
    throw new RedisError('ERR Can not execute a script with write flag using *_ro command.')
  const mayWrite = (declaredAccess ?? spec.access) === 'write'
  let keyListingReply: RedisReply = null
  const callRedis = (calledArgs: Args): RedisReply => {
    const command = lookUpCommand(calledArgs)
    if (command instanceof RedisError) return withLuaErrorWording(command)
    const { run, access } = command.spec
    if (run === undefined) return new RedisError('ERR This Redis command is not allowed from script')
    if (access === 'write' && !mayWrite)
      return new RedisError('ERR Write commands are not allowed from read-only scripts.')
    // If `SELECT` fails, its error stops the whole script, and even `pcall` cannot catch it. Otherwise the
    // script would continue in the wrong database.
    if (command.name === 'SELECT') return run(calledArgs, view, context)
    const reply = resultOrErrorReply(() => view.atomically(() => run(calledArgs, view, context)))
    if (command.name === 'KEYS' || command.name === 'SCAN') keyListingReply = reply
    return reply
  }
  const keysAndArgv = isScriptLoad ? undefined : splitEvalArgs(args)
  const encodedReply = engine.run({
    sha,
    body,
    keysAndArgv,
    callRedis,
    seed: context.random() * 2 ** 31,
    respVersion: script.respVersion,
  })
  if (errorText({ encoded: encodedReply }) !== undefined && view.interruptionResult?.type === 'missing')
    prefetchListedKeys(view, keyListingReply)
  return encodedReply
}

/**
 * Makes sure that all keys that a Lua script got from `KEYS` or `SCAN` are loaded for the script's next run.
 * A key that is not loaded looks missing, so a script that loops over the list may fail at the first key.
 * Without this prefetch, each run would load only one more key.
 */
function prefetchListedKeys(view: KeyView, keyListingReply: RedisReply): void {
  let bytesToLoad = 0
  for (const key of Array.isArray(keyListingReply) ? keyListingReply.flat() : []) {
    const entry = key instanceof Uint8Array ? view.get(key) : undefined
    // Reading `entry.value` has a side effect: it marks the value to be loaded for the script's next run.
    // Until then the value looks empty. So the difference to `size` is the number of bytes that will be
    // loaded.
    if (entry !== undefined) bytesToLoad += entry.size - entry.value.length
    if (bytesToLoad > maxPrefetchBytes) return
  }
}

function withLuaErrorWording(error: RedisError): RedisError {
  if (error.message.startsWith('ERR unknown'))
    return new RedisError('ERR Unknown Redis command called from script')
  if (!error.message.startsWith('ERR wrong number')) return error
  return new RedisError('ERR Wrong number of args calling Redis command from script')
}
