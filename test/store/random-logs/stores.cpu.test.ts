import * as fc from 'fast-check'
import { describe, expect, it } from 'vitest'
import { dump, memory, TestStates } from '../../support/state-fixtures.ts'
import { expectLogMatchesModel } from '../model-comparison.ts'
import { storeLog } from './store-logs.ts'

describe('a random log of drops, grants and raised limits', () => {
  it('gives the same results as the reference model (rule 39)', async () => {
    const seen = new Set<string>()
    await fc.assert(
      fc.property(storeLog, async (written) => {
        for (const { outcome } of written.answers.flat())
          if (outcome.type === 'refused') seen.add(outcome.field ?? outcome.code)
        await expectLogMatchesModel(written, await memory(), true)
      }),
      { numRuns: 200 },
    )
    expect([...seen]).toEqual(expect.arrayContaining(['keepGrants', 'maxValueBytes', 'value-too-large']))
  })

  it('writes the same rows if the node restarts after every entry (rule 21)', async () => {
    await fc.assert(
      fc.property(storeLog, async ({ entries }) => {
        await using testStates = new TestStates()
        const straight = await memory()
        const { state } = await testStates.open(straight)
        await state.apply(entries)
        await state.flush()
        let restarted = await memory()
        for (const entry of entries) {
          const { state } = await testStates.open(restarted)
          await state.apply([entry])
          await state.close()
          restarted = await restarted.restart()
        }
        expect(await dump(restarted)).toEqual(await dump(straight))
      }),
      { numRuns: 40 },
    )
  })
})
