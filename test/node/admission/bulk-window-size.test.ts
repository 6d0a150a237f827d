// The size of the bulk window (rule 22).

import { expect, it } from 'vitest'
import { firstWindowKeys } from '../../../src/node/admission/bulk-window-size.ts'

const busy = { recentKeys: 20_000, overtakingKeys: 0, isLeaderBehind: false }

it.each([
  ['an idle node', { recentKeys: 0 }, 5000, 5000],
  ['an idle node whose leader is behind', { recentKeys: 0, isLeaderBehind: true }, 5000, 1000],
  ['a busy node', {}, 5000, 25_000],
  ['a busy node whose leader is behind', { isLeaderBehind: true }, 5000, 21_000],
  ['overtaking keys, and time for them', { overtakingKeys: 3000 }, 5000, 25_000],
  ['a call with little time', {}, 400, 12_000],
  ['overtaking keys, and little time', { overtakingKeys: 3000 }, 400, 9000],
  ['a call past its deadline', {}, -1, 5000],
])('sizes the first window for %s', (_, load, leftMs, keys) => {
  expect(firstWindowKeys({ ...busy, ...load }, leftMs)).toBe(keys)
})
