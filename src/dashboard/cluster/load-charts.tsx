// Charts of load and latency by member, since the page was opened. A chart appears when it has something to show.

import { useState } from 'preact/hooks'
import type { MemberDescription } from '../../sdk/index.ts'
import { formatMilliseconds, formatNumber } from '../format.ts'
import { type ChartLine, Lane } from './lane.tsx'
import type { Sample } from './observation.ts'
import { rangeOf } from './time-marks.ts'

type Figure = (load: NonNullable<MemberDescription['load']>) => number | undefined

/** Fewer values than this make no line worth a chart. */
const minValues = 4

/** The label of a power of ten on the axis of milliseconds. The values between them have none. */
function decade(value: number): string {
  if (!Number.isInteger(Math.log10(value))) return ''
  return value < 1000 ? `${value} ms` : `${value / 1000} s`
}

export function LoadCharts({
  samples,
  members,
}: {
  readonly samples: readonly Sample[]
  readonly members: readonly string[]
}) {
  const [pointed, setPointed] = useState<number>()
  const times = samples.map(({ time }) => time / 1000)
  const valueAt = (id: string, at: number, figure: Figure): number | undefined => {
    const load = samples[at]?.members.get(id)?.load
    return load === undefined ? undefined : figure(load)
  }
  const hasValues = (figure: Figure): boolean =>
    samples.filter((_, at) => members.some((id) => (valueAt(id, at, figure) ?? 0) > 0)).length >= minValues
  const linesOf = (figure: Figure, isFaint = false): readonly ChartLine[] =>
    members.map((member, colour) => ({
      member,
      colour,
      isFaint,
      values: samples.map((_, at) => valueAt(member, at, figure)),
    }))
  const shared = { times, range: rangeOf(samples), pointed, onPoint: setPointed }
  const rate = (what: 'reads' | 'writes', title: string) => {
    const perSecond: Figure = (load) => load[what].perSecond
    return (
      hasValues(perSecond) && (
        <Lane
          {...shared}
          title={title}
          lines={linesOf(perSecond)}
          format={formatNumber}
          figure={(id, at) => {
            const value = valueAt(id, at, perSecond)
            return value === undefined ? '–' : formatNumber(value)
          }}
        />
      )
    )
  }
  const latency = (what: 'reads' | 'writes', title: string) => {
    const p99: Figure = (load) => load[what].p99
    // The page's own requests for stores have a latency, but read no keys.
    return (
      hasValues(p99) &&
      hasValues((load) => load[what].perSecond) && (
        <Lane
          {...shared}
          title={title}
          note="p99, and p50 dashed"
          isLogarithmic
          lines={[...linesOf(p99), ...linesOf((load) => load[what].p50, true)]}
          format={decade}
          figure={(id, at) => formatMilliseconds(valueAt(id, at, p99))}
        />
      )
    )
  }
  return (
    <div class="lanes">
      {rate('reads', 'Reads per second')}
      {rate('writes', 'Writes per second')}
      {latency('reads', 'Read latency')}
      {latency('writes', 'Write latency')}
    </div>
  )
}
