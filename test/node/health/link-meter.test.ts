// Tests how long a large message counts as still arriving (rule 14).

import { expect, it } from 'vitest'
import { LinkMeter } from '../../../src/node/health/link-meter.ts'
import { realClock } from '../../../src/runtime/clock.ts'

it('a message is no longer arriving two seconds after its last frame', () => {
  let now = 0
  const meter = new LinkMeter({
    clock: { ...realClock, monotonic: () => now },
    status: () => undefined,
    transport: { send: () => true },
    countedTickTimeMs: () => now,
  })
  meter.onPartialMessage('a')
  now = 1999
  expect(['a', 'b'].map((peer) => meter.isReceivingFrom(peer))).toEqual([true, false])
  now = 2000
  expect(meter.isReceivingFrom('a')).toBe(false)
})
