// The report of a chaos run: a self-contained HTML page that helps the reader decide whether to trust the
// tested software.

import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import type { HistoryEvent } from '../../linearizability/history.ts'
import { keyValueModel, type Operation, type Result } from '../../linearizability/key-value.ts'
import { conclusionOf } from '../checks/conclusion.ts'
import { longestWriteGapMs, type Violation } from '../checks/verdict.ts'
import { faultNamed } from '../faults/faults.ts'
import { describeSkipped } from '../faults/selection.ts'
import type { ChaosOutcome } from '../types.ts'
import { drawChart, roleNames } from './chart.ts'
import { outputSection } from './command-output.ts'
import { escapeText, jsonForScript } from './escape.ts'
import { type CallTimeSeries, quantile, seriesOf } from './series.ts'
import {
  commandSummary,
  countCalls,
  faultStatsOf,
  faultsNeverInjected,
  formatSeconds,
  reproductionCommandOf,
} from './summary.ts'

const readAsset = (name: string) => readFileSync(join(import.meta.dirname, '../assets', name), 'utf8')

/** Returns the HTML of the whole report. */
export function reportPage(outcome: ChaosOutcome): string {
  const { options, violations, command, skippedFaults = [] } = outcome
  const series = seriesOf(outcome.events, outcome.durationMs)
  const { svg, frame } = drawChart(outcome, series)
  const conclusion = conclusionOf(outcome)
  const hasFailed = conclusion.type === 'violated' || (command?.exitStatus ?? 0) !== 0
  const title = `Trivet chaos: ${conclusion.headline.toLowerCase()}, seed ${options.seed}`
  return `<!doctype html>
<html lang="en">
<head>
<meta charset="utf-8">
<meta name="viewport" content="width=device-width, initial-scale=1">
<title>${escapeText(title)}</title>
<style>${readAsset('report.css')}</style>
</head>
<body>
<header class="${hasFailed ? 'ill' : conclusion.type === 'passed' ? 'well' : 'unsure'}">
<h1>${headline(outcome)}</h1>
${command === undefined ? '' : `<p>${commandSummary(command, outcome.steps.length)}</p>`}
<p>${escapeText(describeVerdict(outcome))}</p>
${conclusion.notes.map((note) => `<p>${escapeText(note)}</p>`).join('')}
<p class="command"><code>${escapeText(reproductionCommandOf(outcome))}</code> · ${outcome.startedAt.toISOString().replace('T', ' ').slice(0, 19)} UTC</p>
</header>
<main>
${summaryTiles(outcome, series)}
${violations.length === 0 ? '' : violationSection(outcome)}
<section>
<h2>What happened</h2>
${legend()}
<div id="plot">${svg}<div id="tip" hidden></div></div>
</section>
${outputSection(outcome)}
${faultSection(outcome)}
${skippedFaults.map((group) => `<p class="checks">${escapeText(describeSkipped(group))}</p>`).join('')}
${stepSection(outcome)}
${checksSection()}
</main>
<script>const frame = ${jsonForScript(frame)}, series = ${jsonForScript(series)};
${readAsset('report.js')}</script>
</body>
</html>
`
}

function headline(outcome: ChaosOutcome): string {
  const { command } = outcome
  const { type, headline: verdictText } = conclusionOf(outcome)
  if (command === undefined) return verdictText
  return `Command ${command.exitStatus === 0 ? 'passed' : 'failed'} · ${verdictText}${type === 'passed' || type === 'violated' ? ' in Trivet' : ''}`
}

function describeVerdict(outcome: ChaosOutcome): string {
  const { options, steps, durationMs, replicas } = outcome
  const { type } = conclusionOf(outcome)
  const runDescription = `${options.nodes} nodes, ${Math.round(durationMs / 1000)} s, ${steps.length} steps with faults`
  if (type === 'overloaded' || type === 'undecided') return `${runDescription}.`
  if (type === 'violated')
    return `${runDescription}. The responses to clients or the data of the nodes violate Trivet's guarantees; see below.`
  return (
    `${runDescription}. The history is linearizable, no acknowledged write was lost or applied twice, all nodes hold the same ` +
    `${replicas[0]?.keys.size ?? 0} keys, and all served again after every fault.`
  )
}

