// How the flood limit tells a stall of apply from a flood.

import { expect, it } from 'vitest'
import { FloodLimit } from '../../../src/node/admission/flood-limit.ts'

it.each([
  { firstDelayMs: 1799, isRefused: true },
  { firstDelayMs: 1800, isRefused: false },
])('the delay counts in full unless it began with a jump: %j', ({ firstDelayMs, isRefused }) => {
  let now = 0
  const limit = new FloodLimit({
    applyDelayMs: () => now,
    lastApplied: () => now,
    clock: { monotonic: () => now },
  })
  for (let n = 0; n < 256; n++) limit.track('shop', new Promise(() => {}))
  for (now of [400, firstDelayMs, 3000]) limit.tick(now)
  expect(limit.refuse('shop', now + 5000) !== undefined).toBe(isRefused)
  now = firstDelayMs + 2251
  expect(limit.refuse('shop', now + 5000)).toBeDefined()
})

it('refuses nothing during a stall, although apply was behind earlier', () => {
  let [now, delayMs, appliedIndex] = [0, 0, 0]
  const limit = new FloodLimit({
    applyDelayMs: () => delayMs,
    lastApplied: () => appliedIndex,
    clock: { monotonic: () => now },
  })
  for (let n = 0; n < 256; n++) limit.track('shop', new Promise(() => {}))
  for ({ now, delayMs, appliedIndex } of [
    { now: 500, delayMs: 500, appliedIndex: 1 },
    { now: 1000, delayMs: 0, appliedIndex: 2 },
    { now: 1500, delayMs: 500, appliedIndex: 2 },
    { now: 5000, delayMs: 4000, appliedIndex: 2 },
  ])
    limit.tick(now)
  expect(limit.refuse('shop', now + 5000)).toBeUndefined()
})
