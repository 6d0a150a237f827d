// Tests when the writer schedules its batches to LevelDB.

import { expect, it } from 'vitest'
import { realClock } from '../../../src/runtime/clock.ts'
import { Overlay } from '../../../src/store/engine/overlay.ts'
import { StateWriter } from '../../../src/store/engine/writer.ts'
import { bytes, memory } from '../../support/state-fixtures.ts'

it('waits longer between LevelDB flushes under steady writes than after an idle period', async () => {
  let now = 0
  const delays: number[] = []
  const after = (ms: number) => {
    delays.push(ms)
    return () => {}
  }
  const writer = new StateWriter({
    database: await memory(),
    overlay: new Overlay(),
    clock: { ...realClock, monotonic: () => now, after, turn: async () => {} },
    flushEveryMs: 50,
    lastBatchNumber: 0,
    durableIndex: 0,
    captureExtraRows: () => ({
      lastApplied: 1,
      metaRow: { key: bytes('k'), value: bytes('v') },
      localRows: [],
    }),
    onBatchDurable: () => {},
    onFailure: () => {},
  })
  for (now of [0, 10, 1000]) {
    writer.suspend()
    writer.resume()
    await writer.flush()
  }
  expect(delays).toEqual([50, 190, 50])
})