function summaryTiles(outcome: ChaosOutcome, series: CallTimeSeries): string {
  const { calls, ok, failed, unknown, writes } = countCalls(outcome.events)
  const latencies = series.buckets.flatMap(({ p99 }) => p99 ?? []).toSorted((a, b) => a - b)
  const recoveryTimesMs = outcome.steps.flatMap(({ recoveredAtMs, healedAtMs }) =>
    recoveredAtMs === undefined ? [] : [recoveredAtMs - healedAtMs],
  )
  const writeGapsMs = outcome.steps.map((step) => longestWriteGapMs(step, outcome.events))
  const tileContents: readonly (readonly [string, string, string])[] = [
    [String(calls), 'calls', `${writes} acknowledged writes`],
    [percent(ok, calls), 'answered', `${failed} refused, ${unknown} of unknown outcome`],
    [
      `${Math.round(quantile(latencies, 0.5) ?? 0)} ms`,
      'p99 latency',
      `median of the ${formatSeconds(series.bucketMs)} intervals; ${Math.round(latencies.at(-1) ?? 0)} ms in the worst`,
    ],
    [formatSeconds(Math.max(0, ...recoveryTimesMs)), 'longest recovery', 'until all nodes served again'],
    [formatSeconds(Math.max(0, ...writeGapsMs)), 'longest without a write', 'from a fault until all served'],
  ]
  const htmlParts = tileContents.map(
    ([value, name, detail]) =>
      `<div><strong>${escapeText(value)}</strong><span>${escapeText(name)}</span><small>${escapeText(detail)}</small></div>`,
  )
  return `<section class="tiles">${htmlParts.join('')}</section>`
}

function percent(part: number, whole: number): string {
  return whole === 0 ? '–' : `${((100 * part) / whole).toFixed(1)} %`
}

function legend(): string {
  const callLegendEntries = [
    ['answered', 'answered'],
    ['refused', 'refused, without effect'],
    ['unknown', 'unknown outcome'],
    ['p50', 'p50'],
    ['p99', 'p99'],
  ]
  const entries = [
    ...callLegendEntries,
    ...Object.entries(roleNames).map(([role, name]) => [`role ${role}`, name]),
  ]
  return `<p class="legend">${entries.map(([cssClass, name]) => `<span><i class="${cssClass}"></i>${name}</span>`).join('')}</p>`
}

function faultSection(outcome: ChaosOutcome): string {
  const rows = faultStatsOf(outcome)
  const neverInjectedNames = faultsNeverInjected(outcome)
  if (rows.length === 0) return ''
  const longestMs = Math.max(
    1,
    ...rows.flatMap(({ recoveryMs, writeGapMs }) => [recoveryMs.max, writeGapMs.max]).filter(Number.isFinite),
  )
  const renderBar = (ms: number, kind: string) =>
    Number.isNaN(ms) ? '' : `<b class="${kind}" style="width:${((100 * ms) / longestMs).toFixed(1)}%"></b>`
  const htmlParts = rows.map(
    ({
      fault,
      injectionCount: count,
      recoveryMs,
      writeGapMs,
    }) => `<tr><th scope="row" title="${escapeText(faultNamed(fault).description)}">${escapeText(fault)}</th><td>${count}</td>
<td>${formatSeconds(recoveryMs.median)}</td><td>${formatSeconds(recoveryMs.max)}</td><td class="bar">${renderBar(recoveryMs.max, 'recovery')}</td>
<td>${formatSeconds(writeGapMs.median)}</td><td>${formatSeconds(writeGapMs.max)}</td><td class="bar">${renderBar(writeGapMs.max, 'gap')}</td></tr>`,
  )
  return `<section><h2>Recovery by fault</h2>
<table><thead><tr><th>fault</th><th>times</th><th colspan="3">until all nodes served again: median, longest</th><th colspan="3">without an acknowledged write: median, longest</th></tr></thead>
<tbody>${htmlParts.join('\n')}</tbody></table>
${neverInjectedNames.length === 0 ? '' : `<p>There was no time for ${escapeText(neverInjectedNames.join(', '))}.</p>`}</section>`
}

function stepSection(outcome: ChaosOutcome): string {
  if (outcome.steps.length === 0) return ''
  const rows = outcome.steps.map((step) => {
    const { number, startedAtMs, healedAtMs, recoveredAtMs, injections, failure } = step
    const faultDescription = injections
      .map(({ fault, description }) => `<b>${escapeText(fault)}</b> ${escapeText(description)}`)
      .join('<br>')
    const recoveryText = recoveredAtMs === undefined ? 'not seen' : formatSeconds(recoveredAtMs - healedAtMs)
    return `<tr${failure === undefined ? '' : ' class="ill"'}><td>${number}</td><td>${formatSeconds(startedAtMs)}</td><td class="wide">${faultDescription}${failure === undefined ? '' : `<br><em>${escapeText(failure)}</em>`}</td><td>${formatSeconds(healedAtMs - startedAtMs)}</td><td>${recoveryText}</td><td>${formatSeconds(longestWriteGapMs(step, outcome.events))}</td></tr>`
  })
  return `<section><details${outcome.steps.length > 12 ? '' : ' open'}><summary><h2>All faults in order</h2></summary>
<table><thead><tr><th></th><th>at</th><th class="wide">what</th><th>lasted</th><th>recovery</th><th>without a write</th></tr></thead><tbody>${rows.join('\n')}</tbody></table></details></section>`
}

