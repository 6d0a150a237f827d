// Prints the actions of a bulk change, such as a revert or a partial restore, and asks the user for
// confirmation.

import { once } from 'node:events'
import { createInterface } from 'node:readline'
import { TrivetError } from '../../protocol/errors.ts'
import {
  earlierChangesDescription,
  type KeyAction,
  type SkipCause,
  skipCauseOf,
  skipCauses,
  skipDescriptions,
} from '../../protocol/undo.ts'
import type { UndoCounts } from '../../sdk/model/undo-types.ts'
import { keysText } from '../progress-bar.ts'
import { printable } from '../terminal-text.ts'

/**
 * Writes lines to standard output. Waits for a slow reader, so that a long report does not pile up in memory.
 */
export async function writeLines(lines: readonly string[]): Promise<void> {
  if (lines.length > 0 && !process.stdout.write(`${lines.join('\n')}\n`)) await once(process.stdout, 'drain')
}

export function actionLine(keyAction: KeyAction): string {
  const { key, action, reason, tie, tiedTo, by, keepsEarlierChanges } = keyAction
  const cause = skipCauseOf(keyAction)
  const notes = [
    tie === 'split' && reason && skipDescriptions[reason],
    cause && `${skipDescriptions[cause]}${tiedTo === undefined ? '' : `: ${printable(tiedTo)}`}`,
    by && `last changed by ${printable(by)}`,
    keepsEarlierChanges && earlierChangesDescription,
  ].filter(Boolean)
  return `${action.padEnd(9)} ${printable(key)}${notes.length === 0 ? '' : `  (${notes.join('; ')})`}`
}

export function addCounts(one: UndoCounts, other: UndoCounts): UndoCounts {
  const skipped = { ...one.skipped }
  for (const reason of skipCauses) {
    const count = other.skipped[reason]
    if (count !== undefined) skipped[reason] = (skipped[reason] ?? 0) + count
  }
  return {
    created: one.created + other.created,
    overwritten: one.overwritten + other.overwritten,
    deleted: one.deleted + other.deleted,
    unchanged: one.unchanged + other.unchanged,
    skipped,
  }
}

export function summaryOf(counts: UndoCounts, { dryRun }: { readonly dryRun: boolean }): string {
  const { created, overwritten, deleted, unchanged, skipped } = counts
  const countTexts = (
    [
      [dryRun ? 'would create' : 'created', created],
      [dryRun ? 'would overwrite' : 'overwrote', overwritten],
      [dryRun ? 'would delete' : 'deleted', deleted],
    ] as const
  ).flatMap(([verb, count]) => (count === 0 ? [] : `${verb} ${keysText(count)}`))
  return [
    countTexts.join(', ') || 'nothing to change',
    ...(unchanged === 0 ? [] : [`${keysText(unchanged)} already the same`]),
    ...skipCauses.flatMap((reason) => {
      const count = skipped[reason]
      return count === undefined
        ? []
        : `${dryRun ? 'would skip' : 'skipped'} ${keysText(count)} (${skipDescriptions[reason]})`
    }),
  ].join('; ')
}

/**
 * Whether a skipped key needs the user's attention. A key does not need attention if it was skipped as
 * expected: because it already exists, has expired, or belongs to a lease.
 */
export function needsAttention({ reason }: { readonly reason?: SkipCause | undefined }): boolean {
  return reason !== undefined && !['exists', 'expired', 'leased'].includes(reason)
}

/**
 * Throws `condition-failed` if a skipped key needs attention, so that the exit status tells shell scripts
 * that the result is incomplete.
 */
export function failIfSkipsNeedAttention({ skipped }: UndoCounts): void {
  const unexpectedSkipCount = skipCauses.reduce(
    (sum, reason) => sum + (needsAttention({ reason }) ? (skipped[reason] ?? 0) : 0),
    0,
  )
  if (unexpectedSkipCount > 0)
    throw new TrivetError(
      'condition-failed',
      `Skipped ${keysText(unexpectedSkipCount)}, which you must check; all others are done`,
    )
}

/** Rejects unless the user answers yes on standard input. */
export async function confirm(question: string): Promise<void> {
  process.stderr.write(`${question} [y/N] `)
  const lines = createInterface({ input: process.stdin })
  const { value: answer } = await lines[Symbol.asyncIterator]().next()
  lines.close()
  // Close standard input, because an open pipe would keep the process alive.
  process.stdin.destroy()
  if (answer === undefined || !process.stdin.isTTY) process.stderr.write('\n')
  if (!/^y(es)?$/i.test(answer?.trim() ?? ''))
    throw new Error('Nothing was changed: you must answer yes, or pass --yes.')
}
