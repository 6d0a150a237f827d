// Tests the state's digest: what it covers, which corruption it detects, and how `verifyRows` checks the rows
// against it.

import { afterEach, beforeEach, describe, expect, it } from 'vitest'
import { realClock } from '../../../src/runtime/clock.ts'
import { RowSum } from '../../../src/store/engine/digest.ts'
import { commandVersion } from '../../../src/store/model/features.ts'
import { StateCorruptError, seal } from '../../../src/store/rows/record.ts'
import { hashRow, hexOf } from '../../../src/store/rows/row-hash.ts'
import { cleanCloseKey, metaKey, recordKey } from '../../../src/store/rows/row-keys.ts'
import type { StateMachine } from '../../../src/store/state-machine.ts'
import { eventually } from '../../../src/testing/eventually.ts'
import type { MemoryState } from '../../../src/testing/simulator/storage/memory-state.ts'
import {
  backends,
  batch,
  bytes,
  dump,
  entry,
  log,
  memory,
  rows,
  set,
  TestStates,
} from '../../support/state-fixtures.ts'

let testStates: TestStates

beforeEach(() => {
  testStates = new TestStates()
})

afterEach(async () => {
  await testStates[Symbol.asyncDispose]()
})

async function stateAfterEntries(count: number, level: MemoryState): Promise<StateMachine> {
  const { state } = await testStates.open(level, { flushEveryMs: 0 })
  for (const one of log(count)) {
    await state.apply([one])
    await state.flush()
  }
  return state
}

/** Applies entries, and returns the in-memory LevelDB as a killed process would leave it. */
async function levelAfterKill(count: number): Promise<MemoryState> {
  const level = await memory()
  await stateAfterEntries(count, level)
  return level.restart()
}

/** Returns the error that opening or verifying the state throws, or undefined if both succeed. */
async function corruptionOf(level: MemoryState): Promise<unknown> {
  try {
    const { state } = await testStates.open(level)
    await state.verifyRows()
    return undefined
  } catch (error) {
    return error
  }
}

/**
 * Hashes that every version must reproduce. Changing the hash function would need a new format of the
 * metadata row.
 */
const pinnedHashes = [
  '0b9abddd2cf2a185573ea0332633db9f',
  '869055f92d57a8a6915614c945760c85',
  '3ddcaad3a1a11710ab86fe761d5a2738',
]

describe('the sum of row hashes', () => {
  it('sums row hashes independently of their order, and can subtract a row again', () => {
    const all = ['a', 'b', 'c'].map((key) => hashRow(bytes(key), bytes(`value of ${key}`)))
    const forward = new RowSum()
    const backward = new RowSum()
    for (const one of all) forward.add(one)
    for (const one of all.toReversed()) backward.add(one)
    expect(forward.hex).toBe(backward.hex)
    expect(new RowSum(forward.hex).hex).toBe(forward.hex)
    for (const one of all) forward.remove(one)
    expect(forward.hex).toBe(new RowSum().hex)
  })

  it('hashes rows differently if the boundary between key and value moves, in small and large rows', () => {
    expect(hashRow(bytes('ab'), bytes('c'))).not.toEqual(hashRow(bytes('a'), bytes('bc')))
    const large = Buffer.alloc(1 << 20, 'x')
    expect(hashRow(bytes('ab'), large)).not.toEqual(hashRow(bytes('a'), Buffer.concat([bytes('b'), large])))
  })

  it('computes fixed, machine-independent hashes for rows of any length', () => {
    // Sizes around that of the hash's scratch buffer. Data that an earlier row left in the buffer must have
    // no effect.
    const sizes = [0, 1, 15, 16, 17, 300, 65_531, 65_532, 65_533, 200_000]
    const row = (size: number) => hashRow(bytes('k'), Buffer.alloc(size, 'abc'))
    const found = sizes.map((size) => hexOf(row(size)))
    expect(sizes.toReversed().map((size) => hexOf(row(size)))).toEqual(found.toReversed())
    expect(new Set(found).size).toBe(sizes.length)
    expect([found[0], found[5], found[9]]).toEqual(pinnedHashes)
  })

  it("changes all four 32-bit words of a row's hash when any bit of the row flips", () => {
    const row = Buffer.alloc(100, 'abc')
    const seen = new Set<number>(hashRow(bytes('k'), row))
    for (let bit = 0; bit < 800; bit++) {
      const flipped = Buffer.from(row)
      flipped[bit >> 3] = (flipped[bit >> 3] ?? 0) ^ (1 << (bit & 7))
      for (const lane of hashRow(bytes('k'), flipped)) seen.add(lane)
    }
    // Two of the 3,204 lanes could be equal by chance, but for this input and hash function they all differ.
    expect(seen.size).toBe(801 * 4)
  })
})

