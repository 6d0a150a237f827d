// Tests which of several pinned snapshots a member reads.

import { expect, it } from 'vitest'
import { PinnedSnapshots } from '../../../src/node/snapshots/pinned-snapshots.ts'
import { realClock } from '../../../src/runtime/clock.ts'
import type { StateMachine } from '../../../src/store/state-machine.ts'

it('gives each reader its own snapshot, although two have the same index', async () => {
  let now = 0
  const machine = {} as StateMachine
  const pins = new PinnedSnapshots({
    machine: () => machine,
    clock: { ...realClock, monotonic: () => now },
    createSnapshot: async () => ({ index: 9, createdAt: now, close: async () => {} }),
  })
  await pins.pin('a')
  now = 30_000
  await pins.pin('b')
  expect(['a', 'b'].map((reader) => pins.getAndKeepAlive(reader, 9).createdAt)).toEqual([0, 30_000])
})
