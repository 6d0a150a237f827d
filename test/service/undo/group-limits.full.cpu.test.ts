// Crosses the limits of a group of tied keys.

import { expect, it } from 'vitest'
import { groupLimits } from '../../../src/service/undo/group-search.ts'
import { simulate } from '../../../src/testing/index.ts'

it.each([
  { keyBytes: 4, limit: groupLimits.writes, rounds: groupLimits.writes / 1000 + 1 },
  { keyBytes: 2000, limit: groupLimits.keyBytes, rounds: Math.ceil(groupLimits.keyBytes / 2000 / 1000) },
])(
  'a revert refuses a group above the limit of $limit, and names the way on',
  async ({ keyBytes, limit, rounds }) => {
    await simulate({ nodes: 1, stores: [{ name: 'kept', history: '1h' }] }, async (cluster) => {
      const store = cluster.client().store('kept')
      const { revision: to } = await store.set('start', '')
      const entries = Array.from({ length: 1000 }, (_, at) => [String(at).padStart(keyBytes), ''] as const)
      for (let round = 0; round < rounds; round += 1) await store.setMany(entries)
      await expect(store.revert({ all: true, to })).rejects.toMatchObject({
        code: 'range-too-large',
        limit,
        message: expect.stringContaining('--independent-keys'),
      })
      expect((await store.revert({ all: true, to, independentKeys: true })).deleted).toBe(entries.length)
    })
  },
)