describe.each(backends)('the digest on $name', ({ make }) => {
  it('keeps the incremental digest equal to a digest recomputed from all rows, after every entry', async () => {
    const { open } = await make(testStates)
    const { state } = await testStates.open(await open())
    for (const one of [undefined, ...log(70)]) {
      if (one !== undefined) await state.apply([one])
      await state.flush()
      const verified = await state.verifyRows()
      expect(verified).toMatchObject(state.digest)
      expect(verified.index).toBe(state.lastApplied)
    }
  })

  it('keeps the digest correct across a restart', async () => {
    const { open } = await make(testStates)
    const { state } = await testStates.open(await open())
    await state.apply(log(20))
    await state.close()
    const { state: found } = await testStates.open(await open())
    expect(found.digest).toEqual(state.digest)
    await found.apply(log(40).slice(20))
    await found.flush()
    expect(await found.verifyRows()).toMatchObject(found.digest)
  })
})

describe('the digest', () => {
  it('computes the same digest on all members at the same index, and a new digest at each index (rule 9)', async () => {
    const slow = await stateAfterEntries(12, await memory())
    const { state: quick } = await testStates.open(await memory())
    await quick.apply(log(12))
    await quick.flush()
    expect(quick.digest).toEqual(slow.digest)
    const seen = new Set<string>()
    for (let count = 0; count <= 12; count++)
      seen.add((await stateAfterEntries(count, await memory())).digest.digest)
    expect(seen.size).toBe(13)
  })

  it('records a digest every 1,024 log entries, however the entries are batched', async () => {
    const entries = log(2500)
    const { state: one } = await testStates.open(await memory(), { flushEveryMs: 60_000 })
    const { state: two } = await testStates.open(await memory(), { flushEveryMs: 0 })
    await one.apply(entries.slice(0, 1023))
    expect(one.periodicDigest).toBeUndefined()
    await one.apply(entries.slice(1023))
    for (let at = 0; at < entries.length; at += 7) {
      await two.apply(entries.slice(at, at + 7))
      if (at % 5 === 0) await two.flush()
    }
    expect(one.periodicDigest?.index).toBe(2048)
    expect(two.periodicDigest).toEqual(one.periodicDigest)
    const { state: at2048 } = await testStates.open(await memory())
    await at2048.apply(entries.slice(0, 2048))
    await at2048.flush()
    expect(at2048.digest).toEqual(one.periodicDigest)
  })

  it('keeps the periodic digest across a restart', async () => {
    const level = await memory()
    const { state } = await testStates.open(level)
    await state.apply(log(1030))
    await state.close()
    const { state: found } = await testStates.open(await level.restart())
    expect(found.periodicDigest).toEqual(state.periodicDigest)
    expect(found.periodicDigest?.index).toBe(1024)
  })
})

