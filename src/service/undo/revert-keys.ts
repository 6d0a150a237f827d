// Decides how a revert treats each key by itself, from the key's history and its current value.

import type { Reservation } from '../../budget/reservation.ts'
import { operationLimits } from '../../protocol/rest.ts'
import type { SkipReason } from '../../protocol/undo.ts'
import { asBuffer } from '../../runtime/bytes.ts'
import type { ChangedKeyRow, ChangedKeysQuery } from '../../store/model/history.ts'
import type { Permit } from '../permit.ts'
import {
  type ComparedKey,
  compareKeys,
  isLockKey,
  type KeyContent,
  type KeyRewritePlan,
  planKeyRewrite,
  type UndoContext,
} from './rewriter.ts'

/** One request of a revert, with its revisions resolved. */
export type Revert = {
  readonly context: UndoContext
  readonly permit: Permit
  readonly reservation: Reservation
  /** The fields that all its reads of changed keys share. */
  readonly query: Omit<ChangedKeysQuery, 'values'>
  readonly asOf: number
  readonly includeExpired: boolean
  readonly dryRun: boolean
  /** Whether the request's key or prefixes cover this key. */
  readonly selects: (key: Buffer) => boolean
}

export type PlannedKey = {
  readonly comparedKey: ComparedKey
  readonly historyRow: ChangedKeyRow
  /** Undefined if there is nothing to write or to report. */
  readonly plan: KeyRewritePlan | undefined
  /**
   * What the key means for the keys that were written together with it:
   *
   * - `pending`: the plan writes the key.
   * - `settled`: the key is already as the revert would leave it.
   * - `done`: the same, but this token has written the key alone since `asOf`, as a revert in steps does.
   * - `stays`: the key keeps a change that the revert cannot or must not undo.
   */
  readonly standing: 'pending' | 'settled' | 'done' | 'stays'
}

/** Plans the keys of these rows, which must have their values. */
export async function planKeys(revert: Revert, historyRows: readonly ChangedKeyRow[]): Promise<PlannedKey[]> {
  const wantedKeys = historyRows.map((historyRow) => ({
    key: historyRow.key,
    content: contentOf(historyRow),
    mayDetachLease:
      historyRow.before?.value !== undefined &&
      historyRow.before.leased !== true &&
      !isLockKey(historyRow.key),
    historyRow,
  }))
  const comparedKeys = await compareKeys(revert.context, revert.permit, wantedKeys, revert)
  return comparedKeys.map((comparedKey) => planKey(revert, comparedKey, comparedKey.historyRow))
}

/**
 * Whether `planKeys` may find that this key stays or is done. For all other keys, the row alone shows that they
 * are pending or settled, so their values need not be read.
 */
export function mayStay({ permit, asOf }: Revert, historyRow: ChangedKeyRow): boolean {
  const { key, before, current, last, changedByOthers } = historyRow
  return (
    last.revision > asOf ||
    changedByOthers ||
    isLockKey(key) ||
    (before?.purged ?? before?.leased ?? current?.leased) === true ||
    (before?.size ?? 0) > permit.maxValueBytes
  )
}

/**
 * Yields the history's rows for these keys, page by page. A key without a change to revert has no row. The
 * memory of each page stays reserved.
 */
export async function* readListedKeys(
  { context, permit, reservation, query }: Revert,
  listedKeys: readonly Buffer[],
  { values }: { readonly values: boolean },
): AsyncGenerator<readonly ChangedKeyRow[], void> {
  const sortedKeys = listedKeys.toSorted(Buffer.compare)
  for (let from = 0; from < sortedKeys.length; from += operationLimits.operations) {
    const keys = sortedKeys.slice(from, from + operationLimits.operations)
    let after: Uint8Array | undefined
    do {
      const heldBytes = reservation.size
      const page = await context.history.changedKeys(
        permit,
        { ...query, keys, after, values },
        { reservation, costOf: (bytes) => heldBytes + bytes },
      )
      reservation.forceResize(page.keys.reduce((sum, row) => sum + memoryOf(row), heldBytes))
      yield page.keys
      after = page.next
    } while (after !== undefined)
  }
}

/** Roughly the memory that a revert needs for a row, and for all that it derives from the row. */
function memoryOf({ key, before, sharedRevisions = [] }: ChangedKeyRow): number {
  return 300 + key.length + 8 * sharedRevisions.length + (before?.value?.length ?? 0)
}

