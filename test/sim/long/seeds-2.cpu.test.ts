// Part 2 of the seeds that every commit must pass. There are two parts, for two workers.

import { expect, it } from 'vitest'
import { expectSound } from './expect-seeds.ts'

it('keeps all invariants on seventy seeds, and covers the rare cases', async () => {
  const { counts, runs } = await expectSound(2001, 70)
  expect(runs).toBe(70)
  expect(counts.get('value files removed')).toBeGreaterThan(500)
  expect([...counts.keys()].filter((what) => what.startsWith('at a limit')).length).toBeGreaterThan(15)
  for (const what of [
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
  ]) {
    expect(counts.get(what), what).toBeGreaterThan(10)
  }
})
