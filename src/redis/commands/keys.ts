// The commands that test, delete, rename and copy keys.

import { RedisError, syntaxError } from '../resp/errors.ts'
import { okReply } from '../resp/reply.ts'
import { keywordOf, missingArgument, parseDatabaseNumber } from './arguments.ts'
import {
  type BlindWrite,
  type CommandSpec,
  type CommandSpecs,
  keyReadSpec,
  maxBlindOperations,
  valueUpdateSpec,
} from './command.ts'

const existsCommand: CommandSpec = {
  arity: -2,
  keys: [1, -1, 1],
  access: 'read',
  run: (args, view) => args.slice(1).filter((key) => view.has(key)).length,
}

const countDeleted: BlindWrite['replyForOutcomes'] = (outcomes) =>
  outcomes[0]?.type === 'deleted'
    ? outcomes.filter((outcome) => outcome.type === 'deleted' && outcome.deleted).length
    : undefined

const deleteCommand: CommandSpec = {
  arity: -2,
  keys: [1, -1, 1],
  access: 'write',
  run: (args, view) => args.slice(1).filter((key) => view.delete(key)).length,
  asBlindWrite: (args) => {
    if (args.length - 1 > maxBlindOperations) return undefined
    return {
      operations: args.slice(1).map((key) => ({ type: 'delete', key })),
      conditions: [],
      replyForOutcomes: countDeleted,
    }
  },
}

function defineRenameCommand({ onlyIfAbsent }: { readonly onlyIfAbsent: boolean }): CommandSpec {
  return {
    ...valueUpdateSpec,
    arity: 3,
    keys: [1, 2, 1],
    run: ([, from = missingArgument(), to = missingArgument()], view) => {
      const entry = view.get(from)
      if (entry === undefined) throw new RedisError('ERR no such key')
      if (onlyIfAbsent && view.has(to)) return 0
      if (from.equals(to)) return okReply
      view.delete(from)
      view.set(to, entry.value, entry)
      return onlyIfAbsent ? 1 : okReply
    },
  }
}

export const keyCommands: CommandSpecs = {
  EXISTS: existsCommand,
  TOUCH: existsCommand,
  TYPE: {
    ...keyReadSpec,
    arity: 2,
    run: ([, key = missingArgument()], view) => ({ status: view.has(key) ? 'string' : 'none' }),
  },
  DEL: deleteCommand,
  UNLINK: deleteCommand,
  RENAME: defineRenameCommand({ onlyIfAbsent: false }),
  RENAMENX: defineRenameCommand({ onlyIfAbsent: true }),
  COPY: {
    ...valueUpdateSpec,
    arity: -3,
    keys: [1, 2, 1],
    destinationArgIndex: 2,
    run: ([, from = missingArgument(), to = missingArgument(), ...options], view, { database }) => {
      let shouldReplace = false
      for (let argIndex = 0; argIndex < options.length; argIndex++) {
        const name = keywordOf(options[argIndex])
        if (name === 'REPLACE') shouldReplace = true
        else if (name !== 'DB') throw syntaxError()
        else if (parseDatabaseNumber(options[++argIndex] ?? missingArgument()) !== database)
          throw new RedisError('UNSUPPORTED The DB of COPY must be the selected database')
      }
      if (from.equals(to)) throw new RedisError('ERR source and destination objects are the same')
      const entry = view.get(from)
      if (entry === undefined || (!shouldReplace && view.has(to))) return 0
      view.set(to, entry.value, entry)
      return 1
    },
  },
}
