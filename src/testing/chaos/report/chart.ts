// The chart of a run: load, latency, roles and faults on one time axis, as a self-contained SVG.

import type { ObservedRole, RoleChange } from '../checks/observer.ts'
import type { StepRecord } from '../checks/verdict.ts'
import type { ChaosOutcome } from '../types.ts'
import type { CommandRecord } from '../user-command.ts'
import { escapeText } from './escape.ts'
import type { CallTimeSeries } from './series.ts'

const chartWidth = 1200
const leftMargin = 64
const rightMargin = 12
const laneGap = 30
const laneHeights = { load: 120, latency: 120, role: 18, fault: 18, output: 18 } as const

/** Converts a time in milliseconds to an x coordinate of the chart. */
type TimeScale = (time: number) => number

/**
 * The SVG markup of one horizontal strip (lane) of the chart, such as load or latency, and the strip's
 * height.
 */
type LaneDrawing = { readonly svg: string; readonly height: number }

/** The chart's geometry, which the page's script needs to convert the pointer's position to a time. */
export type ChartFrame = {
  readonly left: number
  readonly right: number
  readonly width: number
  readonly durationMs: number
}

export function drawChart(
  outcome: ChaosOutcome,
  series: CallTimeSeries,
): { readonly svg: string; readonly frame: ChartFrame } {
  const { durationMs, command } = outcome
  const spanMs = Math.max(
    durationMs,
    ...outcome.steps.map(({ healedAtMs, recoveredAtMs }) => recoveredAtMs ?? healedAtMs),
  )
  const timeToX: TimeScale = (time) =>
    roundToTenth(leftMargin + (Math.min(time, spanMs) / spanMs) * (chartWidth - leftMargin - rightMargin))
  const lanes: readonly { readonly title: string; readonly drawing: LaneDrawing }[] = [
    { title: 'calls per second of the built-in clients', drawing: drawLoadLane(series, timeToX) },
    { title: 'latency of answered calls', drawing: drawLatencyLane(series, timeToX) },
    { title: 'roles, as each node reports them', drawing: drawRoleLane(outcome, spanMs, timeToX) },
    {
      title: 'faults, and the time until all nodes served again',
      drawing: drawFaultLane(outcome.steps, timeToX),
    },
    ...(command === undefined
      ? []
      : [{ title: 'command output', drawing: drawOutputLane(command, timeToX) }]),
  ]
  let laneTop = 0
  const svgParts: string[] = []
  for (const { title, drawing } of lanes) {
    laneTop += laneGap
    svgParts.push(`<text class="lane" x="${leftMargin}" y="${laneTop - 9}">${title}</text>`)
    svgParts.push(`<g transform="translate(0 ${laneTop})">${drawing.svg}</g>`)
    laneTop += drawing.height
  }
  const faultBands = outcome.steps.map(({ startedAtMs, healedAtMs }) => {
    const startX = timeToX(startedAtMs)
    return `<rect class="band" x="${startX}" y="0" width="${roundToTenth(Math.max(1, timeToX(healedAtMs) - startX))}" height="${laneTop}"/>`
  })
  const violationLines = violationTimes(outcome).map((time) => {
    const x = timeToX(time)
    return `<line class="offence" x1="${x}" x2="${x}" y1="0" y2="${laneTop}"/>`
  })
  const height = laneTop + 28
  const svg = `<svg id="chart" viewBox="0 0 ${chartWidth} ${height}" role="img" aria-label="Load, latency, roles and faults over time">
${faultBands.join('')}
${svgParts.join('\n')}
${drawTimeAxis(spanMs, laneTop, timeToX)}
${violationLines.join('')}
<line id="cursor" x1="0" x2="0" y1="0" y2="${laneTop}" visibility="hidden"/>
</svg>`
  return { svg, frame: { left: leftMargin, right: rightMargin, width: chartWidth, durationMs: spanMs } }
}

/** The start times of the calls that are involved in a violation. */
function violationTimes({ violations, events }: ChaosOutcome): readonly number[] {
  const offendingCalls = new Set(violations.flatMap(({ callNumbers = [] }) => callNumbers))
  return events.flatMap((event) =>
    event.type === 'invoke' && offendingCalls.has(event.call) ? [event.time] : [],
  )
}

