// A time chart of one metric, with a line for each member. All charts of the page share the time axis and the
// cursor.

import { useEffect, useRef } from 'preact/hooks'
import uPlot from 'uplot'
import { formatClockTime } from '../format.ts'
import { logarithmicTicks } from './logarithmic-marks.ts'
import { timeAxisTicks } from './time-axis.ts'

export type ChartLine = {
  readonly member: string
  /** The index of the member's colour in the style sheet's palette. */
  readonly colourIndex: number
  /** One value for each sample. Undefined where there is no measurement. */
  readonly values: readonly (number | undefined)[]
}

type MetricChartProps = {
  readonly title: string
  readonly note?: string
  /** The time of each sample, in seconds since the epoch. */
  readonly sampleTimesSeconds: readonly number[]
  readonly timeRange: readonly [from: number, to: number]
  readonly lines: readonly ChartLine[]
  readonly isLogarithmic?: boolean
  readonly formatAxisValue: (value: number) => string
  /**
   * Formats the value that the legend shows next to a member's name. `sampleIndex` selects the sample under
   * the pointer, or the latest sample.
   */
  readonly formatLegendValue: (member: string, sampleIndex: number) => string
  readonly hoveredIndex: number | undefined
  readonly onHover: (sampleIndex: number | undefined) => void
}

const chartHeight = 144
const leftAxisWidth = 58
const rightPadding = 2

/**
 * Returns a function that reads a colour from the style sheet, so that the chart follows light and dark mode.
 */
function colourGetter(name: string): () => string {
  return () => getComputedStyle(document.documentElement).getPropertyValue(name).trim()
}

function indexesBesideGaps({ data }: uPlot, seriesIndex: number): number[] {
  const values = Array.from(data[seriesIndex] ?? [], (value) => typeof value === 'number')
  return values.flatMap((isMeasured, index) =>
    isMeasured && (values[index - 1] === false || values[index + 1] === false) ? [index] : [],
  )
}

/**
 * Builds the options for uPlot. `latestProps` returns the current props, because a chart outlives the render
 * that created it.
 */
function optionsOf(latestProps: () => MetricChartProps, width: number): uPlot.Options {
  const { lines, isLogarithmic = false, formatAxisValue: format } = latestProps()
  const tickValues = () => logarithmicTicks(latestProps().lines.flatMap(({ values }) => values))
  const axis = {
    stroke: colourGetter('--soft'),
    font: '11px system-ui, sans-serif',
    grid: { stroke: colourGetter('--line'), width: 1 },
    ticks: { show: false },
  }
  return {
    width,
    height: chartHeight,
    padding: [8, rightPadding, 0, 0],
    legend: { show: false },
    cursor: { sync: { key: 'lanes' }, drag: { x: false, y: false }, points: { show: false }, y: false },
    scales: {
      x: { time: true, range: () => [...latestProps().timeRange] },
      y: isLogarithmic
        ? { distr: 3, range: () => [Math.min(...tickValues()), Math.max(...tickValues())] }
        : { range: (_chart, _least, max) => [0, Math.max(1, (max || 0) * 1.1)] },
    },
    axes: [
      {
        ...axis,
        size: 22,
        grid: { show: false },
        splits: () => [...timeAxisTicks(latestProps().timeRange)],
        values: (_chart, splits) => splits.map((time) => formatClockTime(time * 1000)),
      },
      {
        ...axis,
        size: leftAxisWidth,
        // Overrides uPlot's default filter, which would label only some ticks of a logarithmic axis.
        ...(isLogarithmic && { splits: tickValues, filter: (_chart, splits) => splits }),
        space: 28,
        values: (_chart, splits) => splits.map(format),
      },
    ],
    series: [
      {},
      ...lines.map(({ colourIndex }) => ({
        stroke: colourGetter(`--member-${colourIndex % 7}`),
        width: 1.75,
        // A latency exists only while there are requests, and a line alone would hide a single measurement.
        points: {
          show: false,
          size: 5,
          width: 0,
          fill: colourGetter(`--member-${colourIndex % 7}`),
          filter: indexesBesideGaps,
        },
      })),
    ],
    hooks: {
      setCursor: [(chart) => latestProps().onHover(chart.cursor.idx ?? undefined)],
    },
  }
}

export function MetricChart(props: MetricChartProps) {
  const { title, note, sampleTimesSeconds, lines, formatLegendValue, hoveredIndex } = props
  const container = useRef<HTMLDivElement>(null)
  const chart = useRef<uPlot>(undefined)
  const latestProps = useRef(props)
  latestProps.current = props
  const membersAndColoursKey = lines.map(({ member, colourIndex }) => `${member} ${colourIndex}`).join()

  // Creates a new chart whenever the members change, because a chart cannot change its set of lines.
  useEffect(() => {
    const element = container.current
    if (element === null) return undefined
    const newChart = new uPlot(
      optionsOf(() => latestProps.current, element.clientWidth),
      [[]],
      element,
    )
    chart.current = newChart
    const resizeObserver = new ResizeObserver(() =>
      newChart.setSize({ width: element.clientWidth, height: chartHeight }),
    )
    resizeObserver.observe(element)
    return () => {
      resizeObserver.disconnect()
      newChart.destroy()
      chart.current = undefined
    }
  }, [membersAndColoursKey])

  useEffect(() => {
    chart.current?.setData([
      [...sampleTimesSeconds],
      ...lines.map(({ values }) => values.map((value) => value ?? null)),
    ])
  }, [sampleTimesSeconds, lines])

  const sampleIndex = hoveredIndex ?? sampleTimesSeconds.length - 1
  return (
    <section class="lane card" aria-label={note === undefined ? title : `${title}, ${note}`}>
      <header>
        <h2>
          {title} {note !== undefined && <small>{note}</small>}
        </h2>
        <ul class="figures">
          {lines.map(({ member, colourIndex }) => (
            <li key={member}>
              <i class={`dot member-${colourIndex % 7}`} /> {member}{' '}
              <b>{formatLegendValue(member, sampleIndex)}</b>
            </li>
          ))}
        </ul>
      </header>
      <div class="plot" ref={container} aria-hidden="true" />
    </section>
  )
}
