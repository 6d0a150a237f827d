// Runs consecutive simulator seeds as tests. No seed may violate an invariant, and together they must cover
// the rare cases.

import { afterAll, assert, expect, it } from 'vitest'
import { unjudged } from '../run.ts'
import { add, noTotals, runInThreads, seedsFrom, type Totals } from '../seeds.ts'

const minSeeds = 50
const maxSeeds = 120

/** Each of these faults and events must occur more than ten times over all seeds. */
const rareCases = [
  'elections',
  'power loss',
  'failed sync',
  'isolate',
  'hung state',
  'crash at a value file',
  'commands logged twice',
  'unknown outcomes',
  'emptied directory',
  'older copy',
  'harms after a repair',
]

/**
 * The checks in `node-reports.ts` depend on the log events behind these counters. Each must occur, or else a
 * log line may have lost its `event` field.
 */
const noticed = [
  'corrupt states noticed',
  'lost logs noticed',
  'older copies noticed',
  'outdated logs noticed',
]

function uncovered({ counts }: Totals): readonly string[] {
  const times = (what: string) => counts.get(what) ?? 0
  const limits = [...counts.keys()].filter((what) => what.startsWith('at a limit'))
  return [
    ...rareCases.filter((what) => times(what) <= 10),
    ...noticed.filter((what) => times(what) === 0),
    ...(times('value files removed') > 500 ? [] : ['value files removed']),
    ...(limits.length > 15 ? [] : ['limits']),
  ]
}

/**
 * Defines tests that run seeds from `first` on until they have covered the rare cases. The number of seeds is
 * not fixed, because any change to Trivet changes what a seed does.
 *
 * Each required seed is a test of its own. A timeout then names the seed that hangs, and does not add up the
 * time in which fifty seeds waited for an idle core.
 */
export function testSeedsFrom(first: number): void {
  const totals = noTotals()
  // Runs in a worker thread, where Node loads the modules itself. Vitest's loader would turn every use of an
  // import into a call, which is slow.
  const reports = runInThreads(seedsFrom(first, maxSeeds), { threads: 1 })
  afterAll(() => reports.return(undefined))

  const expectToPassUntil = async (isEnough: () => boolean) => {
    while (!isEnough()) {
      const { done, value: report } = await reports.next()
      assert(!done, 'the thread of the simulator has ended early')
      add(totals, report)
      const again = `npm run sim -- --seed ${report.seed} --trace`
      expect(report.violation, `${report.lastLines.join('\n')}\n${again}`).toBeUndefined()
    }
  }

  it.each(seedsFrom(first, minSeeds))(
    'the cluster violates no invariant under the faults of seed %d',
    (seed) => expectToPassUntil(() => first + totals.runs > seed),
  )

  it('these and further seeds cover the rare cases', async () => {
    await expectToPassUntil(() => totals.runs === maxSeeds || uncovered(totals).length === 0)
    expect(uncovered(totals)).toEqual([])
    expect(totals.counts.get(unjudged) ?? 0, unjudged).toBeLessThanOrEqual(totals.runs / 50)
  })
}