function drawLoadLane({ buckets, bucketMs }: CallTimeSeries, timeToX: TimeScale): LaneDrawing {
  const height = laneHeights.load
  const callsPerSecond = (calls: number) => (calls * 1000) / bucketMs
  const maxRate = Math.max(
    1,
    ...buckets.map(({ answered, refused, unknown }) => callsPerSecond(answered + refused + unknown)),
  )
  const axisMax = roundUpToAxisValue(maxRate)
  const valueToY = (value: number) => roundToTenth(height - (value / axisMax) * height)
  const bars = buckets.flatMap(({ time, answered, refused, unknown }) => {
    const x = timeToX(time)
    const barWidth = roundToTenth(Math.max(0.6, timeToX(time + bucketMs) - x - 0.4))
    let stackedRate = 0
    return (
      [
        ['answered', answered],
        ['refused', refused],
        ['unknown', unknown],
      ] as const
    ).flatMap(([kind, calls]) => {
      if (calls === 0) return []
      const bottomRate = stackedRate
      const topRate = stackedRate + callsPerSecond(calls)
      stackedRate = topRate
      return [
        `<rect class="${kind}" x="${x}" y="${valueToY(topRate)}" width="${barWidth}" height="${roundToTenth(valueToY(bottomRate) - valueToY(topRate))}"/>`,
      ]
    })
  })
  return {
    svg:
      drawGridLines([0, axisMax / 2, axisMax].map((value) => [valueToY(value), String(value)])) +
      bars.join(''),
    height,
  }
}

/**
 * Draws the latencies on a logarithmic scale, because a normal response takes milliseconds, and a response
 * that waits for an election takes a thousand times as long.
 */
function drawLatencyLane({ buckets, bucketMs }: CallTimeSeries, timeToX: TimeScale): LaneDrawing {
  const height = laneHeights.latency
  const minMs = 1
  const maxMs = 10_000
  const valueToY = (ms: number) => {
    const heightFraction =
      Math.log10(Math.min(maxMs, Math.max(minMs, ms)) / minMs) / Math.log10(maxMs / minMs)
    return roundToTenth(height - heightFraction * height)
  }
  const drawLine = (kind: 'p50' | 'p99') => {
    let path = ''
    let isDrawing = false
    for (const bucket of buckets) {
      const value = bucket[kind]
      if (value !== undefined)
        path += `${isDrawing ? 'L' : 'M'}${roundToTenth(timeToX(bucket.time + bucketMs / 2))} ${valueToY(value)}`
      isDrawing = value !== undefined
    }
    return `<path class="${kind}" d="${path}"/>`
  }
  const gridLines = [1, 10, 100, 1000, 10_000].map(
    (ms) => [valueToY(ms), ms < 1000 ? `${ms} ms` : `${ms / 1000} s`] as const,
  )
  return { svg: drawGridLines(gridLines) + drawLine('p99') + drawLine('p50'), height }
}

function drawRoleLane(outcome: ChaosOutcome, spanMs: number, timeToX: TimeScale): LaneDrawing {
  const rows = outcome.nodes.map((node, row) => {
    const changes = outcome.roleChanges.filter((change) => change.node === node)
    const y = row * laneHeights.role
    const roleRects = changes.map((change, index) =>
      drawRoleRect(change, changes[index + 1]?.time ?? spanMs, y, timeToX),
    )
    return `<text class="tick" x="${leftMargin - 8}" y="${y + 12}" text-anchor="end">${escapeText(node)}</text>${roleRects.join('')}`
  })
  return { svg: rows.join(''), height: outcome.nodes.length * laneHeights.role }
}

function drawRoleRect(change: RoleChange, endTime: number, y: number, timeToX: TimeScale): string {
  const { role, term, time } = change
  const x = timeToX(time)
  const title = `${change.node}: ${roleNames[role]}${term === undefined ? '' : ` in term ${term}`}, ${formatSeconds(time)} – ${formatSeconds(endTime)}`
  return `<rect class="role ${role}" x="${x}" y="${y + 2}" width="${roundToTenth(Math.max(0.5, timeToX(endTime) - x))}" height="${laneHeights.role - 4}"><title>${escapeText(title)}</title></rect>`
}

export const roleNames: Readonly<Record<ObservedRole, string>> = {
  leader: 'leader',
  follower: 'follower',
  candidate: 'candidate',
  learner: 'learner',
  silent: 'no answer',
  paused: 'frozen',
  down: 'not running',
  gone: 'no member any more',
}

