// Tests several chunks that fail together.

import { setImmediate as nextTurn } from 'node:timers/promises'
import { expect, it } from 'vitest'
import { ChunkRetries, NoResponseError } from '../../../src/node/snapshots/chunk-retries.ts'
import { realClock } from '../../../src/runtime/clock.ts'

it('retries one chunk at a time, so that a link which is too slow for two delivers all', async () => {
  const clock = { ...realClock, sleep: async () => {} }
  const retries = new ChunkRetries({ clock, isWanted: () => true, hasOtherSource: () => false })
  let inTransit = 0
  const request = async (chunk: number) => {
    inTransit += 1
    await nextTurn()
    const isShared = inTransit > 1
    await nextTurn()
    inTransit -= 1
    if (isShared) throw new NoResponseError('timeout')
    return chunk
  }
  expect(await Promise.all([1, 2, 3].map((chunk) => retries.run(() => request(chunk))))).toEqual([1, 2, 3])
})
