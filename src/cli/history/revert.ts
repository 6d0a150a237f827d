// `trivet revert`: shows a plan, asks for confirmation, and returns the plan's keys to an earlier point in
// the history.

import { type Command, Option } from 'commander'
import { TrivetError } from '../../protocol/errors.ts'
import { inStepsDescription, type KeyAction, skipCauseOf } from '../../protocol/undo.ts'
import type { RevertOptions, RevertResult } from '../../sdk/model/undo-types.ts'
import type { Store } from '../../sdk/store.ts'
import { writtenKeyCountOf } from '../../sdk/undo/counts.ts'
import { print, withClientOf, withConnectionFlags } from '../client/command.ts'
import type { ConnectionOptions } from '../client/connection.ts'
import { failOnClosedPipe, helpExample, wholeNumberParser } from '../flags.ts'
import { prefixOption } from '../prefixes.ts'
import { createProgressBar, keysText, type ProgressBar } from '../progress-bar.ts'
import { jsonLine } from '../terminal-text.ts'
import { historyPointHelp, parseHistoryPoint } from './point.ts'
import {
  actionLine,
  confirm,
  failIfSkipsNeedAttention,
  needsAttention,
  summaryOf,
  writeLines,
} from './report.ts'

type Flags = ConnectionOptions &
  Omit<RevertOptions, 'signal' | 'onProgress' | 'prefix'> & {
    readonly prefix?: readonly string[]
    readonly store: string
    readonly yes?: true
    readonly json?: true
  }

/**
 * Before it asks for confirmation, the command lists at most this many keys of each kind. A dry run lists all
 * of them.
 */
const maxExamples = 10

/** Adds the command `trivet revert`. */
export function addRevertCommand(program: Command): void {
  withConnectionFlags(program.command('revert'), '60s')
    .option('--store <name>', 'store to use', 'default')
    .addOption(prefixOption('revert the keys with this prefix').conflicts(['key', 'all']))
    .addOption(new Option('--key <key>', 'revert this key').conflicts('all'))
    .option('--all', 'revert the whole store')
    .requiredOption('--to <point>', historyPointHelp, parseHistoryPoint)
    .option('--by <token>', 'undo only the changes of this token, or RULE:SUBJECT')
    .option('--include-minted', 'with --by: also those of the tokens that it has minted')
    .option(
      '--as-of <revision>',
      'skip keys that changed after this revision, which a dry run prints',
      wholeNumberParser(0, Number.MAX_SAFE_INTEGER),
    )
    .option('--include-expired', "also bring back expired values, with the store's default TTL")
    .option('--independent-keys', 'revert each key by itself, even if that undoes half a transaction')
    .option('--dry-run', 'list every key that would change, but write nothing')
    .option('--yes', 'do not ask')
    .summary('return keys to an earlier revision or time')
    .description(
      'Shows what will change, asks, and then makes conditional writes. Keys that changed meanwhile are listed and not overwritten; ' +
        'the exit status is then 4. Keys that were written together go back together, or are all skipped. A revert can be repeated, and reverted.',
    )
    .addHelpText('after', helpExample('revert --store carts --prefix eu/ --to 30m --by deploy-bot'))
    .action((flags: Flags, command: Command) => {
      if (flags.key === undefined && flags.prefix?.includes('') !== false && !flags.all)
        command.error('error: a revert must have --key, a --prefix that is not empty, or --all', {
          exitCode: 2,
        })
      if (!flags.dryRun) failOnClosedPipe()
      const progress = createProgressBar()
      return withClientOf(flags, (client) =>
        planAndRevert(client.store(flags.store), flags, progress),
      ).finally(() => progress.end())
    })
}

function revert(
  store: Store,
  flags: Flags,
  onProgress: NonNullable<RevertOptions['onProgress']>,
): Promise<RevertResult> {
  const { key, prefix, all, to, by, includeMinted, asOf, includeExpired, independentKeys, dryRun } = flags
  return store.revert({
    ...{ key, prefix, all, to, includeMinted, asOf, includeExpired, independentKeys, dryRun, onProgress },
    ...(by !== undefined && { by }),
  })
}

