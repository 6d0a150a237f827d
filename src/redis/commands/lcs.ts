// LCS: the longest common subsequence of two values.

import type { Args } from '../resp/command-reader.ts'
import { RedisError, syntaxError } from '../resp/errors.ts'
import type { RedisReply } from '../resp/reply.ts'
import { keywordOf, missingArgument, parseInteger } from './arguments.ts'
import { type CommandSpec, valueReadSpec } from './command.ts'

/**
 * The size limit of the dynamic programming table. The table has one cell of two bytes for each pair of
 * positions in the two values.
 */
const maxLengthTableCells = 16 * 1024 * 1024

/** A run of consecutive bytes that both values share, with its start position in each value. */
type CommonSubstring = { leftStart: number; rightStart: number; length: number }

/**
 * Returns the runs of the longest common subsequence, last run first. Among subsequences of equal length, it
 * chooses the same one as Redis.
 */
function findCommonSubstrings(left: Uint8Array, right: Uint8Array): readonly CommonSubstring[] {
  const tableWidth = right.length + 1
  if ((left.length + 1) * tableWidth > maxLengthTableCells)
    throw new RedisError(
      `UNSUPPORTED The product of the sizes of both values must be below ${maxLengthTableCells}`,
    )
  const lengthTable = new Uint16Array((left.length + 1) * tableWidth)
  const lcsLength = (i: number, j: number): number => lengthTable[i * tableWidth + j] ?? 0
  for (let i = 1; i <= left.length; i++)
    for (let j = 1; j <= right.length; j++)
      lengthTable[i * tableWidth + j] =
        left[i - 1] === right[j - 1]
          ? lcsLength(i - 1, j - 1) + 1
          : Math.max(lcsLength(i - 1, j), lcsLength(i, j - 1))
  const commonSubstrings: CommonSubstring[] = []
  let i = left.length
  let j = right.length
  while (i > 0 && j > 0) {
    const matchEnd = i
    while (i > 0 && j > 0 && left[i - 1] === right[j - 1]) {
      i -= 1
      j -= 1
    }
    if (i < matchEnd) commonSubstrings.push({ leftStart: i, rightStart: j, length: matchEnd - i })
    else if (lcsLength(i - 1, j) > lcsLength(i, j - 1)) i -= 1
    else j -= 1
  }
  return commonSubstrings
}

function parseOptions(args: Args): { readonly flags: ReadonlySet<string>; readonly minLength: bigint } {
  const flags = new Set<string>()
  let minLength = 0n
  for (let argIndex = 0; argIndex < args.length; argIndex++) {
    const name = keywordOf(args[argIndex])
    if (name === 'MINMATCHLEN') minLength = parseInteger(args[++argIndex] ?? missingArgument())
    else if (['IDX', 'LEN', 'WITHMATCHLEN'].includes(name)) flags.add(name)
    else throw syntaxError()
  }
  if (flags.has('IDX') && flags.has('LEN'))
    throw new RedisError('ERR If you want both the length and indexes, please just use IDX.')
  return { flags, minLength }
}

export const lcsCommand: CommandSpec = {
  ...valueReadSpec,
  arity: -3,
  keys: [1, 2, 1],
  isSlow: true,
  run: ([, first = missingArgument(), second = missingArgument(), ...options], view) => {
    const { flags, minLength } = parseOptions(options)
    const value = view.get(first)?.value ?? Buffer.alloc(0)
    const commonSubstrings = findCommonSubstrings(value, view.get(second)?.value ?? Buffer.alloc(0))
    const commonSubsequence = Buffer.concat(
      commonSubstrings.toReversed().map(({ leftStart: left, length }) => value.subarray(left, left + length)),
    )
    if (!flags.has('IDX')) return flags.has('LEN') ? commonSubsequence.length : commonSubsequence
    const ranges = commonSubstrings
      .filter(({ length }) => length >= minLength)
      .map(({ leftStart: left, rightStart: right, length }) => [
        [left, left + length - 1],
        [right, right + length - 1],
        ...(flags.has('WITHMATCHLEN') ? [length] : []),
      ])
    return new Map<string, RedisReply>([
      ['matches', ranges],
      ['len', commonSubsequence.length],
    ])
  },
}
