// Tests that a command which skips long sequences of hidden rows finds the same records as in a state without
// tombstones (rule 22).

import { expect, it } from 'vitest'
import type { Command, Operation } from '../../../src/store/model/commands.ts'
import { commandVersion } from '../../../src/store/model/features.ts'
import { defaultThresholds, formatLimits } from '../../../src/store/model/limits.ts'
import { Random } from '../../../src/testing/simulator/random.ts'
import { leastCpuMs } from '../../support/cpu-time.ts'
import {
  bootstrapRecord,
  bytes,
  dump,
  memory,
  set,
  TestStates,
  tokens,
} from '../../support/state-fixtures.ts'
import { transaction } from '../random-logs/logs.ts'

const token = tokens.admin.hash
const store = 'default'
const prefixes = ['', 'a', 'ab', 'b', 'a1', 'ab0']
// Each key also exists with a zero byte appended, which is the very next key in byte order, to test the edges
// of skipped ranges.
const keysOf = (prefix: string) =>
  Array.from({ length: 12 }, (_, n) => [prefix + n, `${prefix + n}\0`]).flat()
const keys = [...prefixes.slice(1), ...['a', 'ab', 'b'].flatMap(keysOf)]
const seeds = Array.from({ length: Number(process.env['TRIVET_SEEDS'] ?? 12) }, (_, n) => n + 1)

function drawCommands(random: Random): readonly Command[] {
  const some = <One>(make: () => One, most: number) => Array.from({ length: 1 + random.below(most) }, make)
  const write = (key = random.pick(keys)) => ({
    ...set(key, 'v'),
    ...(random.below(12) === 0 ? { ttl: 2 } : {}),
  })
  const range = () => ({ store, prefix: bytes(random.pick(prefixes)) })
  const operation = (): Operation =>
    random.below(4) === 0
      ? { type: random.pick(['get', 'delete'] as const), store, key: bytes(random.pick(keys)) }
      : { type: 'deletePrefix', ...range() }
  const last = random.pick<() => Command>([
    () => ({ token, ...transaction([], some(operation, 6)) }),
    () => ({ token, ...transaction([], some(operation, 6)) }),
    () => ({ type: 'deleteRange', token, ...range() }),
    () => ({ type: 'collectRange' }),
  ])()
  return [...(random.below(4) === 0 ? keys.map((key) => write(key)) : some(write, 9)), last]
}

it.each(seeds)(
  'random range deletes give the same results and rows with range tombstones as without them: seed %i',
  async (seed) => {
    await using testStates = new TestStates()
    const random = new Random(seed)
    const open = async (tombstones: number, tombstoneSurvivors: number) => {
      const level = await memory()
      const machine = await testStates.open(level, {
        bootstrapRecord: { ...bootstrapRecord, commandVersion },
        limits: { ...formatLimits, smallRangeKeys: 3, collectedKeys: 5, tombstones },
        thresholds: { ...defaultThresholds, tombstoneSurvivors },
      })
      machine.understood = commandVersion
      return { level, machine, state: machine.state }
    }
    const withoutTombstones = await open(0, 0)
    const withTombstones = await open(3, random.pick([0, 6, 1000]))
    for (let left = 25; left > 0; left--) {
      const commands = drawCommands(random)
      const { costs } = withTombstones.state
      const [last] = commands.slice(-1)
      if (last !== undefined && random.below(3) === 0) await costs.readAhead(costs.rangesOf(last))
      expect(await withTombstones.machine.run(...commands)).toEqual(
        await withoutTombstones.machine.run(...commands),
      )
      if (random.below(2) === 0) await withTombstones.state.flush()
    }
    while (withTombstones.state.garbage.tombstoneCount > 0)
      for (const { machine } of [withoutTombstones, withTombstones])
        await machine.run({ type: 'collectRange' })
    for (const { state } of [withoutTombstones, withTombstones]) await state.flush()
    expect(await dump(withTombstones.level)).toEqual(await dump(withoutTombstones.level))
    await withTombstones.state.verifyRows()
  },
)

it('does not slow a range delete down when other ranges have tombstones', async () => {
  await using testStates = new TestStates()
  const machine = await testStates.open(await memory(), {
    bootstrapRecord: { ...bootstrapRecord, commandVersion },
    limits: { ...formatLimits, smallRangeKeys: 3 },
  })
  machine.understood = commandVersion
  const deleteRange = (prefix: string): Command => ({
    type: 'deleteRange',
    token,
    store,
    prefix: bytes(prefix),
  })
  const fill = (prefix: string, length: number) => Array.from({ length }, (_, n) => set(prefix + n, 'v'))
  const cpuOfEmptyRanges = async () => {
    await machine.state.flush()
    return leastCpuMs(async () => {
      for (let left = 200; left > 0; left--) await machine.run(deleteRange('z'))
    })
  }
  const alone = await cpuOfEmptyRanges()
  for (const prefix of 'abcdefghijklmnop')
    await machine.run(...fill(prefix, 4), deleteRange(prefix), ...fill(prefix, 1000))
  expect(machine.state.garbage.tombstoneCount).toBe(16)
  expect(await cpuOfEmptyRanges()).toBeLessThan(5 * alone)
})
