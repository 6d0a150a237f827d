// Reverts keys to their values at an earlier revision or time, one page of keys per request (safety rule 38).
// The nodes keep no state between pages. The cursor contains all progress, so any node can serve the next
// page or repeat one.

import { hash } from 'node:crypto'
import type { Reservation } from '../../budget/reservation.ts'
import { TrivetError } from '../../protocol/errors.ts'
import { type Growth, noGrowth } from '../../protocol/quota.ts'
import { operationLimits } from '../../protocol/rest.ts'
import type { RevertPage, SkipReason } from '../../protocol/undo.ts'
import { asBuffer } from '../../runtime/bytes.ts'
import type { ChangedKeyRow } from '../../store/model/history.ts'
import { parseAuthor } from '../input/new-token.ts'
import { parsePoint } from '../input/point.ts'
import type { Permit } from '../permit.ts'
import { invalid } from '../refusals.ts'
import {
  type ComparedKey,
  compareKeys,
  executeRewrites,
  isLockKey,
  type KeyContent,
  type KeyRewritePlan,
  planKeyRewrite,
  simulateRewrites,
  type UndoContext,
} from './rewriter.ts'

export type RevertRequest = {
  /** A request must have exactly one of `key`, `prefix` and `all`. */
  readonly key?: string | undefined
  readonly prefix?: string | undefined
  readonly all?: boolean | undefined
  /** The revision or time to revert to. */
  readonly to: string
  /** Reverts only the changes that the token with this name has made. */
  readonly by?: string | undefined
  readonly includeMinted?: boolean | undefined
  /**
   * The revision at which the user planned the revert, for example with a dry run. Keys that changed after
   * this revision are skipped. Default: the current revision when the first page is read.
   */
  readonly asOf?: number | undefined
  readonly includeExpired?: boolean | undefined
  readonly dryRun?: boolean | undefined
  readonly cursor?: string | undefined
}

type CursorPosition = {
  /** The revision that the keys are reverted to. */
  readonly targetRevision: number
  readonly plannedAtRevision: number
  readonly hasAuditEntry: boolean
  /** The last key of the previous page. */
  readonly afterKey: Uint8Array
  /**
   * How many keys and bytes the earlier pages of a dry run would have added to the store. It is tracked only
   * for a store with a quota.
   */
  readonly dryRunGrowth: Growth
}

/**
 * Reverts one page of keys. The permit must be of mode `read`. The memory reservation is for the keys'
 * earlier and current values.
 */
export async function revertPage(
  context: UndoContext,
  permit: Permit,
  request: RevertRequest,
  reservation: Reservation,
): Promise<RevertPage> {
  const { dryRun = false, includeExpired = false } = request
  const { by, includeMinted } = parseAuthor(request)
  const keyOrPrefix = Buffer.from(request.key ?? request.prefix ?? '')
  permit.requireGrant(dryRun ? 'read' : 'read-write', keyOrPrefix)
  // An empty prefix counts as absent, so that an unset shell variable cannot revert a whole store.
  if ([request.key !== undefined, request.prefix, request.all].filter(Boolean).length !== 1)
    throw invalid('prefix', 'A revert must have exactly one of key, a prefix that is not empty, and all')
  if (by === '') throw invalid('by', 'by must be the name of a token')
  const cursorPosition =
    request.cursor === undefined ? undefined : decodeCursor(permit, request, request.cursor)
  // Note the current revision before reading the page, as the default for `asOf`. The page is certain to
  // contain all changes up to this revision. It may miss changes that are made during the read.
  const revisionBeforeRead = context.node.state.revision
  const page = await context.history.changedKeys(
    permit,
    {
      ...(request.key === undefined ? { prefix: keyOrPrefix } : { key: keyOrPrefix }),
      from:
        cursorPosition === undefined
          ? parsePoint('to', request.to)
          : { revision: cursorPosition.targetRevision },
      fromField: 'to',
      by,
      includeMinted,
      latestStreak: true,
      after: cursorPosition?.afterKey,
      limit: operationLimits.operations,
      values: true,
    },
    { reservation },
  )
  const to = page.from
  const asOf = cursorPosition?.plannedAtRevision ?? request.asOf ?? Math.max(to, revisionBeforeRead)
  if (asOf < to || asOf > page.revision)
    throw invalid('asOf', `asOf must be a revision from ${to} to ${page.revision}`)
  const wantedKeys = page.keys.map((historyRow) => ({
    key: historyRow.key,
    content: contentOf(historyRow),
    mayDetachLease:
      historyRow.before?.value !== undefined &&
      historyRow.before.leased !== true &&
      !isLockKey(historyRow.key),
    historyRow,
  }))
  const comparedKeys = await compareKeys(context, permit, wantedKeys, { includeExpired, reservation })
  const rewritePlans = comparedKeys.flatMap(
    (comparedKey) => planKeyRevert(permit, comparedKey, { asOf, dryRun }) ?? [],
  )
  let hasAuditEntry = cursorPosition?.hasAuditEntry === true
  if (!dryRun && !hasAuditEntry && rewritePlans.some(({ write }) => write !== undefined))
    await context.audit.record(permit, {
      action: 'revert',
      prefix: keyOrPrefix,
      details: { to, asOf, by, includeMinted: includeMinted || undefined },
    })
  // A whole revert gets only one audit entry, and the cursor remembers that it exists. A page that reports
  // reverted keys but writes nothing is a retry. Its first attempt has made the entry, so that counts too.
  hasAuditEntry ||= rewritePlans.some(({ reportedAction }) => reportedAction.action !== 'skip')
  const { keys, growth } = dryRun
    ? await simulateRewrites(context, permit, rewritePlans, cursorPosition?.dryRunGrowth ?? noGrowth)
    : { keys: await executeRewrites(context, permit, rewritePlans, reservation), growth: noGrowth }
  return {
    to,
    asOf,
    keys,
    unchanged: wantedKeys.length - rewritePlans.length,
    ...(page.next && {
      cursor: encodeCursor(permit, request, {
        targetRevision: to,
        plannedAtRevision: asOf,
        hasAuditEntry,
        afterKey: page.next,
        dryRunGrowth: growth,
      }),
    }),
  }
}

