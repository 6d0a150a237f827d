// Tests that saved counts are used only with the state that they were saved with (rule 33).

import { expect, it } from 'vitest'
import { SavedUsage } from '../../../src/store/apply/saved-usage.ts'
import { memory } from '../../support/state-fixtures.ts'

it('discards the counts of a state with another index or digest', async () => {
  const database = await memory()
  const counts = new Map([['user/', { keys: 2, bytes: 10, isComplete: true }]])
  const saved = new SavedUsage()
  saved.markChanged('user/')
  for (const { key, value } of saved.takeDirtyRows(counts, { index: 5, digest: 'aa' }))
    if (value !== undefined) await database.put(key, value)
  const load = async (index: number, digest: string) =>
    (await SavedUsage.load(database, { index, digest })).usageByPrefix
  expect(await load(5, 'aa')).toEqual(counts)
  expect(await load(5, 'bb')).toEqual(new Map())
  expect(await load(6, 'aa')).toEqual(new Map())
  await database.close()
})
