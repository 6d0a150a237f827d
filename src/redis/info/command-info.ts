// The COMMAND command, which describes the command table. Cluster clients use it to find the keys among a
// command's arguments.

import { keywordOf, splitEvalArgs } from '../commands/arguments.ts'
import { type CommandSpec, keysOf } from '../commands/command.ts'
import { commandTable, lookUpCommand } from '../commands/table.ts'
import type { Args } from '../resp/command-reader.ts'
import { RedisError } from '../resp/errors.ts'
import type { RedisReply } from '../resp/reply.ts'

/**
 * The most command names in one `COMMAND INFO`. Each description is far larger than its name, so without a
 * limit a small request could produce a huge reply.
 */
const maxCommandNames = 200

/** The names of all commands, without their subcommands. */
export const commandNames: readonly string[] = [
  ...new Set([...commandTable.keys()].map((name) => name.replace(/\|.*/, ''))),
]

function describeCommand(name: string): RedisReply {
  if (!commandNames.includes(name) && !commandTable.has(name)) return null
  const spec: CommandSpec = commandTable.get(name) ?? { arity: -2 }
  const flags = Object.entries({
    write: spec.access === 'write',
    readonly: spec.access === 'read',
    noscript: spec.run === undefined,
    no_auth: spec.isAllowedBeforeAuth,
    no_multi: spec.behaviorInMulti === 'refused',
    movablekeys: spec.luaScriptForm !== undefined,
  }).flatMap(([status, isSet]) => (isSet ? [{ status }] : []))
  // The four empty lists are the ACL categories, tips, key specifications and subcommands.
  return [name.toLowerCase(), spec.arity, new Set(flags), ...(spec.keys ?? [0, 0, 0]), [], [], [], []]
}

/** Answers `COMMAND INFO`. Describes all commands if `names` is empty. */
export function commandInfo(names: Args): RedisReply {
  if (names.length > maxCommandNames)
    throw new RedisError(`ERR COMMAND INFO must name at most ${maxCommandNames} commands`)
  return (names.length === 0 ? commandNames : names.map(keywordOf)).map(describeCommand)
}

export function commandKeys(args: Args): RedisReply {
  const command = lookUpCommand(args)
  if (command instanceof RedisError) {
    const invalidPart = commandTable.has(keywordOf(args[0]))
      ? 'number of arguments specified for command'
      : 'command specified'
    throw new RedisError(`ERR Invalid ${invalidPart}`)
  }
  if (command.spec.luaScriptForm !== undefined) return splitEvalArgs(args).keys
  if (command.spec.keys === undefined) throw new RedisError('ERR The command has no key arguments')
  return keysOf(command)
}
