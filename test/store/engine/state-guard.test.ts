// Tests what happens to entries and reads in progress when the state machine closes or fails.

import { describe, expect, it } from 'vitest'
import { commandVersion } from '../../../src/store/model/features.ts'
import { defaultThresholds, formatLimits } from '../../../src/store/model/limits.ts'
import {
  bootstrapRecord,
  bytes,
  memory,
  pausingClock,
  set,
  TestStates,
  tokens,
} from '../../support/state-fixtures.ts'

const byAdmin = { token: tokens.admin.hash, store: 'default' }
const options = {
  bootstrapRecord: { ...bootstrapRecord, commandVersion },
  thresholds: { ...defaultThresholds, cachedRows: 0 },
  limits: { ...formatLimits, smallRangeKeys: 1 },
}

/**
 * Returns a state with rows that a range tombstone hides. After `failRead(n)`, the n-th `getSync` starts to
 * close the state, and then fails.
 */
async function withHiddenRows(testStates: TestStates) {
  const level = await memory()
  const machine = await testStates.open(level, options)
  machine.understood = commandVersion
  await machine.run(set('r/1', 'v'), set('r/2', 'v'), set('r/3', 'v'))
  await machine.run({ type: 'deleteRange', ...byAdmin, prefix: bytes('r/') })
  await machine.state.flush()
  let readsUntilFailure = Number.POSITIVE_INFINITY
  const read = level.getSync.bind(level)
  const getSync = (key: Uint8Array) => {
    if (--readsUntilFailure !== 0) return read(key)
    machine.state.close().catch(() => undefined)
    throw new Error('IO error: 000005.ldb: Input/output error')
  }
  Object.assign(level, { getSync })
  return {
    machine,
    failRead: (n: number) => (readsUntilFailure = n),
    hasFailed: () => readsUntilFailure <= 0,
  }
}

describe('while the state closes', () => {
  it('finishes the range delete of an entry in progress when the state is closed', async () => {
    await using testStates = new TestStates()
    const level = await memory()
    const { clock, blockNextPause } = pausingClock()
    const machine = await testStates.open(level, { clock })
    const sets = Array.from({ length: 300 }, (_, n) => set(`key-${n}`, 'x'))
    const running = machine.run(...sets, { type: 'deleteRange', ...byAdmin, prefix: bytes('key-') })
    let resume = await blockNextPause()
    while (machine.state.overlay.bytes === 0) {
      resume()
      resume = await blockNextPause()
    }
    const closing = machine.state.close()
    resume()
    expect((await running).at(-1)).toMatchObject({ type: 'rangeDeleted', deleted: 300 })
    await closing
    const { state: found } = await testStates.open(await level.restart())
    expect([found.lastApplied, found.verified]).toEqual([1, true])
  })

  it('fails the state machine if a write in progress hits a read error while the state closes', async () => {
    for (let n = 1; ; n++) {
      await using testStates = new TestStates()
      const { machine, failRead, hasFailed } = await withHiddenRows(testStates)
      failRead(n)
      const error = await machine.run(set('r/1', 'w')).catch((error: unknown) => error)
      if (!hasFailed()) return expect(n).toBeGreaterThan(2)
      expect(error, `read ${n}`).toMatchObject({ name: 'StateDiskError' })
      expect(testStates.failures).toMatchObject([{ type: 'disk' }])
    }
  })

  it("refuses a client's read that fails during the close, without failing the state machine", async () => {
    await using testStates = new TestStates()
    const { machine, failRead } = await withHiddenRows(testStates)
    failRead(1)
    await expect(machine.text('a')).rejects.toMatchObject({ code: 'shutting-down' })
    await machine.state.close()
    expect(testStates.failures).toEqual([])
  })
})

describe('after a failure', () => {
  it('a running snapshot and a running backup both fail once a LevelDB write has failed', async () => {
    await using testStates = new TestStates()
    const level = await memory()
    const machine = await testStates.open(level)
    await machine.run(set('a', '1'))
    const snapshot = await machine.state.copies.snapshot()
    const backup = machine.state.copies.backup()
    await backup.next()
    level.failWrite(1, 'EIO')
    await machine.run(set('b', '2'))
    await expect(machine.state.flush()).rejects.toThrow('Input/output error')
    await expect(snapshot.chunk(undefined, 1000)).rejects.toThrow('Input/output error')
    await expect(Array.fromAsync(backup)).rejects.toThrow('Input/output error')
  })
})
