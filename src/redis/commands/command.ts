// The types that describe a Redis command in the command table.

import { operationLimits } from '../../protocol/rest.ts'
import type { KeyView } from '../../service/scripts/key-view.ts'
import type { Condition, Ttl } from '../../store/model/commands.ts'
import type { OperationResult, Outcome } from '../../store/model/outcomes.ts'
import type { Args } from '../resp/command-reader.ts'
import type { RedisReply } from '../resp/reply.ts'

export type CommandSpec = {
  /** The number of arguments, including the name. A negative number means at least that many. */
  readonly arity: number
  /** The positions of the first and last key, and the step between keys. -1 is the last argument. */
  readonly keys?: readonly [first: number, last: number, step: number]
  /** Whether the command reads or writes keys of the selected database. Absent if it uses no keys. */
  readonly access?: 'read' | 'write'
  /**
   * The position of the destination key among the arguments, for a command such as `COPY` that writes one key
   * and only reads the others.
   */
  readonly destinationArgIndex?: number
  /** Whether the command needs the values of its keys, and not just their size or expiry. */
  readonly needsValues?: true | ((args: Args) => boolean)
  /**
   * Set if the command runs a Lua script. It says whether the command's first argument is the script's source
   * (`EVAL`) or the script's SHA-1 (`EVALSHA`).
   */
  readonly luaScriptForm?: 'source' | 'sha'
  /**
   * Set if the command can take long even for a small request and a small reply. Such a command runs in a
   * worker thread, with a deadline.
   */
  readonly isSlow?: true
  /** Set if the command is allowed before `AUTH`. */
  readonly isAllowedBeforeAuth?: true
  /** Set if the command is allowed on a RESP2 connection that has subscriptions. */
  readonly isAllowedWhileSubscribed?: true
  /**
   * What happens to the command after `MULTI`: it is executed immediately, or it is refused. By default it is
   * queued for `EXEC`.
   */
  readonly behaviorInMulti?: 'immediate' | 'refused'
  /**
   * Evaluates the command: alone, within `EXEC`, or for a Lua script. A command without `run` needs the
   * connection, and has a handler in `session/handlers.ts`.
   */
  readonly run?: (args: Args, view: KeyView, context: RunContext) => RedisReply
  /**
   * Converts the command to a write of the store that needs no earlier read (a blind write). That is
   * cheaper than evaluating `run` in a script. Returns undefined if the command needs `run` with these
   * arguments.
   */
  readonly asBlindWrite?: (args: Args) => BlindWrite | undefined
}

export type RunContext = {
  readonly database: number
  /**
   * Returns a random number from 0 up to 1. A script runs again when it needs a key that was not loaded, and
   * it gets the same random numbers in each run. Otherwise a script that reads a randomly named key would
   * need a different key each time, and never finish.
   */
  readonly random: () => number
}

export type CommandSpecs = Readonly<Record<string, CommandSpec>>

/**
 * A command that a client has sent, with a valid number of arguments. A subcommand has a name such as
 * `CLIENT|ID`.
 */
export type Command = { readonly name: string; readonly spec: CommandSpec; readonly args: Args }

export type BlindOperation = { readonly key: Uint8Array } & (
  | { readonly type: 'set'; readonly value: Uint8Array; readonly contentType: string; readonly ttl: Ttl }
  | { readonly type: 'delete' }
  | { readonly type: 'increment'; readonly delta: bigint; readonly ttl: Ttl; readonly strict: true }
)

export type BlindWrite = {
  /** Only a write with one operation may have conditions. */
  readonly conditions: readonly Condition[]
  /** Several operations run as one transaction. */
  readonly operations: readonly BlindOperation[]
  /**
   * Converts the outcomes of the operations to the Redis reply. Returns undefined if the write was refused for
   * a reason that Redis does not have. The caller then replies with the refusal's own error.
   */
  readonly replyForOutcomes: (outcomes: readonly (Outcome | OperationResult)[]) => RedisReply | undefined
}

/** A command with more keys than one transaction takes must run as a script, which has a higher limit. */
export const maxBlindOperations = operationLimits.operations

export const keyReadSpec = { keys: [1, 1, 1], access: 'read' } as const
export const keyWriteSpec = { keys: [1, 1, 1], access: 'write' } as const
export const valueReadSpec = { ...keyReadSpec, needsValues: true } as const
export const valueUpdateSpec = { ...keyWriteSpec, needsValues: true } as const

/**
 * Returns the keys that a command names. For a Lua script, the result is valid only after `splitEvalArgs` has
 * accepted the arguments.
 */
export function keysOf({ spec, args }: Command): Args {
  if (spec.luaScriptForm !== undefined) return args.slice(3, 3 + Number(String(args[2])))
  if (spec.keys === undefined) return []
  const [first, last, step] = spec.keys
  const keyArgs = args.slice(first, last === -1 ? undefined : last + 1)
  return step === 1 ? keyArgs : keyArgs.filter((_, at) => at % step === 0)
}
