import * as fc from 'fast-check'
import { describe, expect, it } from 'vitest'
import { MemoryState } from '../../../src/testing/simulator/storage/memory-state.ts'
import { dump, memory, TestStates } from '../../support/state-fixtures.ts'
import { expectLogMatchesModel, expectMatchesModel } from '../model-comparison.ts'
import { tokenLog } from './token-logs.ts'

describe('a random log of updates, rotations and logins', () => {
  it('gives a random log of token commands the same results as the reference model (rule 39)', async () => {
    const seen = new Set<string>()
    await fc.assert(
      fc.property(tokenLog, async (written) => {
        for (const { outcome } of written.answers.flat())
          seen.add(
            outcome.type === 'refused' ? `${outcome.code} ${outcome.field ?? ''}`.trim() : outcome.type,
          )
        await expectLogMatchesModel(written, await memory(), true)
      }),
      { numRuns: 400 },
    )
    expect([...seen]).toEqual(
      expect.arrayContaining([
        'loggedIn',
        'tokenUpdated',
        'access-denied grants',
        'access-denied ttl',
        'access-denied quota',
        'invalid-request removed grants',
        'quota-exceeded keys of a user',
        'quota-exceeded keys of a minter',
        'token-exists',
      ]),
    )
  })

  it('writes the same rows if the node restarts after every entry (rule 21)', async () => {
    await fc.assert(
      fc.property(tokenLog, async ({ entries, model }) => {
        await using testStates = new TestStates()
        const straight = new MemoryState()
        const restarted = new MemoryState()
        await Promise.all([straight.open(), restarted.open()])
        const { state } = await testStates.open(straight)
        await state.apply(entries)
        await state.flush()
        let level = restarted
        for (const entry of entries) {
          const { state } = await testStates.open(level)
          await state.apply([entry])
          await state.close()
          level = await level.restart()
        }
        expect(await dump(level)).toEqual(await dump(straight))
        await expectMatchesModel((await testStates.open(level)).state, model)
      }),
      { numRuns: 40 },
    )
  })
})
