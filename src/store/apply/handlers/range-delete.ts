// Decides a range delete, and the refusals that it shares with a transaction's delete of a prefix.

import assert from 'node:assert/strict'
import { keepsHistory, maxUndoableBytes } from '../../history/histories.ts'
import type { CommandOf } from '../../model/commands.ts'
import { permits } from '../../model/grants.ts'
import { namespaceOf } from '../../model/namespaces.ts'
import { rangeDeleted } from '../../model/outcomes.ts'
import type { DeletedRange } from '../changes.ts'
import {
  type CommandState,
  type Decision,
  type HandlerContext,
  quotaExceeded,
  type Refused,
  refused,
} from '../commit.ts'
import type { FetchedRange } from '../range-scan.ts'

export function decideRangeDelete(
  command: CommandOf<'deleteRange'>,
  { state, fetchedRows, token }: HandlerContext,
): Decision {
  const { store: name, prefix } = command
  if (!permits(token.principal, { store: name, access: 'read-write', within: prefix }))
    return refused('access-denied')
  const store = state.stores.byNamespace(namespaceOf(token.principal, name))
  if (store === undefined) return refused('no-such-store')
  const fetched = fetchedRows.ranges.get(command)
  assert(
    fetched?.bounds !== undefined,
    'The range of a command must be fetched before the command is decided',
  )
  const range = { ...fetched, store, bounds: fetched.bounds }
  const refusal =
    refuseIfTooLarge(range, command, state) ?? (command.keepsHistory && refuseIfNotUndoable(range, state))
  if (refusal !== undefined) return { outcome: refusal }
  const revision = state.revision + 1
  const { rowNames, sparedRowNames } = range
  return {
    outcome: { ...rangeDeleted(rowNames.length, sparedRowNames.length), revision },
    revision,
    changesPerRevision: rowNames.length === 0 ? [] : [{ mutations: [], ranges: [range] }],
  }
}

/** Returns a refusal if the scan of a range has stopped at a limit. */
export function refuseIfTooLarge(
  { isComplete, hasTooManyLiveKeys }: FetchedRange,
  { maxKeys }: CommandOf<'deleteRange' | 'transaction'>,
  { limits }: CommandState,
): Refused | undefined {
  if (isComplete) return undefined
  return hasTooManyLiveKeys && maxKeys !== undefined
    ? { type: 'refused', code: 'range-too-large', limit: maxKeys, field: 'atomicKeys' }
    : { type: 'refused', code: 'range-too-large', limit: limits.rangeKeys }
}

/**
 * Returns a refusal if the store's history would lose the delete. Beyond the budget of a nearly full disk, the
 * history would start again (`Histories.chargeBudget`). Beyond its size limit, the next trim would cut it.
 */
function refuseIfNotUndoable(
  { store, rowNames, historyCostBytes, historyGrowthBytes }: DeletedRange,
  { histories: { budgetBytes }, feed: { author = '' } }: CommandState,
): Refused | undefined {
  if (!keepsHistory(store)) return undefined
  const maxBytes = maxUndoableBytes(store.definition.historyBytes)
  const growthBytes = historyGrowthBytes + rowNames.length * Buffer.byteLength(author)
  if (growthBytes > maxBytes) return { ...quotaExceeded('historyBytes', maxBytes), used: growthBytes }
  if (budgetBytes === undefined || historyCostBytes <= budgetBytes) return undefined
  return { ...quotaExceeded('budget of histories', budgetBytes), used: historyCostBytes }
}