function contentOf({ before }: ChangedKeyRow): KeyContent | undefined {
  return before?.value && { value: before.value, contentType: before.contentType, expires: before.expires }
}

/** Decides how to revert one key. Returns undefined if the key needs no change. */
function planKeyRevert(
  permit: Permit,
  comparedKey: ComparedKey & { readonly historyRow: ChangedKeyRow },
  { asOf, dryRun }: { readonly asOf: number; readonly dryRun: boolean },
): KeyRewritePlan | undefined {
  const { historyRow, currentItem } = comparedKey
  const { before, last } = historyRow
  const earlierChangesField = historyRow.hasEarlierStreak && { keepsEarlierChanges: true }
  const isPurged = before !== undefined && comparedKey.content === undefined
  const wasLeased = before?.leased === true
  // Delete the key if its earlier value cannot be restored, because that value has expired by now or belonged
  // to a lease. Without the unwanted write, the key would be gone by now too. Skipping the key instead would
  // keep the unwanted value forever.
  const shouldDelete =
    currentItem !== undefined &&
    (comparedKey.skipReason === 'expired' || (wasLeased && comparedKey.skipReason !== 'leased'))
  const keyToRewrite = shouldDelete
    ? { ...comparedKey, content: undefined, hasWantedContent: false, skipReason: undefined }
    : comparedKey
  if (keyToRewrite.hasWantedContent && !isPurged) {
    if (dryRun || last.revision <= asOf || last.by !== permit.token.name) return undefined
    // The key already has its earlier value, and this same token wrote it after the revert began. So this
    // request is a retry whose first response was lost. Report the key as reverted again, so that the
    // client's counts are right.
    const action =
      currentItem === undefined ? 'delete' : currentItem.createdRevision > asOf ? 'create' : 'overwrite'
    return { reportedAction: { key: asBuffer(historyRow.key).toString(), action, ...earlierChangesField } }
  }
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
  if (reason === undefined && currentItem?.revision !== historyRow.current?.revision)
    return planKeyRewrite(permit, keyToRewrite, 'changed')
  if (last.revision > asOf || historyRow.changedByOthers === true) reason ??= 'changed'
  const rewritePlan = planKeyRewrite(permit, keyToRewrite, reason)
  return {
    ...rewritePlan,
    reportedAction: {
      ...rewritePlan.reportedAction,
      ...(last.by !== undefined && { by: last.by }),
      ...(rewritePlan.write !== undefined && earlierChangesField),
    },
  }
}

/**
 * Encodes the cursor for the next page of a revert. It has a checksum over the request, which detects
 * mistakes such as continuing a dry run as a real revert. The checksum is not a signature: a forged cursor
 * gains nothing, because the token is authorized for every page.
 */
function encodeCursor(permit: Permit, request: RevertRequest, cursorPosition: CursorPosition): string {
  const { key, prefix, to, by, asOf, includeExpired = false, dryRun = false } = request
  const positionText = [
    cursorPosition.targetRevision,
    cursorPosition.plannedAtRevision,
    Number(cursorPosition.hasAuditEntry),
    asBuffer(cursorPosition.afterKey).toString('base64url'),
    // Only a dry run has a growth.
    ...(cursorPosition.dryRunGrowth === noGrowth
      ? []
      : [cursorPosition.dryRunGrowth.keys, cursorPosition.dryRunGrowth.bytes]),
  ].join('.')
  const author = request.includeMinted === true ? [by] : by
  const hashedFields = JSON.stringify([
    permit.storeNumber,
    key,
    prefix,
    to,
    author,
    asOf,
    includeExpired,
    dryRun,
    positionText,
  ])
  return `${positionText}.${hash('sha256', hashedFields, 'base64url').slice(0, 22)}`
}

function decodeCursor(permit: Permit, request: RevertRequest, cursor: string): CursorPosition {
  const [, to, asOf, hasAuditEntry, after, keys, bytes] =
    /^(\d{1,15})\.(\d{1,15})\.([01])\.([\w-]*)\.(?:(-?\d{1,15})\.(-?\d{1,15})\.)?/.exec(cursor) ?? []
  if (after !== undefined) {
    const cursorPosition = {
      targetRevision: Number(to),
      plannedAtRevision: Number(asOf),
      hasAuditEntry: hasAuditEntry === '1',
      afterKey: Buffer.from(after, 'base64url'),
      dryRunGrowth: keys === undefined ? noGrowth : { keys: Number(keys), bytes: Number(bytes) },
    }
    if (encodeCursor(permit, request, cursorPosition) === cursor) return cursorPosition
  }
  throw new TrivetError(
    'invalid-cursor',
    'The cursor must come from the previous page of a revert with the same parameters',
    { field: 'cursor' },
  )
}
