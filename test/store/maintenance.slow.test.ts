// Tests that disk space is reclaimed while no entry is applied (rule 27).

import { createHash } from 'node:crypto'
import { readdirSync, statSync } from 'node:fs'
import { join } from 'node:path'
import { describe, expect, it, vi } from 'vitest'
import { realClock } from '../../src/runtime/clock.ts'
import { openLevel } from '../../src/store/apply/open.ts'
import { compactionSteps } from '../../src/store/leveldb/compaction-steps.ts'
import type { DiskSpace } from '../../src/store/maintenance.ts'
import { watchLogLimits } from '../../src/store/watch-log/watch-log.ts'
import { eventually } from '../../src/testing/eventually.ts'
import { bootstrapRecord, bytes, del, set, TestStates, tokens } from '../support/state-fixtures.ts'

const KiB = 1024
const MiB = KiB * KiB
const ampleSpace: DiskSpace = { isLow: false, freeBytes: 2 ** 40 }
const lowSpace: DiskSpace = { isLow: true, freeBytes: 200 * MiB }
const deleteAll = {
  type: 'deleteRange',
  token: tokens.admin.hash,
  store: 'default',
  prefix: bytes(''),
} as const

/**
 * Opens a state in a real directory with `count` incompressible values of `size` bytes, and a clock that the
 * test controls.
 */
async function openFilledState(
  testStates: TestStates,
  { count, size }: { readonly count: number; readonly size: number },
) {
  const directory = await testStates.directory()
  const clock = { ms: 0 }
  const options = {
    bootstrapRecord: { ...bootstrapRecord, valueBytes: MiB },
    clock: { ...realClock, monotonic: () => clock.ms },
  }
  const open = async () => testStates.open(await openLevel(directory), options)
  let machine = await open()
  const restart = async () => {
    await machine.state.close()
    machine = machine.on((await open()).state)
    return machine
  }
  const randomValue = (n: number) => createHash('shake128', { outputLength: size }).update(String(n)).digest()
  await machine.run(...Array.from({ length: count }, (_, n) => set(`${n}`, randomValue(n))))
  const sizeOf = (name: string) => statSync(join(directory, name), { throwIfNoEntry: false })?.size ?? 0
  /**
   * Runs maintenance every `stepMs` of simulated time until the directory is smaller than `maxBytes`, and
   * then verifies the state.
   */
  const expectToShrink = async (
    space: DiskSpace,
    { stepMs, maxBytes }: { stepMs: number; maxBytes: number },
  ) => {
    await machine.state.flush()
    const { digest } = machine.state
    const maintainAndMeasure = () => {
      clock.ms += stepMs
      machine.state.maintain(space)
      return readdirSync(directory).reduce((sum, name) => sum + sizeOf(name), 0)
    }
    await eventually(() => expect(maintainAndMeasure()).toBeLessThan(maxBytes))
    expect(await (await restart()).state.verifyRows()).toMatchObject(digest)
    expect(testStates.failures).toEqual([])
  }
  // Small values need a restart, which turns LevelDB's log into a table. Large values stay in the open value
  // file.
  return { machine: size < 2 * KiB ? await restart() : machine, clock, restart, expectToShrink }
}

describe.each([
  { kind: 'large', count: 32, size: 256 * KiB },
  { kind: 'small', count: 4000, size: 1900 },
])('disk space after a delete of $kind values', (values) => {
  it('reclaims the space of deleted values only after their events have aged out of the watch log (rule 27)', async () => {
    await using testStates = new TestStates()
    const { machine, clock, expectToShrink } = await openFilledState(testStates, values)
    await machine.run(deleteAll)
    machine.state.maintain(ampleSpace)
    clock.ms += watchLogLimits.ageMs - 1000
    machine.state.maintain(ampleSpace)
    expect(await machine.state.reads.openWatchLog()).toMatchObject({ since: 0 })
    await expectToShrink(ampleSpace, { stepMs: 10_000, maxBytes: MiB })
  })

  it.each([false, true])(
    'reclaims the space of deleted values at once when disk space is low (after a restart: %s) (rule 27)',
    async (restarts) => {
      await using testStates = new TestStates()
      const { machine, restart, expectToShrink } = await openFilledState(testStates, values)
      await machine.run(deleteAll)
      if (restarts) await restart()
      await expectToShrink(lowSpace, { stepMs: 0, maxBytes: MiB })
    },
  )
})

