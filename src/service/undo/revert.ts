// Reverts keys to their values at an earlier revision or time, one page of keys per request (safety rule 38).
// The cursor contains all progress, so any node can serve the next page or repeat one.

import { randomBytes } from 'node:crypto'
import type { Reservation } from '../../budget/reservation.ts'
import { noGrowth } from '../../protocol/quota.ts'
import { operationLimits } from '../../protocol/rest.ts'
import { maxRevertPrefixes, type RevertPage } from '../../protocol/undo.ts'
import { parseAuthor } from '../input/new-token.ts'
import { parsePoint } from '../input/point.ts'
import { checkBounds } from '../limits.ts'
import type { Permit } from '../permit.ts'
import { invalid } from '../refusals.ts'
import { groupLimits } from './group-search.ts'
import type { VerdictCache } from './group-verdicts.ts'
import { decodeCursor, encodeCursor, invalidCursorError, type RevertRequest } from './revert-cursor.ts'
import { planKeys, type Revert } from './revert-keys.ts'
import { executeRewrites, simulateRewrites, type UndoContext } from './rewriter.ts'
import { WholeGroups } from './whole-groups.ts'

/**
 * Reverts one page of keys. The permit must be of mode `read`. The memory reservation is for the keys'
 * earlier and current values.
 */
export async function revertPage(
  context: UndoContext & { readonly verdictCache: VerdictCache },
  permit: Permit,
  request: RevertRequest,
  reservation: Reservation,
): Promise<RevertPage> {
  const { dryRun = false, includeExpired = false, independentKeys = false } = request
  const { by, includeMinted } = parseAuthor(request)
  const selection = parseSelection(context, permit, request)
  if (by === '') throw invalid('by', 'by must be the name of a token')
  const position = decodeCursor(permit, request)
  const { prefixIndex = 0, dryRunGrowth = noGrowth, run = randomBytes(8).toString('hex') } = position ?? {}
  const keyOrPrefix = selection[prefixIndex]
  if (keyOrPrefix === undefined) throw invalidCursorError()
  // Note the current revision before reading the page, as the default for `asOf`. The page is certain to
  // contain all changes up to this revision. It may miss changes that are made during the read.
  const revisionBeforeRead = context.node.state.revision
  const query = {
    fromField: 'to',
    by,
    includeMinted,
    latestStreak: true,
    limit: operationLimits.operations,
    // Without shared revisions, no key is tied to another.
    maxSharedRevisions: independentKeys ? undefined : groupLimits.writes + 1,
  }
  const page = await context.history.changedKeys(
    permit,
    {
      ...query,
      ...(request.key === undefined ? { prefix: keyOrPrefix } : { key: keyOrPrefix }),
      from: position === undefined ? parsePoint('to', request.to) : { revision: position.targetRevision },
      after: position?.afterKey,
      values: true,
    },
    { reservation },
  )
  const to = page.from
  const asOf = position?.plannedAtRevision ?? request.asOf ?? Math.max(to, revisionBeforeRead)
  if (asOf < to || asOf > page.revision)
    throw invalid('asOf', `asOf must be a revision from ${to} to ${page.revision}`)
  const revert: Revert = {
    ...{ context, permit, reservation, asOf, includeExpired, dryRun },
    query: { ...query, from: { revision: to } },
    selects: (key) =>
      request.key === undefined
        ? selection.some((prefix) => startsWith(key, prefix))
        : key.equals(keyOrPrefix),
  }
  // A verdict can name a key, so no other token may see it.
  const cacheKey = `${permit.tokenHash} ${run}`
  const verdicts = context.verdictCache.take(cacheKey)
  const groups = new WholeGroups(revert, verdicts, dryRunGrowth)
  const plannedKeys = await groups.plan(await planKeys(revert, page.keys))
  const plans = plannedKeys.flatMap(({ plan }) => plan ?? [])
  let hasAuditEntry = position?.hasAuditEntry === true
  if (!dryRun && !hasAuditEntry && plans.some(({ write }) => write !== undefined)) {
    const flags = { includeMinted: includeMinted || undefined, independentKeys: independentKeys || undefined }
    for (const prefix of selection)
      await context.audit.record(permit, { action: 'revert', prefix, details: { to, asOf, by, ...flags } })
  }
  // A whole revert is audited only once, and the cursor remembers that. A page that reports reverted keys but
  // writes nothing is a retry. Its first attempt has made the entries, so that counts too.
  hasAuditEntry ||= plans.some(({ reportedAction }) => reportedAction.action !== 'skip')
  const { keys, growth } = dryRun
    ? await simulateRewrites(context, permit, plans, dryRunGrowth)
    : { keys: await executeRewrites(context, permit, plans, reservation), growth: noGrowth }
  const result = { to, asOf, keys: groups.report(plans, keys), unchanged: plannedKeys.length - plans.length }
  const lastKey = plannedKeys.length < page.keys.length ? plannedKeys.at(-1)?.historyRow.key : page.next
  if (lastKey === undefined && prefixIndex === selection.length - 1) return result
  context.verdictCache.keep(cacheKey, verdicts)
  const cursor = encodeCursor(permit, request, {
    run,
    targetRevision: to,
    plannedAtRevision: asOf,
    hasAuditEntry,
    prefixIndex: lastKey === undefined ? prefixIndex + 1 : prefixIndex,
    afterKey: lastKey ?? keyOrPrefix,
    dryRunGrowth: growth,
  })
  return { ...result, cursor }
}

/**
 * Authorizes and returns the request's key, or its prefixes in key order. A prefix that another prefix covers is
 * left out. The whole store is the empty prefix.
 */
function parseSelection({ limits }: UndoContext, permit: Permit, request: RevertRequest): readonly Buffer[] {
  const { key, all, dryRun } = request
  const prefixes = [request.prefix ?? []].flat()
  const selection = (key === undefined && prefixes.length > 0 ? prefixes : [key ?? ''])
    .map((text) => Buffer.from(text))
    .sort(Buffer.compare)
  for (const keyOrPrefix of selection) permit.requireGrant(dryRun ? 'read' : 'read-write', keyOrPrefix)
  // An empty prefix counts as absent, so that an unset shell variable cannot revert a whole store.
  const hasPrefix = prefixes.some((prefix) => prefix !== '')
  if (
    [key !== undefined, hasPrefix, all].filter(Boolean).length !== 1 ||
    (hasPrefix && prefixes.includes(''))
  )
    throw invalid('prefix', 'A revert must have exactly one of key, prefixes that are not empty, and all')
  if (prefixes.length > maxRevertPrefixes)
    throw invalid('prefix', `A revert must have at most ${maxRevertPrefixes} prefixes`)
  if (hasPrefix) for (const prefix of selection) checkBounds({ prefix }, limits)
  return selection.filter((prefix, at) => !selection.slice(0, at).some((other) => startsWith(prefix, other)))
}

function startsWith(key: Buffer, prefix: Buffer): boolean {
  return prefix.equals(key.subarray(0, prefix.length))
}
