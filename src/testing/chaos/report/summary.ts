// Summarizes the result of a chaos run as text for a terminal.

import type { HistoryEvent } from '../../linearizability/history.ts'
import { conclusionOf, realViolationsOf } from '../checks/conclusion.ts'
import { describeCpuWait } from '../checks/cpu-wait.ts'
import { formatMiB, isWriteResult, longestWriteGapMs } from '../checks/verdict.ts'
import { hasProcfs } from '../cluster/local-nodes.ts'
import { describeSkipped } from '../faults/selection.ts'
import { profileOf } from '../profiles.ts'
import type { ChaosOutcome } from '../types.ts'
import type { CommandRecord } from '../user-command.ts'

export type CallCounts = {
  readonly calls: number
  readonly ok: number
  readonly failed: number
  readonly unknown: number
  readonly writes: number
  readonly increments: number
}

export function countCalls(events: readonly HistoryEvent[]): CallCounts {
  let calls = 0
  let ok = 0
  let failed = 0
  let writes = 0
  let increments = 0
  for (const event of events) {
    if (event.type === 'invoke') calls += 1
    if (event.type === 'fail') failed += 1
    if (event.type !== 'ok') continue
    ok += 1
    const { type } = event.result
    if (isWriteResult(event.result)) writes += 1
    if (type === 'counted') increments += 1
  }
  return { calls, ok, failed, unknown: calls - ok - failed, writes, increments }
}

export type FaultStats = {
  readonly fault: string
  readonly injectionCount: number
  /** The median and the longest time until all nodes served clients again, in milliseconds. */
  readonly recoveryMs: MedianAndMax
  readonly writeGapMs: MedianAndMax
}

type MedianAndMax = { readonly median: number; readonly max: number }

/**
 * For each fault: how often it occurred, how long the nodes needed to serve again, and how long no write
 * succeeded.
 */
export function faultStatsOf({
  steps,
  events,
}: Pick<ChaosOutcome, 'steps' | 'events'>): readonly FaultStats[] {
  const stepsByFault = Map.groupBy(
    steps.flatMap((step) => step.injections.map(({ fault }) => ({ fault, step }))),
    ({ fault }) => fault,
  )
  return [...stepsByFault]
    .map(([fault, occurrences]) => ({
      fault,
      injectionCount: occurrences.length,
      recoveryMs: medianAndMaxOf(
        occurrences.flatMap(({ step }) =>
          step.recoveredAtMs === undefined ? [] : [step.recoveredAtMs - step.healedAtMs],
        ),
      ),
      writeGapMs: medianAndMaxOf(occurrences.map(({ step }) => longestWriteGapMs(step, events))),
    }))
    .toSorted((a, b) => a.fault.localeCompare(b.fault, 'en'))
}

function medianAndMaxOf(values: readonly number[]): MedianAndMax {
  const sorted = values.toSorted((a, b) => a - b)
  return { median: sorted[sorted.length >> 1] ?? Number.NaN, max: sorted.at(-1) ?? Number.NaN }
}

/** The selected faults that never occurred, because the run ended first. */
export function faultsNeverInjected({
  faults,
  steps,
}: Pick<ChaosOutcome, 'faults' | 'steps'>): readonly string[] {
  const injectedFaults = new Set(steps.flatMap(({ injections }) => injections.map(({ fault }) => fault)))
  return faults.filter((fault) => !injectedFaults.has(fault))
}

export function formatSeconds(ms: number): string {
  return Number.isNaN(ms) ? '–' : `${(ms / 1000).toFixed(1)} s`
}

export function commandSummary({ exitStatus, endedAtMs }: CommandRecord, faults: number): string {
  const faultCountText =
    faults === 0 ? ', before any fault' : ` and ${faults} fault${faults === 1 ? '' : 's'}`
  return `The command exited with status ${exitStatus} after ${formatSeconds(endedAtMs)}${faultCountText}.`
}

/**
 * What the exit status of the user's command hides: a violation, or that the command has missed the faults.
 * Empty if there is neither.
 */
export function lastLineOf(outcome: ChaosOutcome): string {
  const { command, faults, options } = outcome
  if (command === undefined) return ''
  const types = new Set(realViolationsOf(outcome).map(({ type }) => type))
  if (types.size > 0)
    return `VIOLATION in Trivet: ${[...types].join(', ')}. The exit status ${command.exitStatus} is that of your command.\n`
  const missedCount = faultsNeverInjected(outcome).length
  if (missedCount === 0 || command.endedAtMs > options.seconds * 1000) return ''
  const missed =
    missedCount === faults.length ? 'any fault' : `${missedCount} of the ${faults.length} kinds of fault`
  return `Your command ended before it met ${missed}: make it run longer, for example in a loop.\n`
}

