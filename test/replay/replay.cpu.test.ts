import { describe, expect, it } from 'vitest'
import { replay } from './replay.ts'

describe('a generated log', () => {
  it('has the same outcomes and digests under every schedule, and crosses the limits (rule 21)', async () => {
    const seen = new Set<string>()
    // Seed 82 fills the table of sessions. In 114 a range meets an expired key that an earlier range has spared.
    for (const seed of [...Array.from({ length: 60 }, (_, at) => at + 1), 82, 114]) {
      const { difference, outcomes } = await replay(seed)
      expect(difference, `npm run replay -- --first ${seed} --seeds 1`).toBeUndefined()
      for (const outcome of outcomes) seen.add(outcome)
    }
    // `npm run replay` checks that every limit is crossed, which takes more seeds.
    for (const refusal of [
      /^range-too-large/,
      /^result-too-large/,
      /^conflict/,
      /^max/,
      /lease/,
      /^tokens/,
      /sessions/,
      /^idempotency keys/,
    ])
      expect([...seen]).toContainEqual(expect.stringMatching(refusal))
  })
})
