// The time axis that the charts and the timeline share.

type TimeRange = readonly [from: number, to: number]

/** The time range from the first sample to the last, in seconds since the epoch. */
export function timeRangeOf(samples: readonly { readonly time: number }[]): TimeRange {
  const to = (samples.at(-1)?.time ?? 0) / 1000
  return [Math.min((samples[0]?.time ?? 0) / 1000, to - 1), to]
}

/**
 * Chooses at most four tick times, at round numbers of seconds or minutes. No tick is so close to an edge
 * that its label would be clipped.
 */
export function timeAxisTicks([from, to]: TimeRange): readonly number[] {
  const spanSeconds = to - from
  const stepSeconds =
    [2, 5, 10, 30, 60, 120, 300].find((seconds) => spanSeconds / seconds <= 4) ??
    900 * Math.ceil(spanSeconds / 3600)
  const firstTickTime = Math.ceil((from + spanSeconds / 12) / stepSeconds) * stepSeconds
  const tickCount = Math.floor((to - spanSeconds / 12 - firstTickTime) / stepSeconds) + 1
  return Array.from({ length: tickCount }, (_, index) => firstTickTime + index * stepSeconds)
}