describe('a corrupt row in LevelDB', () => {
  it.each(['absent', 'altered'] as const)(
    'reports corruption if any single row in LevelDB is lost or changed (rule 9): the row is %s',
    async (how) => {
      const level = await levelAfterKill(9)
      const all = await rows(level)
      // The metadata row, 2 stores, 4 tokens, a sending node and its outcomes, and 5 records.
      expect(all.length).toBe(1 + 2 + 4 + 1 + 1 + 5)
      for (const [key, value] of all) {
        const changed = Buffer.from(value)
        changed[changed.length - 1] = (changed.at(-1) ?? 0) ^ 1
        const survivor = await level.restartWithRow(key, how === 'absent' ? undefined : changed)
        expect(await corruptionOf(survivor), Buffer.from(key).toString('hex')).toBeInstanceOf(
          StateCorruptError,
        )
      }
    },
  )

  it('detects any row that has reverted to any of its older versions (rule 9)', async () => {
    const level = await memory()
    await stateAfterEntries(9, level)
    const survivors = await level.restart()
    let tried = 0
    const keys = [...(await rows(level)).map(([key]) => key), recordKey(1, bytes('key-2'))]
    for (const key of keys) {
      const now = await level.get(key)
      for (const version of level.valuesWrittenTo(key)) {
        if (version === undefined || (now !== undefined && Buffer.compare(version, now) === 0)) continue
        const survivor = await survivors.restartWithRow(key, version)
        expect(await corruptionOf(survivor), Buffer.from(key).toString('hex')).toBeInstanceOf(
          StateCorruptError,
        )
        tried += 1
      }
    }
    expect(tried).toBeGreaterThan(20)
  })

  it('a full check detects that a row had reverted to an older version, even after a later write has replaced the row', async () => {
    const level = await levelAfterKill(9)
    const key = recordKey(1, bytes('shared'))
    const stale = level.valuesWrittenTo(key)[3]
    const { state } = await testStates.open(await level.restartWithRow(key, stale))
    await state.apply(log(12).slice(9))
    await state.flush()
    await expect(state.verifyRows()).rejects.toThrow('rows are absent, stale or altered')
  })

  it('detects a row that is stored under the key of another row', async () => {
    const level = await levelAfterKill(9)
    const moved = await level.get(recordKey(1, bytes('key-8')))
    const survivor = await level.restartWithRow(recordKey(1, bytes('key-9')), moved)
    expect(await corruptionOf(survivor)).toBeInstanceOf(StateCorruptError)
  })

  it('fails the state machine as corrupt when a row is missing, and serves no more reads', async () => {
    const level = await levelAfterKill(9)
    const { state } = await testStates.open(
      await level.restartWithRow(recordKey(1, bytes('key-9')), undefined),
    )
    expect((await state.reads.list({ store: 'default', limit: 9, maxBytes: 999 })).items).toHaveLength(4)
    await expect(state.verifyRows()).rejects.toThrow(StateCorruptError)
    expect(testStates.failures.map(({ type }) => type)).toEqual(['corrupt'])
    expect(state.failure?.type).toBe('corrupt')
    expect(state.verified).toBe(false)
    await expect(state.reads.get('default', bytes('shared'))).rejects.toThrow(StateCorruptError)
  })

  it('refuses to open a state with a row of an unknown table, without reporting corruption', async () => {
    for (const table of [0x0f, 0x15, 0xff]) {
      const key = Buffer.from([table, 1])
      const survivor = await (await levelAfterKill(2)).restartWithRow(key, seal(key, 1, Buffer.alloc(20)))
      const error = await testStates.open(survivor).catch((cause: unknown) => cause)
      expect(error).not.toBeInstanceOf(StateCorruptError)
      expect(String(error)).toContain(`table ${table}, which this build does not know`)
    }
  })
})

