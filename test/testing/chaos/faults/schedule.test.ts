import { describe, expect, it } from 'vitest'
import { faultNamed, faults } from '../../../../src/testing/chaos/faults/faults.ts'
import { type FaultStep, generateSchedule } from '../../../../src/testing/chaos/faults/schedule.ts'
import { selectFaults } from '../../../../src/testing/chaos/faults/selection.ts'

const names = faults.map(({ name }) => name)

function steps(seed: number, count: number, among: readonly string[] = names): FaultStep[] {
  const endless = generateSchedule({ seed, faults: among })
  return Array.from({ length: count }, () => endless.next().value)
}

describe('the fault schedule of a chaos run', () => {
  it('depends only on the seed', () => {
    expect(steps(7, 100)).toEqual(steps(7, 100))
    expect(steps(7, 100)).not.toEqual(steps(8, 100))
  })

  it('always begins with a kill of the leader, followed by a partition of the leader', () => {
    for (let seed = 0; seed < 20; seed++)
      expect(steps(seed, 3)).toMatchObject([
        { isFixedFirstStep: true, injections: [{ fault: 'kill', targetsLeader: true }] },
        { isFixedFirstStep: true, injections: [{ fault: 'partition', targetsLeader: true }] },
        { isFixedFirstStep: false },
      ])
  })

  it('uses every kind of fault once before repeating any', () => {
    for (const seed of [1, 2, 3]) {
      const mains = steps(seed, names.length * 2).map(({ injections }) => injections.at(-1)?.fault)
      expect(mains.slice(0, names.length).toSorted()).toEqual(names.toSorted())
      expect(mains.slice(names.length).toSorted()).toEqual(names.toSorted())
    }
  })

  it('injects several different faults at once, except for faults that must run alone', () => {
    const all = steps(5, 500)
    const together = all.filter(({ injections }) => injections.length > 1)
    expect(together.length).toBeGreaterThan(50)
    for (const { injections } of together) {
      expect(injections.some(({ fault }) => faultNamed(fault).mustRunAlone)).toBe(false)
      expect(new Set(injections.map(({ fault }) => fault)).size).toBe(injections.length)
    }
  })

  it('puts faults that start no node early, so that a short run has many faults', () => {
    for (let seed = 0; seed < 20; seed++) {
      const firstTwo = steps(seed, 2, ['restart', 'wipe', 'pause', 'transfer'])
      expect(firstTwo.map(({ injections }) => injections[0]?.fault).toSorted()).toEqual(['pause', 'transfer'])
    }
  })

  it('uses only the requested kind of fault', () => {
    const all = steps(5, 50, ['kill'])
    expect(all.every(({ injections }) => injections.length === 1 && injections[0]?.fault === 'kill')).toBe(
      true,
    )
  })
})

describe('the selection of faults', () => {
  const bare = { diskHookUnavailableReason: 'they need Linux', hasProcfs: false, keepsEndpoints: true }

  it('the fault selection names the faults that this machine cannot inject', () => {
    expect(selectFaults('all', bare).skipped.map(({ faults }) => faults)).toEqual([
      ['disk-full', 'disk-slow', 'state-hangs', 'leader-slow'],
      ['lose-values', 'flip-cold'],
      ['members'],
    ])
    expect(
      selectFaults('all', { diskHookUnavailableReason: undefined, hasProcfs: true, keepsEndpoints: false })
        .names,
    ).toEqual(names)
  })

  it('the fault selection fails only if none of the requested faults is possible', () => {
    expect(selectFaults(['members', 'disk-full'], bare).names).toEqual(['members'])
    expect(() => selectFaults(['disk-full'], bare)).toThrow('skipped disk-full: they need Linux')
  })
})
