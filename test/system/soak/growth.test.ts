// Tests the soak test's leak detection on synthetic curves.

import { describe, expect, it } from 'vitest'
import { Random } from '../../../src/testing/simulator/random.ts'
import { type GrowthRule, isFailure, judgeGrowth, minJudgedSeconds, type Point } from './growth.ts'
import { judgeMeasures, projectFiles, type RunRecord, survivor } from './measures.ts'

type Shape = (minute: number) => number

const hour = 3600
const level: GrowthRule = { type: 'level', tolerance: 4 }

function pointsOf(shape: Shape): readonly Point[] {
  return Array.from({ length: hour / 10 + 1 }, (_, index) => ({
    seconds: 10 * index,
    value: shape(index / 6),
  }))
}

function verdictOn(shape: Shape, rule = level, reference?: Shape): string {
  const curve = { points: pointsOf(shape), seconds: hour, reference: reference && pointsOf(reference) }
  return judgeGrowth(curve, rule).verdict
}

/** A sawtooth curve that rises by 30 within each period. */
function sawtooth(minute: number, period = 3): number {
  return 50 + (30 * (minute % period)) / period
}

/** A slow leak of 20 per hour, which is less than one tooth of the sawtooth. */
function leak(minute: number): number {
  return minute / 3
}

describe("the soak test's leak detection, on a metric that must not grow", () => {
  it.each<[string, Shape]>([
    ['peaks that grow above steady troughs', (minute) => 50 + (minute % 3 > 1.5 ? minute : 0)],
    ['a table that fills during the warm-up', (minute) => 100 * Math.min(minute, 10)],
    ['a cache that fills in the first half', (minute) => Math.min(minute, 30)],
    ['one step', (minute) => (minute < 45 ? 50 : 90)],
    ['a burst at the end', (minute) => (minute < 56 ? 50 : 500)],
    ['growth within the tolerance', (minute) => minute / 20],
  ])('accepts a series of measurements that shows no leak: %s', (_, shape) => {
    expect(verdictOn(shape)).toBe('level')
  })

  it.each<[string, Shape]>([
    ['a leak for each restart of another node', (minute) => 2 * Math.floor(minute / 8)],
    ['a leak that begins late', (minute) => Math.max(0, minute - 30)],
    ['a leak below spikes', (minute) => leak(minute) + (minute % 2 < 1 ? 500 : 0)],
  ])('fails a series of measurements that shows a leak: %s', (_, shape) => {
    expect(verdictOn(shape)).toBe('growing')
  })

  it('accepts a noisy sawtooth curve, but fails the same curve with a slow leak added, for any period and phase', () => {
    for (let seed = 1; seed <= 100; seed++) {
      const random = new Random(seed)
      const period = 0.7 + 3 * random.next()
      const phase = period * random.next()
      const noisy: Shape = (minute) => sawtooth(minute + phase, period) + 2 * random.next()
      const leaking: Shape = (minute) => noisy(minute) + leak(minute)
      expect([verdictOn(noisy), verdictOn(leaking)], `seed ${seed}`).toEqual(['level', 'growing'])
    }
  })

  it('tolerates a rise of up to a configured fraction of the initial value', () => {
    const rule = { ...level, share: 0.25 }
    expect(verdictOn((minute) => 100 + minute / 2, rule)).toBe('level')
    expect(verdictOn((minute) => 100 + 2 * minute, rule)).toBe('growing')
  })
})

it('the soak test lets a metric with an upper bound rise, and fails it only if the metric stays above the bound', () => {
  const rule = { type: 'bounded', bound: 70 } as const
  expect(verdictOn((minute) => minute, rule)).toBe('filling')
  expect(verdictOn(sawtooth, rule)).toBe('level')
  expect(verdictOn(() => 71, rule)).toBe('over-bound')
})

describe("the soak test's check for growing latency", () => {
  const slower: Shape = (minute) => 20 + minute

  it('tolerates a latency that grows only as fast as the whole machine slows down', () => {
    expect(verdictOn(slower, level, (minute) => slower(minute) / 7)).toBe('busy-machine')
  })

  it('fails a latency that grows faster than the whole machine slows down', () => {
    expect(verdictOn(slower, level, (minute) => 3 + minute / 60)).toBe('growing')
  })

  it('accepts a constant latency while the machine becomes less busy', () => {
    const idler: Shape = (minute) => 70 - minute
    expect(verdictOn(() => 20, level, idler)).toBe('level')
  })
})

it('the soak test fails a metric whose measurements stop halfway, and does not judge a run that is too short', () => {
  const points = pointsOf(() => 1).filter(({ seconds }) => seconds < hour / 2)
  expect(isFailure(judgeGrowth({ points, seconds: hour }, level))).toBe(true)
  expect(judgeGrowth({ points, seconds: minJudgedSeconds - 1 }, level).verdict).toBe('too-short')
})

it('the soak test reports a growing heap only for the one node that it never restarts', () => {
  const growingAt = (node: string): readonly string[] => {
    const records = [survivor, 'n2'].flatMap((id) =>
      pointsOf(id === node ? leak : () => 0).map(
        ({ seconds, value }): RunRecord => ({
          type: 'sample',
          seconds,
          node: id,
          values: { nodeHeap: value },
        }),
      ),
    )
    return judgeMeasures(records).flatMap(({ title, growth }) => (growth?.verdict === 'growing' ? title : []))
  }
  expect(growingAt(survivor)).toHaveLength(1)
  expect(growingAt('n2')).toEqual([])
})

describe('the projection of files to a year', () => {
  it.each<[string, 'manifest' | 'nodeLog', Shape, boolean]>([
    ['fails a file that grows by 2 MiB a day', 'manifest', (minute) => minute / 720, false],
    ['passes a file that grows by 1 MiB a day', 'manifest', (minute) => minute / 1440, true],
    ['passes a file that is replaced now and then', 'manifest', sawtooth, true],
    ['passes a file that grew once', 'manifest', (minute) => (minute > 50 ? 9 : 1), true],
    ['fails a file that was not measured', 'manifest', () => Number.NaN, false],
    ['passes a file that is still below its bound', 'nodeLog', (minute) => minute, true],
    ['fails a file that has grown past its bound', 'nodeLog', (minute) => 3 * minute, false],
  ])('%s', (_, kind, shape, fits) => {
    const empty = { log: 0, levelDb: 0, manifest: 0, levelDbLog: 0, valueFiles: 0, nodeLog: 0, otherFiles: 0 }
    const records = pointsOf(shape).map(
      ({ seconds, value }): RunRecord => ({
        type: 'sample',
        node: survivor,
        seconds,
        values: { ...empty, [kind]: value },
      }),
    )
    expect(projectFiles(records).every((projection) => projection.fits)).toBe(fits)
  })
})
