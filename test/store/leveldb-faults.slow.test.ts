// Tests the state machine under faults of LevelDB and its disk: data lost in a power failure, false syncs, a
// full disk, corrupt data, and hangs.

import { cp, readdir, readFile, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { setImmediate as turn } from 'node:timers/promises'
import { afterEach, assert, beforeEach, describe, expect, it } from 'vitest'
import type { Entry } from '../../src/raft/types.ts'
import { realClock } from '../../src/runtime/clock.ts'
import { openLevel } from '../../src/store/apply/open.ts'
import { UnknownCommandError } from '../../src/store/commands/commands.ts'
import type { StateFailure } from '../../src/store/engine/failure.ts'
import { defaultThresholds } from '../../src/store/model/limits.ts'
import { StateCorruptError, seal } from '../../src/store/rows/record.ts'
import { metaKey, recordKey, watchLogTables } from '../../src/store/rows/row-keys.ts'
import type { StateMachine } from '../../src/store/state-machine.ts'
import { eventually } from '../../src/testing/eventually.ts'
import type { MemoryState } from '../../src/testing/simulator/storage/memory-state.ts'
import {
  batch,
  bytes,
  dump,
  entry,
  keepingRowsInLog,
  log,
  memory,
  pausingClock,
  set,
  TestStates,
} from '../support/state-fixtures.ts'

let testStates: TestStates

beforeEach(() => {
  testStates = new TestStates()
})

afterEach(async () => {
  await testStates[Symbol.asyncDispose]()
})

async function stateAfter(entries: readonly Entry[]): Promise<readonly string[]> {
  const level = await memory()
  const { state } = await testStates.open(level)
  await state.apply(entries)
  await state.flush()
  return dump(level)
}

/** Applies the part of the log that the state lacks after a restart. */
async function catchUp(level: MemoryState, entries: readonly Entry[], min = 0): Promise<StateMachine> {
  const { state } = await testStates.open(level)
  expect(state.lastApplied).toBeGreaterThanOrEqual(min)
  await state.apply(entries.slice(state.lastApplied))
  await state.flush()
  return state
}

describe('power loss', () => {
  it('reaches the same rows by replaying the log after a power loss', async () => {
    const entries = log(24)
    const expected = await stateAfter(entries)
    for (let seed = 1; seed <= 40; seed++) {
      const level = await memory()
      const { state } = await testStates.open(level, { flushEveryMs: 0 })
      const stop = seed % entries.length
      // The loop waits for no flush, so that some batches are being written when the power fails.
      for (const one of entries.slice(0, stop)) await state.apply([one])
      const durable = state.durableIndex
      const survivor = await level.afterPowerLoss(seed)
      const found = await catchUp(survivor, entries)
      expect(found.lastApplied, `seed ${seed}`).toBe(entries.length)
      expect(found.durableIndex, `seed ${seed}`).toBeGreaterThanOrEqual(durable)
      expect(await dump(survivor), `seed ${seed}`).toEqual(expected)
    }
  })

  it('keeps every flushed log entry applied after a power loss', async () => {
    const level = await memory()
    const { state } = await testStates.open(level)
    for (const one of log(5)) {
      await state.apply([one])
      await state.flush()
      const { state: found } = await testStates.open(await level.afterPowerLoss(one.index))
      expect(found.lastApplied).toBe(one.index)
    }
  })

  it('reports corruption or replays to the same rows after a power loss on a disk that faked its syncs', async () => {
    const entries = log(3)
    const expected = await stateAfter(entries)
    const seen = { corrupt: 0, caughtUp: 0 }
    for (let seed = 1; seed <= 60; seed++) {
      const level = await memory({ syncs: false })
      const { state } = await testStates.open(level)
      for (const one of entries) {
        await state.apply([one])
        await state.flush()
      }
      const survivor = await level.afterPowerLoss(seed)
      try {
        await catchUp(survivor, entries)
        expect(await dump(survivor), `seed ${seed}`).toEqual(expected)
        seen.caughtUp += 1
      } catch (error) {
        expect(error, `seed ${seed}`).toBeInstanceOf(StateCorruptError)
        seen.corrupt += 1
      }
    }
    expect(seen.corrupt).toBeGreaterThan(0)
    expect(seen.caughtUp).toBeGreaterThan(0)
  })

  it.each([
    { name: 'a timer', requestsFlush: false },
    { name: 'a waiting caller', requestsFlush: true },
  ])(
    'never writes half a log entry to LevelDB when a flush is requested in the middle of the entry: $name',
    async ({ requestsFlush }) => {
      const level = await memory()
      const { state } = await testStates.open(level, { flushEveryMs: 0 })
      const commands = Array.from(
        { length: 4000 },
        (_, n) => [n + 10, set(`key-${n}`, 'x'.repeat(500))] as const,
      )
      const applying = state.apply([entry(1, [batch([[1, set('a', '1')]])]), entry(2, [batch(commands)])])
      let done = false
      void applying.then(() => {
        done = true
      })
      const flushes: Promise<void>[] = []
      while (!done) {
        if (requestsFlush) flushes.push(state.flush())
        await turn()
        const { state: found } = await testStates.open(await level.restart())
        expect(found.revision).toBe([0, 1, 4001][found.lastApplied])
      }
      await Promise.all([applying, ...flushes])
    },
  )
})

describe('closing the state machine', () => {
  it('finishes the current entry and starts no other when it is closed in the middle of an entry', async () => {
    const level = await memory()
    let now = 0
    let turns = 0
    let closing: Promise<void> | undefined
    const clock = {
      ...realClock,
      // Each reading of the clock advances it by 10 ms, so that apply yields at every chance.
      monotonic: () => (now += 10),
      turn: async () => {
        turns += 1
        if (turns === 100) closing = state.close()
      },
    }
    const { state } = await testStates.open(level, { clock })
    // The entry has more keys than apply fetches at a time.
    const commands = Array.from({ length: 3000 }, (_, n) => [n + 1, set(`key-${n}`, 'x')] as const)
    const applying = state.apply([entry(1, [batch(commands)]), entry(2, [])])
    await expect(applying).rejects.toMatchObject({ code: 'shutting-down' })
    await closing
    const { state: found } = await testStates.open(await level.restart())
    expect(found.lastApplied).toBe(1)
    expect(found.revision).toBe(3000)
    expect(found.verified).toBe(true)
  })

  // Without the failure, the last batch would wait for the end of that entry, and the node would never stop.
  it('reports a read that fails in the middle of an entry while closing, and writes nothing of that entry', async () => {
    const level = await memory()
    const { clock, blockNextPause } = pausingClock()
    const { state } = await testStates.open(level, { clock })
    const commands = Array.from({ length: 3000 }, (_, n) => [n + 1, set(`key-${n}`, 'x')] as const)
    const applying = state.apply([entry(1, [batch(commands)])])
    let resume = await blockNextPause()
    while (state.overlay.bytes === 0) {
      resume()
      resume = await blockNextPause()
    }
    const closing = state.close()
    const fail = () => assert.fail('IO error: 000005.ldb: Input/output error')
    Object.assign(level, { getSync: fail, getMany: fail })
    resume()
    await expect(applying).rejects.toThrow('Input/output error')
    await closing.catch((error: unknown) => expect(error).toBe(state.failure?.error))
    expect(testStates.failures).toMatchObject([{ type: 'disk' }])
    const { state: found } = await testStates.open(await level.restart())
    expect([found.lastApplied, found.revision, found.verified]).toEqual([0, 0, false])
  })
})

describe('reading rows one by one', () => {
  it('uses the thread pool while reads are slow, and synchronous reads while they are fast', async () => {
    const keys = Array.from({ length: 100 }, (_, n) => Buffer.from(`key-${n}`))
    const written = await memory()
    const { state: writer } = await testStates.open(written)
    await writer.apply([entry(1, [batch(keys.map((key, n) => [n + 1, set(key, 'x')] as const))])])
    await writer.close()
    // The state is reopened, because recently written rows would be read from memory.
    const level = await written.restart()
    const read = { syncCount: 0 }
    const { getSync } = level
    level.getSync = function (this: typeof level, ...args: Parameters<typeof getSync>) {
      read.syncCount += 1
      return getSync.apply(this, args)
    } as typeof getSync
    let now = 0
    let step = 0
    const clock = { ...realClock, monotonic: () => (now += step) }
    const { state } = await testStates.open(level, { clock })
    const found = async () =>
      (await state.reads.getAll('default', keys)).filter((item) => item !== undefined).length
    expect([await found(), read.syncCount]).toEqual([100, 100])
    step = 1
    read.syncCount = 0
    expect(await found()).toBe(100)
    expect(read.syncCount).toBeGreaterThan(5)
    expect(read.syncCount).toBeLessThan(20)
  })
})

describe('a lost batch', () => {
  it('detects a missing LevelDB batch at any position when the state is opened (rule 9)', async () => {
    const level = await memory()
    const { state } = await testStates.open(level)
    for (const one of log(6)) {
      await state.apply([one])
      await state.flush()
    }
    // The bootstrap state is batch 1, and the entries are batches 2 to 7.
    for (let lost = 0; lost < 6; lost++) {
      const survivor = await level.restartWithBatches((index) => index !== lost)
      await expect(testStates.open(survivor), `batch ${lost + 1}`).rejects.toThrow(
        `The state on this disk is corrupt: batch ${lost + 1} is missing below batch 7.`,
      )
    }
    const { state: shorter } = await testStates.open(await level.restartWithBatches((index) => index !== 6))
    expect(shorter.lastApplied).toBe(5)
  })

  it('refuses to open a state whose metadata row has reverted to an older version', async () => {
    const level = await memory()
    const { state } = await testStates.open(level)
    await state.apply(log(1))
    await state.flush()
    const older = await level.get(metaKey)
    await state.apply(log(2).slice(1))
    await state.close()
    const survivor = await level.restart()
    await survivor.put(metaKey, older ?? Buffer.alloc(0))
    await expect(testStates.open(survivor)).rejects.toThrow('it says entry 1, and its last batch says 2')
  })

  it('reports corruption if LevelDB has records but no metadata row', async () => {
    const level = await memory()
    await level.put(recordKey(1, bytes('a')), Buffer.alloc(30))
    await expect(testStates.open(level)).rejects.toThrow(StateCorruptError)
  })
})

describe("a flipped bit in LevelDB's own log", () => {
  it("reports corruption or replays to the same rows after a bit flips in LevelDB's log", async () => {
    const entries = log(60)
    const expected = await stateAfter(entries)
    const directory = await testStates.directory()
    const { state } = await testStates.open(keepingRowsInLog(await openLevel(directory)))
    for (const one of entries) {
      await state.apply([one])
      await state.flush()
    }
    await state.close()
    const logFile = (await readdir(directory)).find((name) => name.endsWith('.log')) ?? ''
    const whole = await readFile(join(directory, logFile))
    const seen = { corrupt: 0, caughtUp: 0 }
    const tries = 16
    for (let n = 0; n < tries; n++) {
      const copy = await testStates.directory()
      await cp(directory, copy, { recursive: true })
      const flipped = Buffer.from(whole)
      const at = Math.floor((whole.length * (n + 0.5)) / tries)
      flipped[at] = (flipped[at] ?? 0) ^ 16
      await writeFile(join(copy, logFile), flipped)
      try {
        const level = await openLevel(copy)
        const { state: found } = await testStates.open(level)
        await found.apply(entries.slice(found.lastApplied))
        await found.flush()
        expect(await dump(level), `byte ${at}`).toEqual(expected)
        seen.caughtUp += 1
      } catch (error) {
        expect(error, `byte ${at}`).toBeInstanceOf(StateCorruptError)
        seen.corrupt += 1
      }
    }
    expect(seen.corrupt).toBeGreaterThan(0)
    expect(seen.corrupt + seen.caughtUp).toBe(tries)
  })
})

describe('a failed write to LevelDB', () => {
  it.each(['ENOSPC', 'EIO'] as const)(
    'reports a failed LevelDB write once, and then refuses all reads and writes: %s',
    async (code) => {
      const level = await memory()
      const { state } = await testStates.open(level, { flushEveryMs: 0 })
      level.failWrite(2, code)
      await state.apply(log(1))
      await state.flush()
      const release = level.hang()
      await state.apply(log(2).slice(1))
      const flush = state.flush()
      // This entry is applied while the failing batch is still being written.
      await state.apply(log(3).slice(2))
      release()
      await expect(flush).rejects.toThrow('can no longer be written')
      const { writtenBatchCount: writes } = level
      await expect(state.apply(log(4).slice(3))).rejects.toThrow('can no longer be written')
      await expect(state.flush()).rejects.toThrow('can no longer be written')
      await expect(state.reads.get('default', bytes('shared'))).rejects.toThrow('can no longer be written')
      await expect(state.reads.list({ store: 'default', limit: 1, maxBytes: 1 })).rejects.toThrow(
        'can no longer be written',
      )
      expect(testStates.failures).toHaveLength(1)
      expect(testStates.failures[0]?.error.message).toContain(
        code === 'EIO' ? 'Input/output error' : 'No space left on device',
      )
      expect(state.durableIndex).toBe(1)
      // Timers with the same delay fire in the order in which they were set, so any pending batch starts
      // before this timer fires.
      await new Promise((resolve) => setTimeout(resolve))
      expect(level.writtenBatchCount).toBe(writes)
      await state.close()
      expect(level.writtenBatchCount).toBe(writes)
      const { state: found } = await testStates.open(await level.afterPowerLoss(1))
      // The failed batch contained the second entry, and may have reached the disk.
      expect([1, 2]).toContain(found.lastApplied)
    },
  )

  it.each(['ENOSPC', 'EIO'] as const)(
    'recovers from a failed LevelDB write by reopening LevelDB and replaying the log: %s',
    async (code) => {
      const entries = log(24)
      const expected = await stateAfter(entries)
      for (let seed = 1; seed <= 40; seed++) {
        const level = await memory()
        const failures: StateFailure[] = []
        const { state } = await testStates.open(level, {
          flushEveryMs: 0,
          onFailure: (failure) => failures.push(failure),
        })
        level.failWrite(1 + (seed % 20), code)
        for (const one of entries) {
          // After the failure nothing may be acknowledged, even if the handle accepted further writes.
          if (state.failure !== undefined) break
          const applying = state.apply([one]).then(() => state.flush())
          await applying.catch((error: unknown) => expect(error).toBe(state.failure?.error))
        }
        expect(failures.map(({ type }) => type)).toEqual(['disk'])
        const { writtenBatchCount: writes } = level
        const durable = state.durableIndex
        await state.close()
        expect(level.writtenBatchCount).toBe(writes)
        const survivor = await level.restartAfterFailedWrite(seed)
        const found = await catchUp(survivor, entries, durable)
        expect(found.verified, `seed ${seed}`).toBe(false)
        expect(await found.verifyRows(), `seed ${seed}`).toMatchObject(found.digest)
        expect(await dump(survivor), `seed ${seed}`).toEqual(expected)
      }
    },
  )

  it('treats a failed write as corruption if LevelDB reports it as corruption', async () => {
    const level = await memory()
    const { state } = await testStates.open(level, { flushEveryMs: 0 })
    level.failWrite(1, 'corruption')
    await state.apply(log(1))
    await expect(state.flush()).rejects.toThrow(StateCorruptError)
    expect(testStates.failures.map(({ type }) => type)).toEqual(['corrupt'])
  })

  it('fails both a waiting range read and a waiting apply when a LevelDB write fails', async () => {
    const level = await memory()
    const { state } = await testStates.open(level, {
      overlayBytes: 10_000,
      flushEveryMs: 60_000,
      thresholds: { ...defaultThresholds, listedUnwritten: 0 },
    })
    level.failWrite(1, 'EIO')
    await state.apply(log(1))
    const listing = state.reads.openRead([{ store: 'default' }], { limit: 1, maxBytes: 1 })
    const applying = state.apply(log(40).slice(1))
    await expect(listing).rejects.toThrow('Input/output error')
    await expect(applying).rejects.toThrow('Input/output error')
    expect(testStates.failures).toHaveLength(1)
  })
})

describe('a corrupt row', () => {
  async function corruptState(key: string): Promise<StateMachine> {
    const level = await memory()
    const { state } = await testStates.open(level)
    await state.apply(log(3))
    await state.close()
    const survivor = await level.restart()
    const row = Buffer.from((await survivor.get(recordKey(1, bytes(key)))) ?? [])
    row[row.length - 1] = (row.at(-1) ?? 0) ^ 1
    await survivor.put(recordKey(1, bytes(key)), row)
    return (await testStates.open(survivor)).state
  }

  it('never returns a corrupt row, and stops serving all reads after finding one', async () => {
    const state = await corruptState('shared')
    await expect(state.reads.get('default', bytes('shared'))).rejects.toThrow(StateCorruptError)
    await expect(state.reads.get('default', bytes('key-1'))).rejects.toThrow(StateCorruptError)
    expect(testStates.failures).toHaveLength(1)
  })

  it('fails a listing that reaches a corrupt row', async () => {
    const state = await corruptState('shared')
    await expect(state.reads.list({ store: 'default', limit: 9, maxBytes: 999 })).rejects.toThrow(
      StateCorruptError,
    )
    expect(testStates.failures).toHaveLength(1)
  })

  it('fails apply instead of deciding a command from a corrupt row', async () => {
    const state = await corruptState('shared')
    await expect(state.apply(log(4).slice(3))).rejects.toThrow(StateCorruptError)
    expect(testStates.failures).toHaveLength(1)
    await expect(state.flush()).rejects.toThrow(StateCorruptError)
  })

  it('refuses to open a state if any row that it loads at startup, such as a token or a store, is corrupt', async () => {
    const level = await memory()
    const { state } = await testStates.open(level, { flushEveryMs: 60_000 })
    await state.apply(log(3))
    await state.close()
    let tried = 0
    for await (const [key, value] of (await level.restart()).iterator({ lt: recordKey(0, bytes('')) })) {
      // The rows of the watch log are checked only when a watch resumes and reads them.
      const isCheckedLater = [watchLogTables.events, watchLogTables.replaced].some(
        ([table, kind]) => key[0] === table && key[1] === kind,
      )
      if (isCheckedLater) continue
      const survivor = await level.restart()
      const row = Buffer.from(value)
      row[row.length >> 1] = (row[row.length >> 1] ?? 0) ^ 4
      await survivor.put(key, row)
      await expect(testStates.open(survivor)).rejects.toThrow(StateCorruptError)
      tried += 1
    }
    // The sum counts: the batch markers, the markers for a clean close and for single versions, the watch
    // log's header, the metadata row, stores, tokens, an origin and its outcomes.
    expect(tried).toBe(2 + 2 + 1 + 1 + 2 + 4 + 1 + 1)
  })

  it('reports a metadata row of a newer format as such, not as corruption', async () => {
    const level = await memory()
    const { state } = await testStates.open(level)
    await state.close()
    const survivor = await level.restart()
    await survivor.put(metaKey, seal(metaKey, 9, Buffer.alloc(20)))
    await expect(testStates.open(survivor)).rejects.toThrow('format 9')
  })
})

describe('a disk that hangs', () => {
  it('pauses applying entries when the write buffer fills up while the disk hangs, and loses nothing (rule 25)', async () => {
    const level = await memory()
    const { state } = await testStates.open(level, { overlayBytes: 20_000, flushEveryMs: 0 })
    const release = level.hang()
    const entries = log(200)
    const applying = state.apply(entries)
    await eventually(() => expect(level.unsyncedBatchCount).toBe(1), { pauseMs: 1 })
    let stopped = 0
    for (let still = 0; still < 100; still++) {
      await turn()
      if (state.lastApplied !== stopped) still = 0
      stopped = state.lastApplied
    }
    expect(stopped).toBeGreaterThan(0)
    expect(stopped).toBeLessThan(entries.length)
    // The applied value can be read although LevelDB does not have it yet.
    const item = await state.reads.get('default', bytes('shared'))
    expect(Buffer.from(item?.value ?? []).toString()).toBe(`${stopped}`)
    release()
    expect(await applying).toHaveLength(600)
    await state.flush()
    expect(await dump(level)).toEqual(await stateAfter(entries))
  })
})

describe('invalid log entries', () => {
  it('stops the state machine at a command of an unknown version, and writes nothing of its entry (rule 21)', async () => {
    const level = await memory()
    const { state } = await testStates.open(level)
    await state.apply(log(1))
    const known = batch([[1000, set('a', '1')]])
    const unknown = { ...known, commands: [{ number: 1001, bytes: Buffer.from([0x92, 99, 9]) }] }
    await expect(state.apply([entry(2, [known, unknown])])).rejects.toThrow(UnknownCommandError)
    expect(testStates.failures.map(({ type }) => type)).toEqual(['broken'])
    await state.close()
    const { state: found } = await testStates.open(await level.restart())
    expect(found.lastApplied).toBeLessThanOrEqual(1)
    expect(found.revision).toBeLessThanOrEqual(3)
  })

  it('rejects an entry that skips a log index', async () => {
    const { state } = await testStates.open(await memory())
    await expect(state.apply(log(2).slice(1))).rejects.toThrow('Entry 2 follows 0')
  })
})

describe('the directory of LevelDB', () => {
  it('refuses to open a locked LevelDB directory, with a one-line error', async () => {
    const directory = await testStates.directory()
    const level = await openLevel(directory)
    await expect(openLevel(directory)).rejects.toThrow(
      `The state in ${directory} is in use by another process.`,
    )
    await level.close()
  })

  it('releases the lock on the LevelDB directory after a failed open', async () => {
    const directory = await testStates.directory()
    const level = await openLevel(directory)
    await level.write([{ key: metaKey, value: Buffer.alloc(3) }], realClock)
    await expect(testStates.open(level)).rejects.toThrow(StateCorruptError)
    await (await openLevel(directory)).close()
  })
})
