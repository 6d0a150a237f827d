import { describe, expect, it } from 'vitest'
import { listThroughout } from './listings.ts'
import { replay } from './replay.ts'

describe('replaying a generated log', () => {
  it('applying the same log gives the same results and state hashes, however the work is scheduled (rule 21)', async () => {
    const seen = new Set<string>()
    for (let seed = 1; seed <= 60; seed++) {
      const { difference, happened } = await replay(seed)
      expect(difference, `npm run replay -- --first ${seed} --seeds 1`).toBeUndefined()
      for (const name of happened) seen.add(name)
    }
    // This test checks only some limits. `npm run replay` checks that every limit is reached, which takes
    // more seeds.
    for (const name of [
      /^range-too-large/,
      /^result-too-large/,
      /^conflict/,
      /^max/,
      /^historyBytes/,
      /lease/,
      /^tokens/,
      /sessions/,
      /^idempotency keys/,
      /^lease.* of a subject/,
      /sessions of a subject/,
      /^keys of a user/,
      /^bytes of a user/,
      /^restored/,
      /^a power cut within/,
    ])
      expect([...seen]).toContainEqual(expect.stringMatching(name))
  })

  it('a key listing matches the revision that it reports, even while a large log entry is only partly applied (rule 22)', async () => {
    let within = 0
    for (let seed = 1; seed <= 30; seed++)
      within += await listThroughout(seed).catch((cause: unknown) => {
        throw new Error(`seed ${seed}`, { cause })
      })
    expect(within).toBeGreaterThan(100)
  })
})
