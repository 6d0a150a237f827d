// Decides whether a measured curve keeps growing, which would indicate a leak. The functions are pure.
//
// Compactions and garbage collections produce a sawtooth, whose peaks say little. A leak lifts the troughs.
// So the time after the warm-up is divided into windows, and only the floor of each window counts.

import { percentile } from '../../../bench/statistics.ts'

export type Point = { readonly seconds: number; readonly value: number }

export type GrowthRule =
  /** The curve may grow, but the floor of its last window must not exceed the bound. */
  | { readonly type: 'bounded'; readonly bound: number }
  /**
   * The floors of the windows may rise by `tolerance`, or by the fraction `share` of the first floor if that
   * is more.
   */
  | { readonly type: 'level'; readonly tolerance: number; readonly share?: number }

export type Growth = {
  /**
   * `filling` means that the curve grows but stays below its bound. `busy-machine` means that it grows no
   * faster than the reference. `unmeasured` means that a window has no point, so a leak could hide there.
   */
  readonly verdict:
    | 'level'
    | 'filling'
    | 'busy-machine'
    | 'too-short'
    | 'growing'
    | 'over-bound'
    | 'unmeasured'
  readonly floors: readonly number[]
}

/**
 * The warm-up that is not checked, because sessions, idempotency keys and the watch log fill up for ten
 * minutes.
 */
export const warmUpSeconds = 12 * 60

export const minJudgedSeconds = warmUpSeconds + 8 * 60

const windows = 5

/** The floor of a window is this quantile of its points. With the minimum, one lucky sample would decide. */
const floorShare = 0.1

export type Curve = {
  readonly points: readonly Point[]
  /** The duration of the run, in seconds. */
  readonly seconds: number
  /**
   * A reference curve, in proportion to which this curve may grow. For a latency, it is the time of a fixed
   * piece of work on the same machine.
   */
  readonly reference?: readonly Point[] | undefined
}

export function judgeGrowth({ points, seconds, reference }: Curve, rule: GrowthRule): Growth {
  if (seconds < minJudgedSeconds) return { verdict: 'too-short', floors: [] }
  const floors = floorsOf(points, seconds)
  if (floors.some(Number.isNaN)) return { verdict: 'unmeasured', floors: [] }
  const first = floors[0] ?? 0
  if (rule.type === 'bounded') {
    if ((floors.at(-1) ?? 0) > rule.bound) return { verdict: 'over-bound', floors }
    return { verdict: keepsRising(floors, first / 20) ? 'filling' : 'level', floors }
  }
  const tolerance = Math.max(rule.tolerance, first * (rule.share ?? 0))
  if (!keepsRising(floors, tolerance)) return { verdict: 'level', floors }
  if (reference === undefined) return { verdict: 'growing', floors }
  const machine = floorsOf(reference, seconds)
  if (machine.some(Number.isNaN)) return { verdict: 'unmeasured', floors }
  const corrected = floors.map((floor, index) => (floor * (machine[0] ?? 1)) / (machine[index] ?? 1))
  return { verdict: keepsRising(corrected, tolerance) ? 'growing' : 'busy-machine', floors }
}

export function isFailure({ verdict }: Growth): boolean {
  return verdict === 'growing' || verdict === 'over-bound' || verdict === 'unmeasured'
}

/** A shorter run is not projected, because its aged node may not have reopened LevelDB yet. */
export const minProjectedSeconds = 3 * 60

const secondsPerYear = 365 * 24 * 3600

/**
 * Projects the size of some files to a year. The first quarter of the run is warm-up. Files that shrank after
 * that count with their peak. Others keep growing at the rate of their slower half, so that one step is no trend.
 */
export function sizeAfterYear(points: readonly Point[]): number {
  const judged = points.slice(Math.floor(points.length / 4))
  const [first, middle, last] = [judged[0], judged[Math.floor(judged.length / 2)], judged.at(-1)]
  if (first === undefined || middle === undefined || last === undefined) return Number.NaN
  const hasShrunk = judged.some(({ value }, index) => value < (judged[index - 1]?.value ?? 0))
  if (hasShrunk) return judged.reduce((peak, { value }) => Math.max(peak, value), 0)
  const rate = (from: Point, to: Point) => (to.value - from.value) / (to.seconds - from.seconds)
  return last.value + secondsPerYear * Math.min(rate(first, middle), rate(middle, last))
}

/** The floor of each window, or NaN for a window without points. */
function floorsOf(points: readonly Point[], seconds: number): readonly number[] {
  const width = (seconds - warmUpSeconds) / windows
  const byWindow = Map.groupBy(points, (point) =>
    Math.min(windows - 1, Math.floor((point.seconds - warmUpSeconds) / width)),
  )
  return Array.from({ length: windows }, (_, index) => {
    const values = (byWindow.get(index) ?? []).map(({ value }) => value)
    return percentile(
      values.sort((a, b) => a - b),
      floorShare,
    )
  })
}

/**
 * Whether the floors keep rising. The largest step is ignored, because a cache that fills once is not a leak.
 * A rise that ended in the first half is ignored too.
 */
function keepsRising(floors: readonly number[], tolerance: number): boolean {
  const steps = floors.slice(1).map((floor, index) => floor - (floors[index] ?? 0))
  const lateSteps = steps.slice(steps.length / 2)
  return sum(steps) - Math.max(...steps) > tolerance && sum(lateSteps) > tolerance / 3
}

function sum(values: readonly number[]): number {
  return values.reduce((total, value) => total + value, 0)
}