describe('verifying all rows', () => {
  it('verifies a consistent view of the rows while batches are written', async () => {
    const level = await memory()
    const state = await stateAfterEntries(3, level)
    let applying: Promise<unknown> = Promise.resolve()
    const { state: writer } = await testStates.open(await level.restart(), {
      flushEveryMs: 0,
      clock: {
        ...realClock,
        // Write a batch during every pause of the verification.
        after: (ms, run) => {
          if (ms < 1) return realClock.after(ms, run)
          applying = applying
            .then(() => writer.apply([entry(writer.lastApplied + 1, [])]))
            .then(() => writer.flush())
          void applying.then(run)
          return () => undefined
        },
      },
    })
    const verified = await writer.verifyRows({ bytesPerSecond: 1 })
    await applying
    expect(verified.index).toBe(3)
    expect(verified).toMatchObject(state.digest)
    expect(writer.lastApplied).toBeGreaterThan(3)
  })

  it('rate-limits the verification of all rows, and aborts it even during a pause (rule 9)', async () => {
    const level = await memory()
    await stateAfterEntries(3, level)
    let now = 0
    const pauses: number[] = []
    const controller = new AbortController()
    const clock = {
      ...realClock,
      monotonic: () => now,
      after: (ms: number, run: () => void) => {
        pauses.push(ms)
        now += ms
        return realClock.after(0, run)
      },
    }
    const { state } = await testStates.open(await level.restart(), { clock })
    const { bytes: size } = await state.verifyRows({ bytesPerSecond: 1000 })
    expect(pauses.reduce((sum, ms) => sum + ms, 0)).toBeCloseTo(size)
    const { state: other } = await testStates.open(await level.restart(), {
      clock: { ...clock, after: () => () => undefined },
    })
    const verifying = other.verifyRows({ bytesPerSecond: 1, signal: controller.signal })
    controller.abort(new Error('enough'))
    await expect(verifying).rejects.toThrow('enough')
    expect(testStates.failures).toEqual([])
  })

  it('stops verifying the rows when the state machine is closed', async () => {
    const level = await memory()
    await stateAfterEntries(3, level)
    let wake: (() => void) | undefined
    const clock = {
      ...realClock,
      after: (_: number, run: () => void) => {
        wake = run
        return () => undefined
      },
    }
    const { state } = await testStates.open(await level.restart(), { clock })
    const verifying = state.verifyRows({ bytesPerSecond: 1 })
    await eventually(() => expect(wake).toBeDefined(), { pauseMs: 1 })
    await state.close()
    wake?.()
    await expect(verifying).rejects.toMatchObject({ code: 'shutting-down' })
    expect(testStates.failures).toEqual([])
  })

  it('writes nothing while it verifies the rows', async () => {
    const level = await memory()
    const state = await stateAfterEntries(5, level)
    const before = await dump(level)
    const { writtenBatchCount: writes } = level
    await state.verifyRows()
    expect(await dump(level)).toEqual(before)
    expect(level.writtenBatchCount).toBe(writes)
  })
})

describe("whether a state's rows count as verified against its digest", () => {
  it('counts a state as verified after the bootstrap, and after a clean close', async () => {
    const level = await memory()
    const { state } = await testStates.open(level)
    expect(state.verified).toBe(true)
    await state.apply(log(2))
    await state.close()
    const { state: found } = await testStates.open(await level.restart())
    expect(found.verified).toBe(true)
  })

  it('counts a state as unverified after a crash until its rows are checked, even if nothing was written (rule 9)', async () => {
    const level = await memory()
    const { state } = await testStates.open(level)
    await state.apply(log(2))
    await state.close()
    const second = await level.restart()
    await testStates.open(second)
    const third = await second.afterPowerLoss(1)
    expect(await third.get(cleanCloseKey)).toBeUndefined()
    const { state: found } = await testStates.open(third)
    expect(found.verified).toBe(false)
    await found.verifyRows()
    expect(found.verified).toBe(true)
  })

  it('a state that is unverified after a crash stays unverified after a later clean shutdown', async () => {
    const { state } = await testStates.open(await levelAfterKill(2))
    expect(state.verified).toBe(false)
    await state.close()
    const level = await levelAfterKill(2)
    const { state: unverified } = await testStates.open(level)
    await unverified.close()
    const { state: found } = await testStates.open(await level.restart())
    expect(found.verified).toBe(false)
  })

  it('counts a state as unverified if its marker of a clean shutdown is older than its last write', async () => {
    const level = await memory()
    const { state } = await testStates.open(level)
    await state.apply(log(2))
    await state.close()
    const second = await level.restart()
    const marker = await second.get(cleanCloseKey)
    const { state: later } = await testStates.open(second)
    await later.apply([entry(3, [batch([[99, set('a', '1')]])])])
    await later.flush()
    const { state: found } = await testStates.open(await second.restartWithRow(cleanCloseKey, marker))
    expect(found.verified).toBe(false)
  })

  it('refuses a state with a newer command version, and names both versions in the error', async () => {
    const level = await levelAfterKill(2)
    const row = Buffer.from((await level.get(metaKey)) ?? [])
    const text = row.toString('utf8', 5).replace('"commandVersion":1', '"commandVersion":99')
    const newer = seal(metaKey, row[0] ?? 0, Buffer.concat([Buffer.alloc(5), bytes(text)]))
    const error = await corruptionOf(await level.restartWithRow(metaKey, newer))
    expect(error).not.toBeInstanceOf(StateCorruptError)
    expect(String(error)).toContain(
      `commands of version 99, and this build understands version ${commandVersion}`,
    )
  })
})
