// The commands that add to a number, such as `INCR`. They keep the expiry and the content type of the key.

import type { Args } from '../resp/command-reader.ts'
import { RedisError } from '../resp/errors.ts'
import { isInt64, missingArgument, notIntegerMessage, parseInteger } from './arguments.ts'
import { type BlindWrite, type CommandSpec, type CommandSpecs, valueUpdateSpec } from './command.ts'
import { addFloats } from './long-double.ts'

const overflowMessage = 'ERR increment or decrement would overflow'
const zeroValue = Buffer.from('0')
/** A new counter gets the same content type as one that the store's `increment` operation creates. */
const newCounterOptions = { contentType: 'text/plain' } as const

const replyForOutcomes: BlindWrite['replyForOutcomes'] = ([outcome]) => {
  if (outcome?.type !== 'refused') return outcome?.type === 'incremented' ? outcome.value : undefined
  if (outcome.code === 'not-a-number') return new RedisError(notIntegerMessage)
  return outcome.code === 'overflow' ? new RedisError(overflowMessage) : undefined
}

function defineIncrementCommand(sign: bigint, arity: 2 | 3): CommandSpec {
  const parseKeyAndDelta = ([, key = missingArgument(), amount]: Args) => {
    const delta = amount === undefined ? sign : sign * parseInteger(amount)
    if (!isInt64(delta)) throw new RedisError('ERR decrement would overflow')
    return { key, delta }
  }
  return {
    ...valueUpdateSpec,
    arity,
    run: (args, view) => {
      const { key, delta } = parseKeyAndDelta(args)
      const entry = view.get(key)
      const sum = parseInteger(entry?.value ?? zeroValue) + delta
      if (!isInt64(sum)) throw new RedisError(overflowMessage)
      view.set(key, Buffer.from(String(sum)), entry ?? newCounterOptions)
      return sum
    },
    asBlindWrite: (args) => ({
      operations: [{ type: 'increment', ...parseKeyAndDelta(args), ttl: 'none', strict: true }],
      conditions: [],
      replyForOutcomes,
    }),
  }
}

export const counterCommands: CommandSpecs = {
  INCR: defineIncrementCommand(1n, 2),
  DECR: defineIncrementCommand(-1n, 2),
  INCRBY: defineIncrementCommand(1n, 3),
  DECRBY: defineIncrementCommand(-1n, 3),
  INCRBYFLOAT: {
    ...valueUpdateSpec,
    arity: 3,
    run: ([, key = missingArgument(), amount = missingArgument()], view) => {
      const entry = view.get(key)
      const sum = Buffer.from(addFloats(entry?.value ?? zeroValue, amount))
      view.set(key, sum, entry)
      return sum
    },
  },
}
