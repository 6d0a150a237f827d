// The time axis of the charts and the time line.

type Range = readonly [from: number, to: number]

/** From the first sample to the last, in seconds since the epoch. */
export function rangeOf(samples: readonly { readonly time: number }[]): Range {
  const to = (samples.at(-1)?.time ?? 0) / 1000
  return [Math.min((samples[0]?.time ?? 0) / 1000, to - 1), to]
}

/** The times to label: at most four, at whole minutes or parts of a minute, and none so near an edge that it is cut. */
export function timeMarks([from, to]: Range): readonly number[] {
  const span = to - from
  const step =
    [2, 5, 10, 30, 60, 120, 300].find((seconds) => span / seconds <= 4) ?? 900 * Math.ceil(span / 3600)
  const first = Math.ceil((from + span / 12) / step) * step
  const count = Math.floor((to - span / 12 - first) / step) + 1
  return Array.from({ length: count }, (_, at) => first + at * step)
}
