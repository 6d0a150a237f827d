// The tick marks for the y axis of the latency charts. The axis is logarithmic, so that one slow second does
// not flatten the rest of a line.

/**
 * Chooses at most six round tick values, in ascending order. They enclose all values tightly, so that the
 * lines fill the chart.
 */
export function logarithmicTicks(values: readonly (number | undefined)[]): number[] {
  const positiveValues = values.filter((value) => value !== undefined).filter((value) => value > 0)
  const [minValue, maxValue] =
    positiveValues.length === 0 ? [1, 1] : [Math.min(...positiveValues), Math.max(...positiveValues)]
  const enclosingTicks = (digits: readonly number[], powers: readonly number[]): number[] => {
    const roundValues = powers.flatMap((power) => digits.map((digit) => Number(`${digit}e${power}`)))
    const firstTickIndex = roundValues.findLastIndex((tick) => tick <= minValue)
    return roundValues.filter(
      (_, index) => index >= firstTickIndex && (roundValues[index - 1] ?? 0) <= maxValue,
    )
  }
  const powers = [-2, -1, 0, 1, 2, 3, 4, 5, 6]
  const tickCandidates = [[1, 2, 5], [1, 3], [1]].map((digits) => enclosingTicks(digits, powers))
  return tickCandidates.find(({ length }) => length <= 6) ?? enclosingTicks([1], [-2, 0, 2, 4, 6])
}
