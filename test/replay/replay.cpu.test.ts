import { describe, expect, it } from 'vitest'
import { replay } from './replay.ts'

describe('a generated log', () => {
  it('has the same outcomes and digests under every schedule, and crosses the limits (rule 21)', async () => {
    const seen = new Set<string>()
    for (let seed = 1; seed <= 60; seed++) {
      const { difference, outcomes } = await replay(seed)
      expect(difference, `npm run replay -- --first ${seed} --seeds 1`).toBeUndefined()
      for (const outcome of outcomes) seen.add(outcome)
    }
    const refusals = ['range-too-large', 'result-too-large', 'quota-exceeded', 'overloaded', 'conflict']
    expect([...seen]).toEqual(expect.arrayContaining(refusals))
  })
})