function contentOf({ before }: ChangedKeyRow): KeyContent | undefined {
  return before?.value && { value: before.value, contentType: before.contentType, expires: before.expires }
}

function planKey(
  { permit, asOf, dryRun }: Revert,
  comparedKey: ComparedKey,
  historyRow: ChangedKeyRow,
): PlannedKey {
  const { currentItem } = comparedKey
  const { before, last } = historyRow
  const earlierChangesField = historyRow.hasEarlierStreak && { keepsEarlierChanges: true }
  const isPurged = before !== undefined && comparedKey.content === undefined
  const wasLeased = before?.leased === true
  // The earlier value cannot be restored, because it has expired by now or belonged to a lease. Without the
  // unwanted write, the key would be gone by now too.
  const shouldBeGone =
    comparedKey.skipReason === 'expired' || (wasLeased && comparedKey.skipReason !== 'leased')
  // Skipping such a key would keep the unwanted value forever.
  const shouldDelete = currentItem !== undefined && shouldBeGone
  const keyToRewrite = shouldDelete
    ? { ...comparedKey, content: undefined, hasWantedContent: false, skipReason: undefined }
    : comparedKey
  const planned = (standing: PlannedKey['standing'], plan?: KeyRewritePlan) => ({
    comparedKey: keyToRewrite,
    historyRow,
    plan,
    standing,
  })
  const hasWantedContent = keyToRewrite.hasWantedContent && !isPurged
  const isRightlyGone = currentItem === undefined && !isPurged && shouldBeGone
  // A later transaction holds the key's group back, even if it has left the earlier value. A transfer out of an
  // account can cancel a transfer into it, and undoing only the other half of the first would lose money.
  // A change after the read of the history may be such a transaction.
  const hasUnreadChange = currentItem?.revision !== historyRow.current?.revision
  const isInLaterTransaction =
    hasUnreadChange || historyRow.isSharedByOthers || (historyRow.sharedRevisions?.at(-1) ?? 0) > asOf
  if ((hasWantedContent || isRightlyGone) && last.revision > asOf && last.by === permit.token.name) {
    // This token has written the key after the revert began: with its transaction on an earlier page, or in an
    // attempt whose response was lost. Report the key as reverted, so that the client's counts are right.
    const action =
      currentItem === undefined ? 'delete' : currentItem.createdRevision > asOf ? 'create' : 'overwrite'
    const reportedAction = {
      key: asBuffer(historyRow.key).toString(),
      action,
      ...earlierChangesField,
    } as const
    return planned(isInLaterTransaction ? 'stays' : 'done', dryRun ? undefined : { reportedAction })
  }
  if (hasWantedContent) return planned(isInLaterTransaction ? 'stays' : 'settled')
  let reason: SkipReason | undefined = isPurged
    ? 'purged'
    : wasLeased && !shouldDelete
      ? 'leased'
      : keyToRewrite.skipReason
  // The key is attached to a lease, so only the lease's owner may restore its value. Report the key as
  // `changed`, which asks a person to check it. Lock keys keep the reason `leased`.
  if (reason === 'leased' && before !== undefined && currentItem !== undefined && !isLockKey(historyRow.key))
    reason = 'changed'
  // The key has changed between the read of its history and the read of its value. Skip it as `changed`. The
  // report names no author, because the history that was read does not have this change yet.
  if (reason === undefined && hasUnreadChange)
    return planned('stays', planKeyRewrite(permit, keyToRewrite, 'changed'))
  if (last.revision > asOf || historyRow.changedByOthers) reason ??= 'changed'
  const { reportedAction, write } = planKeyRewrite(permit, keyToRewrite, reason)
  const notes = { ...(last.by !== undefined && { by: last.by }), ...(write && earlierChangesField) }
  // A program must expect its expiring and leased keys to vanish, so their absence splits no transaction.
  const isHarmlessSkip = currentItem === undefined && (reason === 'expired' || reason === 'leased')
  return planned(write ? 'pending' : isHarmlessSkip && !isInLaterTransaction ? 'settled' : 'stays', {
    reportedAction: { ...reportedAction, ...notes },
    ...(write && { write }),
  })
}