function drawFaultLane(steps: readonly StepRecord[], timeToX: TimeScale): LaneDrawing {
  /**
   * Faults that overlap in the chart are drawn in separate rows. This is the x coordinate up to which each
   * row is occupied.
   */
  const endXByRow: number[] = []
  const bars = steps.flatMap((step) => {
    const { startedAtMs, healedAtMs, recoveredAtMs, number } = step
    const injections =
      step.injections.length > 0
        ? step.injections
        : [{ fault: 'failed', description: step.failure ?? '', nodes: [] }]
    return injections.map(({ fault, description }) => {
      const x = timeToX(startedAtMs)
      const label = `${number} ${fault}`
      const endX = Math.max(timeToX(recoveredAtMs ?? healedAtMs), x + 8 + label.length * 6.2)
      let row = endXByRow.findIndex((rowEndX) => rowEndX < x)
      if (row === -1) row = endXByRow.length
      endXByRow[row] = endX
      const y = row * laneHeights.fault
      const recoveryText =
        recoveredAtMs === undefined
          ? 'not recovered'
          : `recovered after ${formatSeconds(recoveredAtMs - healedAtMs)}`
      const title = `${number}. ${fault}: ${description}\n${formatSeconds(startedAtMs)} – ${formatSeconds(healedAtMs)}, ${recoveryText}`
      const barWidth = roundToTenth(Math.max(2, timeToX(healedAtMs) - x))
      const recoveryWidth =
        recoveredAtMs === undefined
          ? 0
          : roundToTenth(Math.max(0, timeToX(recoveredAtMs) - timeToX(healedAtMs)))
      const cssClass = step.failure === undefined ? 'fault' : 'fault failed'
      return `<g class="${cssClass}"><title>${escapeText(title)}</title><rect class="held" x="${x}" y="${y + 2}" width="${barWidth}" height="${laneHeights.fault - 4}" rx="2"/><rect class="recovery" x="${roundToTenth(x + barWidth)}" y="${y + laneHeights.fault - 5}" width="${recoveryWidth}" height="3"/><text x="${roundToTenth(x + 4)}" y="${y + 13}">${escapeText(label)}</text></g>`
    })
  })
  return { svg: bars.join(''), height: Math.max(1, endXByRow.length) * laneHeights.fault }
}

/**
 * Draws one mark for each line that the user's command has printed. Lines at nearly the same time share a
 * mark, which links to the first of them in the report.
 */
function drawOutputLane({ lines }: CommandRecord, timeToX: TimeScale): LaneDrawing {
  const rows = (['stdout', 'stderr'] as const).map((stream, row) => {
    const y = row * laneHeights.output
    const streamLines = [...lines.entries()].filter(([, line]) => line.stream === stream)
    const outputMarks = [
      ...Map.groupBy(streamLines, ([, { time }]) => 4 * Math.floor(timeToX(time) / 4)),
    ].map(([x, group]) => {
      const title = group
        .slice(0, 5)
        .map(([, { text }]) => text)
        .join('\n')
      return `<a href="#line-${group[0]?.[0]}"><title>${escapeText(title)}</title><rect class="${stream}" x="${x}" y="${y + 2}" width="3" height="${laneHeights.output - 4}"/></a>`
    })
    return `<text class="tick" x="${leftMargin - 8}" y="${y + 12}" text-anchor="end">${stream}</text>${outputMarks.join('')}`
  })
  return { svg: rows.join(''), height: rows.length * laneHeights.output }
}

function drawTimeAxis(spanMs: number, top: number, timeToX: TimeScale): string {
  const tickSeconds =
    [1, 2, 5, 10, 15, 30, 60, 120, 300, 600, 1800, 3600].find((one) => spanMs / 1000 / one <= 16) ?? 7200
  const ticks: string[] = []
  for (let time = 0; time <= spanMs; time += tickSeconds * 1000) {
    const x = timeToX(time)
    ticks.push(
      `<line class="rule" x1="${x}" x2="${x}" y1="${top}" y2="${top + 5}"/><text class="tick" x="${x}" y="${top + 18}" text-anchor="middle">${formatClock(time)}</text>`,
    )
  }
  return ticks.join('')
}

function drawGridLines(gridLines: readonly (readonly [number, string])[]): string {
  return gridLines
    .map(
      ([y, text]) =>
        `<line class="rule" x1="${leftMargin}" x2="${chartWidth - rightMargin}" y1="${y}" y2="${y}"/><text class="tick" x="${leftMargin - 8}" y="${y + 4}" text-anchor="end">${text}</text>`,
    )
    .join('')
}

/** Rounds up to the next number in the series 1, 2, 5, 10, 20 and so on. */
export function roundUpToAxisValue(value: number): number {
  const powerOfTen = 10 ** Math.floor(Math.log10(value))
  return ([1, 2, 5, 10].find((step) => step * powerOfTen >= value) ?? 10) * powerOfTen
}

function formatSeconds(ms: number): string {
  return `${(ms / 1000).toFixed(1)} s`
}

/** Formats a time since the start of the run as minutes and seconds. */
function formatClock(ms: number): string {
  const totalSeconds = Math.round(ms / 1000)
  return `${Math.floor(totalSeconds / 60)}:${String(totalSeconds % 60).padStart(2, '0')}`
}

function roundToTenth(value: number): number {
  return Math.round(value * 10) / 10
}
