// A lost table leaves some rows missing and others old. This test salvages such mixtures of a random log's
// states, and then applies the rest of that log, as a recovery does.

import * as fc from 'fast-check'
import { expect, it } from 'vitest'
import { realClock } from '../../../src/runtime/clock.ts'
import { openLevel } from '../../../src/store/apply/open.ts'
import { realDisk } from '../../../src/store/disk/real-disk.ts'
import { tableOf } from '../../../src/store/rows/row-keys.ts'
import { copyState, surveyState } from '../../../src/store/snapshots/salvage.ts'
import { seeded } from '../../../src/testing/simulator/storage/memory-disk.ts'
import { memory, rows, TestStates } from '../../support/state-fixtures.ts'
import { leaseLog } from './lease-logs.ts'
import { historyLog, log, type Written } from './logs.ts'
import { tokenLog } from './token-logs.ts'

async function salvageAndContinue({ entries }: Written, seed: number): Promise<void> {
  await using states = new TestStates()
  const random = seeded(seed)
  const original = await memory()
  const { state: originalState } = await states.open(original)
  const source = { disk: realDisk, directory: await states.directory(), clock: realClock }
  const damaged = await openLevel(source.directory)
  for (const share of [0.3, 0.7]) {
    await originalState.apply(entries.slice(originalState.lastApplied, Math.ceil(share * entries.length)))
    await originalState.flush()
    const survivors = (await rows(original)).filter(
      ([key]) => random() < 0.7 || (share === 0.3 && tableOf(key) === 'meta'),
    )
    await damaged.write(
      survivors.map(([key, value]) => ({ key, value })),
      realClock,
    )
  }
  await damaged.close()
  const survey = await surveyState(source, () => {})
  if (survey === undefined) throw new Error('The metadata row has survived.')
  const copy = await memory()
  await copyState(source, survey, copy)
  const { state } = await states.open(copy)
  await state.apply(entries.slice(state.lastApplied))
  await state.flush()
  await state.verifyRows()
  await Array.fromAsync(state.copies.backup())
  expect(states.failures).toEqual([])
}

it.each(Object.entries({ log, historyLog, leaseLog, tokenLog }))(
  'applies the rest of the log to a salvage of missing and old rows: %s',
  async (_, logs) => {
    await fc.assert(fc.asyncProperty(logs, fc.nat(), salvageAndContinue), {
      numRuns: 100,
      endOnFailure: true,
    })
  },
)