/** The command that repeats the run. It leaves no setting to a default. */
export function reproductionCommandOf({ options, faults, skippedFaults = [] }: ChaosOutcome): string {
  const { seconds, seed, nodes, rate, clients, threads, command } = options
  // Another machine may be able to inject the skipped faults, and `all` would then give another schedule.
  const faultsFlagValue =
    options.faults === 'all' && skippedFaults.length === 0 ? 'all' : faults.join(',') || 'none'
  const flags = Object.entries({
    seconds,
    nodes,
    seed,
    rate,
    clients,
    threads,
    faults: faultsFlagValue,
  }).map(([flag, value]) => `--${flag} ${value}`)
  const quoteForShell = (word: string) =>
    /^[\w@%+=:,./-]+$/.test(word) ? word : `'${word.replaceAll("'", "'\\''")}'`
  return [
    'trivet chaos',
    ...(options.heavy === true ? ['--heavy'] : []),
    ...flags,
    ...(command === undefined ? [] : ['--', ...command.map(quoteForShell)]),
  ].join(' ')
}

export function summaryOf(outcome: ChaosOutcome): string {
  const {
    options,
    violations,
    steps,
    replicas,
    keptDirectory,
    listingsAndWatches,
    abandonedRequestCount,
    repairs,
    peakMemoryBytes,
  } = outcome
  const { calls, ok, failed, unknown, writes, increments } = countCalls(outcome.events)
  const { command, skippedFaults = [] } = outcome
  const hasReaders = profileOf(options).clientGroups.includes('readers')
  const conclusion = conclusionOf(outcome)
  const rows = faultStatsOf(outcome)
  const neverInjectedNames = faultsNeverInjected(outcome)
  const nameWidth = Math.max(5, ...rows.map(({ fault }) => fault.length))
  const keyCount = replicas[0]?.keys.size ?? 0
  const changeCount = listingsAndWatches.watches.reduce((sum, watch) => sum + watch.changes.length, 0)
  const lines = [
    '',
    `${calls} calls: ${ok} answered (${writes} writes, ${increments} of them increments), ${failed} refused, ${unknown} of unknown outcome`,
    ...(hasReaders
      ? [
          `${listingsAndWatches.listings.length} pages, listings and snapshots; ${listingsAndWatches.watches.length} watches with ${changeCount} changes; ${abandonedRequestCount} requests abandoned`,
        ]
      : []),
    `${steps.length} steps on ${options.nodes} nodes in ${Math.round(outcome.durationMs / 1000)} s, seed ${options.seed};${replicas.length === 0 ? '' : ` ${keyCount} keys at the end;`} ${repairs.length} repairs`,
    ...repairs.map(({ node, time, why }) => `  ${node} after ${formatSeconds(time)}: ${why}`),
    `peak memory: ${[...peakMemoryBytes].map(([node, bytes]) => `${node} ${formatMiB(bytes)}`).join(', ') || 'not measured'}; ${describeCpuWait(outcome)}`,
    '',
    `${'fault'.padEnd(nameWidth)}  times  recovery (median, longest)  without a write (median, longest)`,
    ...rows.map(
      ({ fault, injectionCount: count, recoveryMs, writeGapMs }) =>
        `${fault.padEnd(nameWidth)}  ${String(count).padStart(5)}  ${formatSeconds(recoveryMs.median).padStart(8)}  ${formatSeconds(recoveryMs.max).padStart(8)}          ${formatSeconds(writeGapMs.median).padStart(8)}  ${formatSeconds(writeGapMs.max).padStart(8)}`,
    ),
    ...skippedFaults.map(describeSkipped),
    ...(neverInjectedNames.length === 0 ? [] : [`no time for: ${neverInjectedNames.join(', ')}`]),
    '',
    violations.length === 0
      ? 'No violation: linearizable, no write lost or made twice, all counters right, all replicas equal, recovered after every fault,\n' +
        `${hasReaders ? 'listings and watches right, ' : ''}no repair or exit without a cause${hasProcfs ? ', memory within 1 GiB, nothing leaked' : ''}.`
      : conclusion.type === 'violated'
        ? `VIOLATIONS: ${violations.length}`
        : `${conclusion.headline}:`,
    ...violations.map(({ type, text }) => `  ${type}: ${text.replaceAll('\n', '\n    ')}`),
    ...conclusion.notes,
    ...(keptDirectory === undefined ? [] : [`data and logs of the nodes: ${keptDirectory}`]),
    ...(command === undefined ? [] : [commandSummary(command, steps.length)]),
    `repeat: ${reproductionCommandOf(outcome)}`,
  ]
  return `${lines.join('\n')}\n`
}