async function planAndRevert(store: Store, flags: Flags, progress: ProgressBar): Promise<void> {
  const printActions = (keys: readonly KeyAction[]) => {
    if (keys.length > 0) progress.end()
    return writeLines(keys.map((keyAction) => (flags.json ? jsonLine(keyAction) : actionLine(keyAction))))
  }
  if (flags.dryRun) {
    const { plan, advice } = await makePlan(store, flags, printActions)
    for (const line of advice) progress.note(line)
    return print(flags, { ...plan, dryRun: true }, describePlan(plan, flags))
  }
  const plan = await showPlan(store, flags, progress)
  const { to, asOf } = plan
  const plannedWriteCount = writtenKeyCountOf(plan)
  if (plannedWriteCount > 0 && !flags.yes)
    await confirm(`Change ${keysText(plannedWriteCount)} in ${store.name}?`)
  // Print how to resume or undo the revert before it begins, because a killed process could not print that
  // afterwards.
  if (plannedWriteCount > 0)
    progress.note(
      `If interrupted, continue with --to ${to} --as-of ${asOf}. To undo this revert, use --to ${asOf} and --by with your token's name.`,
    )
  // If the plan has no writes, the user was not asked to confirm, so nothing may be written now either. The
  // revert then runs as a dry run, only to list the skipped keys.
  const dryRun = plannedWriteCount === 0
  const result = await revert(store, { ...flags, to, asOf, dryRun }, async (keys, counts) => {
    await printActions(
      keys.filter((key) => needsAttention({ reason: skipCauseOf(key) }) || key.keepsEarlierChanges),
    )
    if (plannedWriteCount > 1000)
      progress.show(
        `reverted ${keysText(writtenKeyCountOf(counts))}`,
        writtenKeyCountOf(counts) / plannedWriteCount,
      )
  })
  progress.end()
  if (dryRun && writtenKeyCountOf(result) > 0)
    throw new TrivetError(
      'condition-failed',
      'Nothing was written, because keys have changed or expired since the plan: run the revert again',
    )
  print(flags, { ...result, dryRun: false }, summaryOf(result, { dryRun: false }))
  failIfSkipsNeedAttention(result)
}

/**
 * Prints the plan on standard error, like the confirmation prompt, so that the user sees it even if standard
 * output goes to a file.
 */
async function showPlan(store: Store, flags: Flags, progress: ProgressBar): Promise<RevertResult> {
  const countByReasonOrAction = new Map<string, number>()
  let unlistedKeyCount = 0
  const { plan, advice } = await makePlan(store, flags, (keys, counts) => {
    for (const keyAction of keys) {
      const reasonOrAction = skipCauseOf(keyAction) ?? keyAction.action
      const earlierCount = countByReasonOrAction.get(reasonOrAction) ?? 0
      countByReasonOrAction.set(reasonOrAction, earlierCount + 1)
      if (earlierCount < maxExamples) progress.note(actionLine(keyAction))
      else unlistedKeyCount += 1
    }
    if (unlistedKeyCount > 1000) progress.show(`planned ${keysText(writtenKeyCountOf(counts))}`, undefined)
  })
  if (unlistedKeyCount > 0) progress.note(`... and ${unlistedKeyCount} more; --dry-run lists all`)
  for (const line of [...advice, describePlan(plan, flags)]) progress.note(line)
  return plan
}

/** Makes a dry run. `advice` has what the user should know about the transactions in the plan. */
async function makePlan(
  store: Store,
  flags: Flags,
  onProgress: NonNullable<RevertOptions['onProgress']>,
): Promise<{ readonly plan: RevertResult; readonly advice: readonly string[] }> {
  let hasSteps = false
  const plan = await revert(store, { ...flags, dryRun: true }, (keys, counts) => {
    hasSteps ||= keys.some(({ inSteps }) => inSteps)
    return onProgress(keys, counts)
  })
  const { tied, outside } = plan.skipped
  const advice = [
    hasSteps && inStepsDescription,
    outside && 'To undo a transaction, the revert must cover all its keys: add a --prefix, or use --all.',
    (tied ?? outside) &&
      'If keys that were written together do not depend on each other, add --independent-keys.',
  ]
  return { plan, advice: advice.filter((line) => typeof line === 'string') }
}

function describePlan(plan: RevertResult, { by }: Flags): string {
  const isEmpty = writtenKeyCountOf(plan) + plan.unchanged + Object.keys(plan.skipped).length === 0
  const hint = isEmpty && by !== undefined ? `; no token named ${by} has changed these keys since then` : ''
  return `to revision ${plan.to}, as of revision ${plan.asOf}: ${summaryOf(plan, { dryRun: true })}${hint}`
}
