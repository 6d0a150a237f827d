// Says which ranges a command deletes or lists, and scans them within the command's limits.

import { type Command, type CommandOf, isRangeCondition } from '../model/commands.ts'
import { supports } from '../model/features.ts'
import { permits } from '../model/grants.ts'
import { namespaceOf } from '../model/namespaces.ts'
import { sparesLocks } from '../rows/lock-rows.ts'
import { narrowRange, type RecordRange } from '../rows/record-range.ts'
import { recordKey, recordRangeWithPrefix } from '../rows/row-keys.ts'
import type { ExpectedRange, RangeDeleteLimit, RangeToScan } from './range-scan.ts'
import type { RecordFetch } from './record-fetch.ts'
import { type ReadContext, storedKeyOf } from './steps.ts'

type NamedRange = Pick<CommandOf<'deleteRange'>, 'store' | 'prefix' | 'start' | 'end'>

export function fetchForRangeDelete(
  command: CommandOf<'deleteRange'>,
  fetch: RecordFetch,
  readContext: ReadContext,
): Promise<void> {
  return fetch.rangeScan.scan(
    [rangeToDelete(command, command.token, readContext)],
    rangeDeleteLimit(command, readContext),
  )
}

/** Returns the ranges that a command may delete, in the order in which apply would read them. */
export function rangesOf(command: Command, readContext: ReadContext): readonly RecordRange[] {
  if (command.type !== 'deleteRange' && command.type !== 'transaction') return []
  const operationsThatMayRun =
    command.type === 'deleteRange'
      ? [command]
      : command.then.concat(command.if.length > 0 ? command.else : [])
  return operationsThatMayRun.flatMap(
    (part) => ('prefix' in part && rangeOf(part, command.token, readContext)) || [],
  )
}

/** Returns the ranges of a transaction's conditions, without those for which it will be refused. */
export function expectedRangesOf(command: Command, readContext: ReadContext): readonly ExpectedRange[] {
  if (command.type !== 'transaction') return []
  return command.if.filter(isRangeCondition).flatMap((condition) => {
    const bounds = rangeOf(condition, command.token, readContext, 'read')
    return bounds === undefined ? [] : { bounds, count: condition.count, maxRevision: condition.maxRevision }
  })
}

/** Returns the most keys and key bytes that one command may delete by range or prefix. */
export function rangeDeleteLimit(
  { maxKeys: liveKeys }: CommandOf<'deleteRange' | 'transaction'>,
  { commandVersion, limits }: ReadContext,
): RangeDeleteLimit {
  const { rangeKeys: keys, rangeKeyBytes: keyBytes } = limits
  return supports(commandVersion, 'rangeKeyBytes') ? { keys, keyBytes, liveKeys } : { keys, liveKeys }
}

export function rangeToDelete(definition: NamedRange, token: string, readContext: ReadContext): RangeToScan {
  const bounds = rangeOf(definition, token, readContext)
  return {
    definition,
    bounds,
    usesIndex: true,
    sparesLocks: sparesLocks(definition, readContext.commandVersion),
  }
}

export async function fetchForPrefixDeletes(
  ranges: readonly RangeToScan[],
  fetch: RecordFetch,
  {
    readContext,
    limit,
    loadsLeasedKeys,
  }: {
    readonly readContext: ReadContext
    readonly limit: RangeDeleteLimit
    readonly loadsLeasedKeys: boolean
  },
): Promise<void> {
  if (!supports(readContext.commandVersion, 'largeRanges'))
    return fetch.rangeScan.scan(ranges, limit, () => true)
  const { smallRangeKeys, smallRangeBytes: bytes } = readContext.limits
  await fetch.rangeScan.scan(
    ranges,
    { ...limit, keys: Math.min(limit.keys, smallRangeKeys), bytes },
    () => true,
  )
  if (ranges.every(({ definition }) => fetch.rangeScan.ranges.get(definition)?.isComplete === true)) return
  // The first scan found too many keys to load each record, so the second scan mostly lists only their names.
  // Leased keys are an exception if the transaction also writes. The check of the lease limits must subtract
  // the deleted leased keys, and it sees only records that were loaded.
  const isLeased = (name: string) => loadsLeasedKeys && readContext.leases.leaseOf(name) !== undefined
  await fetch.rangeScan.scan(ranges, limit, (name) => fetch.wasRequestedByKey(name) || isLeased(name))
}

/**
 * Returns the row bounds of a range, or undefined if the store does not exist or the token lacks access. So
 * nothing is read for a command that will be refused.
 */
export function rangeOf(
  { store, prefix, start, end }: NamedRange,
  token: string,
  { stores, tokens }: ReadContext,
  access: 'read' | 'read-write' = 'read-write',
): RecordRange | undefined {
  const principal = tokens.get(token)?.principal
  if (principal === undefined || !permits(principal, { store, access, within: prefix })) return undefined
  const namespace = namespaceOf(principal, store)
  const openStore = stores.byNamespace(namespace)
  if (openStore === undefined) return undefined
  const rowKeyOfBound = (bound: Uint8Array | undefined) =>
    bound && recordKey(openStore.number, storedKeyOf(namespace, bound))
  return narrowRange(
    recordRangeWithPrefix(openStore.number, storedKeyOf(namespace, prefix)),
    rowKeyOfBound(start),
    rowKeyOfBound(end),
  )
}