function violationSection({ violations, events, keptDirectory }: ChaosOutcome): string {
  const calls = callsByNumber(events)
  const htmlParts = violations.map(
    (violation) =>
      `<article><h3>${escapeText(violation.type)}</h3><pre>${escapeText(violation.text)}</pre>${violationCallTable(violation, calls)}</article>`,
  )
  const dataLocationNote =
    keptDirectory === undefined
      ? ''
      : `<p>Data and logs of the nodes: <code>${escapeText(keptDirectory)}</code></p>`
  return `<section class="violations"><h2>Checks that did not pass</h2>${htmlParts.join('\n')}${dataLocationNote}</section>`
}

type CallRecord = {
  readonly client: string
  readonly node: string
  readonly operation: Operation
  readonly invokedAt: number
  returnedAt?: number
  result?: Result
  reason?: string
}

function callsByNumber(events: readonly HistoryEvent[]): ReadonlyMap<number, CallRecord> {
  const calls = new Map<number, CallRecord>()
  for (const event of events) {
    if (event.type === 'invoke') {
      const { client, node, operation, time } = event
      calls.set(event.call, { client, node, operation, invokedAt: time })
      continue
    }
    const call = calls.get(event.call)
    if (call === undefined) continue
    call.returnedAt = event.time
    if (event.type === 'ok') call.result = event.result
    else call.reason = event.reason
  }
  return calls
}

/** Renders the calls of a violation as a table, with one bar on a time axis for each call. */
function violationCallTable({ callNumbers = [] }: Violation, calls: ReadonlyMap<number, CallRecord>): string {
  const sortedCalls = callNumbers
    .flatMap((number) => calls.get(number) ?? [])
    .toSorted((a, b) => a.invokedAt - b.invokedAt)
  const [firstCall] = sortedCalls
  if (firstCall === undefined) return ''
  const axisEnd =
    sortedCalls.reduce(
      (end, { returnedAt, invokedAt }) => Math.max(end, returnedAt ?? invokedAt),
      firstCall.invokedAt,
    ) + 1
  const percentOf = (time: number) => (100 * (time - firstCall.invokedAt)) / (axisEnd - firstCall.invokedAt)
  const rows = sortedCalls.map((call) => {
    const endTime = call.result === undefined ? axisEnd : (call.returnedAt ?? axisEnd)
    const text = keyValueModel.describe(call.operation, call.result)
    return `<tr><td>${escapeText(call.client)}</td><td>${escapeText(call.node)}</td><td>${formatSeconds(call.invokedAt)}</td><td class="wide">${escapeText(text)}${call.reason === undefined ? '' : ` (${escapeText(call.reason)})`}</td>
<td class="bar"><b class="${call.result === undefined ? 'unknown' : 'answered'}" style="margin-left:${percentOf(call.invokedAt).toFixed(2)}%;width:${Math.max(0.5, percentOf(endTime) - percentOf(call.invokedAt)).toFixed(2)}%"></b></td></tr>`
  })
  return `<table><thead><tr><th>client</th><th>node</th><th>at</th><th class="wide">call and answer</th><th>from call to response</th></tr></thead><tbody>${rows.join('\n')}</tbody></table>`
}

function checksSection(): string {
  return `<section class="checks"><h2>What the built-in clients checked</h2><ul>
<li>Linearizability of all gets, sets, deletes and conditional sets, key by key; a call of unknown outcome may have happened or not.</li>
<li>Every node has the last acknowledged write of each key, or a later one; no deleted key reappeared.</li>
<li>No value was written under two revisions, and no revision was given to two writes.</li>
<li>All nodes list the same keys, revisions and values at the same revision, with equal digests; every value is intact.</li>
<li>After every fault all nodes served again within a minute; while a majority was healthy, writes succeeded.</li>
<li>No node exited unexpectedly or gave an undocumented response, and no term had two leaders.</li>
</ul></section>`
}
