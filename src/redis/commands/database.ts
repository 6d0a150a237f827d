// The commands that work on all keys of a database, as they run in a transaction or a Lua script. When a
// client sends one of them alone, `session/listing.ts` executes it in pages instead.

import { lockKeyMarker } from '../../protocol/undo.ts'
import { type KeyView, toLatin1 } from '../../service/scripts/key-view.ts'
import type { Args } from '../resp/command-reader.ts'
import { arityError, RedisError, syntaxError } from '../resp/errors.ts'
import { okReply, type RedisReply } from '../resp/reply.ts'
import { keywordOf, missingArgument, parseInteger, truncatedTextOf } from './arguments.ts'
import type { CommandSpec, CommandSpecs } from './command.ts'
import {
  boundaryPrefixBetween,
  cursorForBoundaryPrefix,
  findBoundaryPrefix,
  maxExtraPageKeys,
  unknownCursorError,
} from './cursor.ts'
import { compileGlob, literalPrefix } from './glob.ts'

/**
 * The least and the most keys that one `SCAN` examines, whatever its `COUNT` option says. With the high
 * minimum, a small store is listed in one page and needs no cursor.
 */
const minScanCount = 1000
const maxScanCount = 100_000

const emptyPrefix = Buffer.alloc(0)

export type ScanRequest = {
  readonly cursor: number
  readonly pattern: Buffer
  readonly keysToExamine: number
  /**
   * False if the `TYPE` option names a type other than `string`. No key matches then, because all values are
   * strings.
   */
  readonly includesStringType: boolean
}

export function parseScan([, cursorArg, ...options]: Args): ScanRequest {
  const cursor = Number(truncatedTextOf(cursorArg))
  if (!/^\d*$/.test(truncatedTextOf(cursorArg)) || !Number.isSafeInteger(cursor))
    throw new RedisError('ERR invalid cursor')
  let pattern: Buffer = Buffer.from('*')
  let keysToExamine = 1
  let includesStringType = true
  for (let argIndex = 0; argIndex < options.length; argIndex += 2) {
    const name = keywordOf(options[argIndex])
    const value = options[argIndex + 1] ?? missingArgument()
    if (name === 'MATCH') pattern = value
    else if (name === 'COUNT') keysToExamine = Number(parseInteger(value))
    else if (name === 'TYPE') includesStringType = keywordOf(value) === 'STRING'
    else throw syntaxError()
    if (keysToExamine < 1) throw syntaxError()
  }
  return {
    cursor,
    pattern,
    includesStringType,
    keysToExamine: Math.min(Math.max(keysToExamine, minScanCount), maxScanCount),
  }
}

export function checkFlushOptions([, mode, extraArg]: Args): void {
  if (extraArg !== undefined || (mode !== undefined && !/^A?SYNC$/.test(keywordOf(mode)))) throw syntaxError()
}

export function matchingKeys(keys: readonly Buffer[], pattern: Buffer): Buffer[] {
  const matchesPattern = compileGlob(pattern)
  return keys.filter((key) => matchesPattern(toLatin1(key)))
}

export function randomKey(keys: readonly Buffer[], random = Math.random): RedisReply {
  return keys[Math.floor(random() * keys.length)] ?? null
}

function scan(args: Args, view: KeyView): RedisReply {
  const { cursor, pattern, keysToExamine, includesStringType } = parseScan(args)
  if (!includesStringType) return ['0', []]
  const prefixKeys = view.keys(literalPrefix(pattern))
  const startBoundary = cursor === 0 ? emptyPrefix : findBoundaryPrefix(cursor, prefixKeys)
  if (startBoundary === undefined) throw unknownCursorError()
  const remainingKeys = prefixKeys.filter((key) => key.compare(startBoundary) >= 0)
  const lastPageKey = remainingKeys[keysToExamine - 1]
  const lookaheadKey = remainingKeys[keysToExamine + maxExtraPageKeys - 1]
  if (lastPageKey === undefined || lookaheadKey === undefined)
    return ['0', matchingKeys(remainingKeys, pattern)]
  const endBoundary = boundaryPrefixBetween(lastPageKey, lookaheadKey)
  const page = remainingKeys
    .slice(0, keysToExamine + maxExtraPageKeys)
    .filter((key) => key.compare(endBoundary) < 0)
  return [String(cursorForBoundaryPrefix(endBoundary)), matchingKeys(page, pattern)]
}

const flushCommand: CommandSpec = {
  arity: -1,
  access: 'write',
  run: (args, view) => {
    checkFlushOptions(args)
    // The keys of locks stay, as they do in a range delete.
    for (const key of view.keys(emptyPrefix))
      if (!key.includes(lockKeyMarker) || view.get(key)?.expires === undefined) view.delete(key)
    return okReply
  },
}

export const databaseCommands = {
  SCAN: { arity: -2, access: 'read', isSlow: true, run: scan },
  KEYS: {
    // Redis takes one pattern. More arguments are allowed because the Spin framework sends `KEYS` with a list
    // of keys to read their values: see `session/handlers.ts`.
    arity: -2,
    access: 'read',
    isSlow: true,
    run: ([, pattern = missingArgument(), extraArg], view) => {
      if (extraArg !== undefined) throw arityError('keys')
      return matchingKeys(view.keys(literalPrefix(pattern)), pattern)
    },
  },
  DBSIZE: { arity: 1, access: 'read', run: (_, view) => view.keys(emptyPrefix).length },
  RANDOMKEY: {
    arity: 1,
    access: 'read',
    run: (_, view, { random }) => randomKey(view.keys(emptyPrefix), random),
  },
  FLUSHDB: flushCommand,
  FLUSHALL: flushCommand,
} satisfies CommandSpecs