// A batch looks for a replaced pointer only if apply has seen an old row that is large enough to have a
// pointer. Two overwrites must not lose that information.
it.each([false, true])(
  'reclaims large values that were overwritten twice in one batch (after a restart: %s) (rule 27)',
  async (restarts) => {
    await using testStates = new TestStates()
    const count = 256
    const large = await openFilledState(testStates, { count, size: 32 * KiB })
    await large.machine.state.flush()
    const machine = restarts ? await large.restart() : large.machine
    await machine.run(...Array.from({ length: 2 * count }, (_, n) => set(`${n % count}`, 'small')))
    await large.expectToShrink(ampleSpace, { stepMs: watchLogLimits.ageMs, maxBytes: MiB })
  },
)

describe('while disk space is low', () => {
  it('garbage-collects a value file even if only a third of it is garbage', async () => {
    await using testStates = new TestStates()
    const { machine, expectToShrink } = await openFilledState(testStates, { count: 30, size: MiB })
    await machine.run(...Array.from({ length: 10 }, (_, n) => del(`${3 * n}`)))
    await expectToShrink(lowSpace, { stepMs: 0, maxBytes: 21 * MiB })
  })

  it.each([
    { laterMs: 60_000, since: 9 },
    { laterMs: 600_000, since: 0 },
  ])(
    'keeps fewer past events for watchers for ten minutes after disk space was low: checked after $laterMs ms',
    async ({ laterMs, since }) => {
      await using testStates = new TestStates()
      const { machine, clock } = await openFilledState(testStates, { count: 8, size: MiB })
      machine.state.maintain(lowSpace)
      clock.ms += laterMs
      machine.state.maintain(ampleSpace)
      await machine.run(deleteAll)
      expect(await machine.state.reads.openWatchLog()).toMatchObject({ since })
    },
  )

  it('still keeps a few recent events for watchers when disk space is low', async () => {
    await using testStates = new TestStates()
    const { machine } = await openFilledState(testStates, { count: 10, size: 4 * KiB })
    machine.state.maintain(lowSpace)
    expect(await machine.state.reads.openWatchLog()).toMatchObject({ since: 0 })
  })
})

it('a round of compaction waits up to 5 s for a burst of writes', async () => {
  await using testStates = new TestStates()
  const level = await openLevel(await testStates.directory())
  let now = 0
  const machine = await testStates.open(level, { clock: { ...realClock, monotonic: () => now } })
  using sweepFiles = vi.spyOn(level, 'sweepFiles')
  for (now of [10_000, 14_999, 15_000]) {
    await machine.run(...Array.from({ length: 1000 }, (_, n) => set(`${n}`, `${now}`)))
    machine.state.maintain(ampleSpace)
  }
  expect(sweepFiles.mock.calls.map(([{ includesLast }]) => includesLast)).toEqual([false, false, true])
})

it('splits the compaction of a key range into steps without gaps', () => {
  const tables = [...'ahcdfez'].map((key, number) => {
    const largestKey = Buffer.concat([bytes(key), Buffer.alloc(8)])
    return { level: 1, number, bytes: 5, smallestKey: largestKey, largestKey }
  })
  const steps = compactionSteps(tables, { first: bytes('b'), last: bytes('x') }, 10)
  expect(steps.map(({ first, last }) => `${first}${last}`)).toEqual(['bd', 'df', 'fx'])
})
