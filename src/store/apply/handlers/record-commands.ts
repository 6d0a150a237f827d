// Decides the commands on one key, and the commands that remove expired, deleted or dropped
// records.

import assert from 'node:assert/strict'
import { visitInSteps } from '../../../runtime/yielding.ts'
import type { CommandOf, KeyCommand } from '../../model/commands.ts'
import { isExpired } from '../../model/expiry.ts'
import { permits } from '../../model/grants.ts'
import { accessOf, definitionOf } from '../../model/operations.ts'
import type { Outcome } from '../../model/outcomes.ts'
import { isOpen } from '../../tables/stores.ts'
import type { Mutation } from '../changes.ts'
import {
  type Decision,
  type DecisionGenerator,
  doneDecision,
  type HandlerContext,
  refused,
} from '../commit.ts'
import { fetchedRecordByRowName } from '../fetch.ts'
import { rowLocation } from '../steps.ts'
import { decideOperation, undefinedIfExpired } from './key-checks.ts'
import { refuseIfOverQuota } from './quotas.ts'

type GarbageCollectionContext = Omit<HandlerContext, 'token'>

export function decideKeyCommand(command: KeyCommand, context: HandlerContext): Decision {
  const { state, step, fetchedRows, token } = context
  const { recordLocation } = step
  if (
    !permits(token.principal, { store: command.store, access: accessOf(command.type), within: command.key })
  )
    return refused('access-denied')
  if (recordLocation === undefined) return refused('no-such-store')
  const before = fetchedRecordByRowName(fetchedRows, recordLocation.name)
  const keyState = {
    store: recordLocation.store.definition,
    currentRecord: undefinedIfExpired(before, state),
    lease: state.leases.leaseOf(recordLocation.name),
  }
  const decision = decideOperation(command, command.conditions, keyState, context)
  if (decision.type === 'refused') return { outcome: decision }
  const { result } = decision
  const after = decision.type === 'put' ? decision.record : undefined
  const mutations = [{ store: recordLocation.store, location: recordLocation, before, after }]
  const quotaRefusal = refuseIfOverQuota(mutations, context)
  if (quotaRefusal !== undefined) return { outcome: quotaRefusal }
  const { alwaysIncreasesRevision } = definitionOf(command.type)
  const revision = state.revision + 1
  return {
    outcome: (alwaysIncreasesRevision && !('revision' in result)
      ? { ...result, revision }
      : result) as Outcome,
    revision: alwaysIncreasesRevision || 'revision' in result ? revision : undefined,
    changesPerRevision: decision.type === 'nothing' ? [] : [{ mutations }],
  }
}

/**
 * Decides an `expire` command. It deletes each listed record that still has the listed revision and has
 * expired by the log time. Both are checked again, because a client may have written or renewed the record
 * since the command was proposed. If the step ends a lease (`leaseToEnd`), the lease's records are deleted
 * regardless of their expiry.
 */
export function* decideExpire(
  { records, tokens }: CommandOf<'expire'>,
  { state, step: { leaseToEnd: lease }, fetchedRows }: GarbageCollectionContext,
): DecisionGenerator {
  const removals = new Map<string, Mutation>()
  let hasVisibleChange = false
  for (const { store: storeNumber, key, revision } of records) {
    const store = state.stores.byNumber(storeNumber)
    const location = rowLocation(storeNumber, key)
    const before = fetchedRows.records.get(location.name)
    if (store === undefined) continue
    // If the record was not found, a range delete may have hidden its row without removing it. That row is
    // still in the expiry index, so the leader would propose its expiry again and again. So the record gets a
    // mutation in that case too, which removes the hidden row.
    if (before !== undefined) {
      if (before.revision !== revision) continue
      if (lease === undefined && !isExpired(before, state.logTime)) continue
      hasVisibleChange ||= isOpen(store)
    }
    removals.set(location.name, { store, location, before, after: undefined })
    if (removals.size % state.thresholds.recordsPerStep === 0) yield
  }
  const execute = (): void => {
    if (lease !== undefined) state.leases.remove(lease)
    const expiredTokens = tokens.flatMap((hash) => state.tokens.expire(hash, state.logTime) ?? [])
    if (expiredTokens.length > 0) state.feed.notifyAccessEnded({ tokens: expiredTokens })
  }
  const changesPerRevision = [{ mutations: [...removals.values()], removalType: 'expire' as const }]
  return {
    ...doneDecision,
    revision: hasVisibleChange ? state.revision + 1 : undefined,
    changesPerRevision,
    execute,
  }
}

export function decideCollectDroppedStore(
  command: CommandOf<'collect'>,
  { state, fetchedRows }: GarbageCollectionContext,
): Decision {
  const store = state.stores.byNumber(command.store)
  const range = fetchedRows.ranges.get(command)
  assert(range !== undefined, 'The range of a command must be fetched before the command is decided')
  if (store?.dropped !== true) return doneDecision
  const mutations = range.locations.map((location) => {
    const before = fetchedRows.records.get(location.name)
    assert(before !== undefined, 'Every record of a collected range must be fetched')
    return { store, location, before, after: undefined }
  })
  const followUpWork = visitInSteps(range.isComplete ? [store] : [], (emptyStore) =>
    state.stores.forget(emptyStore),
  )
  return { ...doneDecision, changesPerRevision: [{ mutations }], followUpWork }
}

export function decideCollectRange(
  _: unknown,
  { state, fetchedRows: { hiddenRows } }: GarbageCollectionContext,
): Decision {
  if (hiddenRows === undefined) return doneDecision
  return {
    ...doneDecision,
    followUpWork: state.changes.removeHiddenRows([hiddenRows], () =>
      state.tombstones.recordRemovalProgress(hiddenRows.nextRowName),
    ),
  }
}
