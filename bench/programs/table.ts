// The Markdown tables of a run of the ordinary programs.

import { spreadOf } from '../statistics.ts'

export type Sample = {
  readonly program: string
  readonly size: number
  readonly system: string
  readonly roundTripMs: number
  readonly round: number
} & ({ readonly milliseconds: number } | { readonly error: string })

const failed = '**failed**'
const notRun = '–'

/**
 * One row for each program and round trip: the median of each system, and the time of the first system divided by that of each other.
 * A ratio is taken within each round, because the speed of a machine changes between rounds.
 */
export function timeTable(samples: readonly Sample[], systems: readonly string[]): string {
  const [first = '', ...others] = systems
  const rows = rowsOf(samples, ({ program, roundTripMs }) => `${program} ${roundTripMs}`).map((row) => {
    const [{ program, roundTripMs, size }] = row
    const medians = systems.map((system) =>
      cell(timesOf(row, system), (all) => spreadOf(all).median.toFixed(0)),
    )
    const ratios = others.map((other) => cell(ratiosOf(row, { first, other }), withSpread))
    return [`\`${program}\``, `${roundTripMs} ms`, String(size), ...medians, ...ratios]
  })
  const header = ['program', 'round trip', 'size', ...systems.map((name) => `${name}, ms`)]
  return markdown([...header, ...others.map((name) => `÷ ${name}`)], rows)
}

/**
 * For each round trip, the geometric mean of the programs' ratios in `timeTable`. A program that the other system does not
 * run is left out of its column.
 */
export function meanTable(samples: readonly Sample[], systems: readonly string[]): string {
  const [first = '', ...others] = systems
  const rows = [...Map.groupBy(samples, ({ roundTripMs }) => roundTripMs)].map(([roundTripMs, own]) => {
    const means = others.map((other) => {
      const logarithms = rowsOf(own, ({ program }) => program)
        .map((row) => ratiosOf(row, { first, other }))
        .filter((ratios) => ratios.length > 0)
        .map((ratios) => (ratios.some(Number.isNaN) ? Number.NaN : Math.log(spreadOf(ratios).median)))
      return cell(logarithms, (all) => {
        const mean = Math.exp(all.reduce((sum, one) => sum + one) / all.length)
        return `${mean.toFixed(2)} (of ${all.length})`
      })
    })
    return [`${roundTripMs} ms`, ...means]
  })
  return markdown(['geometric mean', ...others.map((name) => `÷ ${name}`)], rows)
}

/**
 * The round trips of each program: how much longer it takes on the long link than on the short one, in units of their difference.
 * The fastest round counts, because a busy machine only adds time.
 */
export function countTable(
  samples: readonly Sample[],
  systems: readonly string[],
  { shortMs, longMs }: { readonly shortMs: number; readonly longMs: number },
): string {
  const rows = rowsOf(samples, ({ program }) => program).map((row) => {
    const [{ program, size }] = row
    const short = row.filter(({ roundTripMs }) => roundTripMs === shortMs)
    const long = row.filter(({ roundTripMs }) => roundTripMs === longMs)
    const counts = systems.map((system) => {
      if (timesOf(row, system).length === 0) return notRun
      const difference = Math.min(...timesOf(long, system)) - Math.min(...timesOf(short, system))
      return Number.isNaN(difference) ? failed : (difference / (longMs - shortMs)).toFixed(1)
    })
    return [`\`${program}\``, String(size), ...counts]
  })
  return markdown(['program', 'size', ...systems], rows)
}

type Row = readonly [Sample, ...Sample[]]

/** The rows of one program follow each other. */
function rowsOf(samples: readonly Sample[], nameOf: (sample: Sample) => string): Row[] {
  const byProgram = [...Map.groupBy(samples, ({ program }) => program).values()].flat()
  return [...Map.groupBy(byProgram, nameOf).values()].filter((row): row is [Sample] => row.length > 0)
}

/** By round. A failed run is NaN. */
function timesOf(row: readonly Sample[], system: string): number[] {
  const own = row.filter((sample) => sample.system === system)
  return own.map((sample) => ('error' in sample ? Number.NaN : sample.milliseconds))
}

/** By round. Empty if one of the systems does not run the program. */
function ratiosOf(row: Row, { first, other }: { readonly first: string; readonly other: string }): number[] {
  const theirs = timesOf(row, other)
  if (theirs.length === 0) return []
  return timesOf(row, first).map((ours, round) => ours / (theirs[round] ?? Number.NaN))
}

function cell(values: readonly number[], format: (values: readonly number[]) => string): string {
  if (values.length === 0) return notRun
  return values.some(Number.isNaN) ? failed : format(values)
}

function withSpread(values: readonly number[]): string {
  const { median, least, most } = spreadOf(values)
  if (values.length === 1) return median.toFixed(2)
  return `${median.toFixed(2)} (${least.toFixed(2)}–${most.toFixed(2)})`
}

function markdown(header: readonly string[], rows: readonly (readonly string[])[]): string {
  const widths = header.map((title, at) => Math.max(title.length, ...rows.map((row) => row[at]?.length ?? 0)))
  const rule = widths.map((width, at) => (at === 0 ? '-'.repeat(width) : `${'-'.repeat(width - 1)}:`))
  const align = (text: string, at: number): string =>
    at === 0 ? text.padEnd(widths[at] ?? 0) : text.padStart(widths[at] ?? 0)
  return [header, rule, ...rows].map((row) => `| ${row.map(align).join(' | ')} |`).join('\n')
}
