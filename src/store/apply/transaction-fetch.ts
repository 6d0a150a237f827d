// Fetches the records of a transaction. It reads the metadata for both branches, but ranges and values only
// for the branch that will run.

import { keyOrPrefixOf, type Operation } from '../model/commands.ts'
import { definitionOf } from '../model/operations.ts'
import {
  areConditionsMet,
  areKeyConditionsMet,
  permitsBranches,
  type Transaction,
} from './handlers/transaction.ts'
import { expectedRangesOf, fetchForPrefixDeletes, rangeDeleteLimit, rangeToDelete } from './range-fetch.ts'
import type { PartLocations, RecordFetch } from './record-fetch.ts'
import { keyLocator, type ReadContext } from './steps.ts'

export async function fetchForTransaction(
  command: Transaction,
  fetch: RecordFetch,
  readContext: ReadContext,
): Promise<void> {
  const { token } = command
  const { limits, thresholds } = readContext
  const principal = readContext.tokens.get(token)?.principal
  // In each of these cases the transaction will be refused, so nothing is read for it.
  if (principal === undefined) return
  if ([command.if, command.then, command.else].some(({ length }) => length > limits.operations)) return
  if (!permitsBranches(principal, command)) return

  const locate = keyLocator(token, readContext)
  const locateOperation = (operation: Operation) =>
    operation.type === 'deletePrefix' ? undefined : locate(operation.store, operation.key)
  const conditions = command.if.map((condition) => locate(condition.store, keyOrPrefixOf(condition)))
  const onSuccess = command.then.map(locateOperation)
  const onFailure = command.else.map(locateOperation)
  fetch.partLocations = { conditions, onSuccess, onFailure }
  const checkedKeys = conditions.filter((_, at) => command.if[at]?.type !== 'range')
  await fetch.readMetadata(checkedKeys.concat(onSuccess, onFailure))
  markReadableValues(command.then, onSuccess, fetch, limits.readBytes)
  markReadableValues(command.else, onFailure, fetch, limits.readBytes)
  const comparedLocations = conditions.filter((location, at) => {
    const condition = command.if[at]
    const record = location && fetch.records.get(location.name)
    if (condition?.type !== 'value' || record?.size !== condition.value.length) return false
    record.mayReadValue = true
    return true
  })
  await fetch.prefetch(comparedLocations, Number.POSITIVE_INFINITY)

  const expectedRanges = expectedRangesOf(command, readContext)
  if (expectedRanges.length > 0 && areKeyConditionsMet(command, readContext, fetch)) {
    const limit = { keys: limits.listedKeys, keyBytes: limits.rangeKeyBytes }
    fetch.rangeComparison = await fetch.rangeScan.compare(expectedRanges, limit)
    if (fetch.rangeComparison === 'too-large') return
  }

  const succeeds = areConditionsMet(command, readContext, fetch)
  const branch = succeeds ? command.then : command.else
  const locations = succeeds ? onSuccess : onFailure
  const prefixDeletes = branch.filter((operation) => operation.type === 'deletePrefix')
  if (prefixDeletes.length > 0) {
    const ranges = prefixDeletes.map((range) => rangeToDelete(range, token, readContext))
    const hasWrites = branch.some(({ type }, at) => type !== 'delete' && locations[at] !== undefined)
    const limit = rangeDeleteLimit(command, readContext)
    await fetchForPrefixDeletes(ranges, fetch, { readContext, limit, loadsLeasedKeys: hasWrites })
  }
  if (fetch.records.size === 0) return
  const needsRow = (_: unknown, at: number) => branch[at]?.type !== 'head' && branch[at]?.type !== 'exists'
  const deletedLocations = prefixDeletes.flatMap(
    (range) => fetch.rangeScan.ranges.get(range)?.locations ?? [],
  )
  await fetch.prefetch([...locations.filter(needsRow), ...deletedLocations], thresholds.readBytes)
}

/**
 * Marks which stored values the operations of a transaction's branch may read. The values that the branch
 * reads with `get` or `touch` may total `maxBytes`. They are counted in the order of the operations, once for
 * each key.
 */
function markReadableValues(
  branch: readonly Operation[],
  locations: PartLocations['onSuccess'],
  { records }: RecordFetch,
  maxBytes: number,
): void {
  const countedRecords = new Set<object>()
  let remainingBytes = maxBytes
  branch.forEach((operation, at) => {
    const location = locations[at]
    const record = location && records.get(location.name)
    if (record === undefined || operation.type === 'deletePrefix') return
    const isNeeded = definitionOf(operation.type).needsValue(operation, record.size)
    if (isNeeded !== 'within-limit') record.mayReadValue ||= isNeeded
    else if (!countedRecords.has(record)) {
      countedRecords.add(record)
      remainingBytes -= record.size
      record.mayReadValue ||= remainingBytes >= 0
    }
  })
}
