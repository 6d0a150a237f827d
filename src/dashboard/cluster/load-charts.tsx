// Charts of each member's load and latency since the page was opened. A chart appears only once it has data.

import { useState } from 'preact/hooks'
import type { MemberDescription } from '../../sdk/index.ts'
import { formatMilliseconds, formatNumber } from '../format.ts'
import type { Sample } from './cluster-poller.ts'
import { type ChartLine, MetricChart } from './metric-chart.tsx'
import { timeRangeOf } from './time-axis.ts'

type Metric = (load: NonNullable<MemberDescription['load']>) => number | undefined

/** A chart appears once this many samples have a value above zero. */
const minNonZeroSamples = 4

/** Small rates keep a decimal, so that an occasional request does not show as 0. */
function rateLabel(value: number): string {
  return value < 10 ? String(Number(value.toFixed(2))) : formatNumber(value)
}

function latencyLabel(value: number): string {
  return value < 1000 ? `${value} ms` : `${value / 1000} s`
}

export function LoadCharts({
  samples,
  members,
}: {
  readonly samples: readonly Sample[]
  readonly members: readonly string[]
}) {
  const [hoveredIndex, setHoveredIndex] = useState<number>()
  const sampleTimesSeconds = samples.map(({ time }) => time / 1000)
  const valueAt = (id: string, sampleIndex: number, metric: Metric): number | undefined => {
    const load = samples[sampleIndex]?.members.get(id)?.load
    return load === undefined ? undefined : metric(load)
  }
  const hasValues = (metric: Metric): boolean =>
    samples.filter((_, sampleIndex) => members.some((id) => (valueAt(id, sampleIndex, metric) ?? 0) > 0))
      .length >= minNonZeroSamples
  const linesOf = (metric: Metric): readonly ChartLine[] =>
    members.map((member, colourIndex) => ({
      member,
      colourIndex,
      values: samples.map((_, sampleIndex) => valueAt(member, sampleIndex, metric)),
    }))
  const commonChartProps = {
    sampleTimesSeconds,
    timeRange: timeRangeOf(samples),
    hoveredIndex,
    onHover: setHoveredIndex,
  }
  const rateChart = (operationKind: 'reads' | 'writes', title: string) => {
    const perSecond: Metric = (load) => load[operationKind].perSecond
    return (
      hasValues(perSecond) && (
        <MetricChart
          {...commonChartProps}
          title={title}
          lines={linesOf(perSecond)}
          formatAxisValue={rateLabel}
          formatLegendValue={(id, sampleIndex) => {
            const value = valueAt(id, sampleIndex, perSecond)
            return value === undefined ? '–' : rateLabel(value)
          }}
        />
      )
    )
  }
  // Each percentile has its own chart, because a chart with two lines for every member is unreadable.
  const latencyChart = (operationKind: 'reads' | 'writes', percentile: 'p50' | 'p99') => {
    const latencyMs: Metric = (load) => load[operationKind][percentile]
    // A latency chart needs both latencies and a rate of keys. The dashboard's own requests have a latency
    // too, but touch no keys. Without the second condition, an idle cluster would show the chart.
    return (
      hasValues(latencyMs) &&
      hasValues((load) => load[operationKind].perSecond) && (
        <MetricChart
          {...commonChartProps}
          title={operationKind === 'reads' ? 'Read latency' : 'Write latency'}
          note={percentile === 'p50' ? 'median' : '99th percentile'}
          isLogarithmic
          lines={linesOf(latencyMs)}
          formatAxisValue={latencyLabel}
          formatLegendValue={(id, sampleIndex) => formatMilliseconds(valueAt(id, sampleIndex, latencyMs))}
        />
      )
    )
  }
  return (
    <div class="lanes">
      {rateChart('reads', 'Reads per second')}
      {rateChart('writes', 'Writes per second')}
      {latencyChart('reads', 'p50')}
      {latencyChart('writes', 'p50')}
      {latencyChart('reads', 'p99')}
      {latencyChart('writes', 'p99')}
    </div>
  )
}
