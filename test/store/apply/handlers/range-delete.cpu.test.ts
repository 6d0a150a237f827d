// Compares random range deletes among locks with the reference model. The limits are so small that a delete
// takes each of its paths: record by record, with a temporary tombstone, and with a stored one.

import { expect, it } from 'vitest'
import type { Command, Operation } from '../../../../src/store/model/commands.ts'
import { commandVersion, previousCommandVersion } from '../../../../src/store/model/features.ts'
import { formatLimits } from '../../../../src/store/model/limits.ts'
import { Random } from '../../../../src/testing/simulator/random.ts'
import {
  batch,
  bootstrapRecord,
  bytes,
  entry,
  memory,
  TestStates,
  tokens,
} from '../../../support/state-fixtures.ts'
import { expectMatchesModel, expectSameOutcomes } from '../../model-comparison.ts'
import { transaction } from '../../random-logs/logs.ts'
import { Model } from '../../reference/state.ts'

const token = tokens.admin.hash
const keys = [
  'a',
  'a/1',
  'a/.lock',
  'a/.lock/',
  'a/.lock/1',
  'a/.lock/1\0',
  'a/.lock/2',
  'a/z',
  'b/.lock/1',
  'b/z',
]
const prefixes = ['', 'a', 'a/', 'a/.lock', 'a/.lock/', 'b/']

function drawWrite(random: Random, store: string) {
  const place = { store, key: bytes(random.pick(keys)) }
  const ttl = random.pick(['none', 25, 10_000, 20_000] as const)
  if (random.happens(0.25)) return { type: 'touch', ...place, ttl } as const
  if (random.happens(0.1)) return { type: 'delete', ...place } as const
  return { type: 'set', ...place, value: bytes('v'), contentType: 'text/plain', ttl } as const
}

function drawCommand(random: Random, isUpgraded: boolean): Command {
  const store = random.pick(['default', 'past'])
  const range = () => ({ store, prefix: bytes(random.pick(prefixes)) })
  const limit = isUpgraded && random.happens(0.2) ? { maxKeys: random.below(5) } : {}
  if (random.happens(0.05)) return { type: 'collectRange' }
  if (random.happens(0.06)) return { type: 'deleteRange', token, ...range(), ...limit }
  if (random.happens(0.8)) return { ...drawWrite(random, store), token, conditions: [] }
  const operation = (): Operation =>
    random.happens(0.4) ? { type: 'deletePrefix', ...range() } : drawWrite(random, store)
  return { ...transaction([], Array.from({ length: 1 + random.below(4) }, operation)), token, ...limit }
}

it.each(Array.from({ length: 12 }, (_, seed) => seed))(
  'range deletes among locks agree with the model, before and after an upgrade: seed %i',
  async (seed) => {
    await using testStates = new TestStates()
    const random = new Random(seed)
    const stores = [{ name: 'default' }, { name: 'past', history: 600_000 }]
    const initial = { ...bootstrapRecord, stores, commandVersion: previousCommandVersion }
    const limits = {
      ...formatLimits,
      smallRangeKeys: random.pick([0, 0, 2, 100]),
      tombstoneGaps: random.pick([1, 100]),
      rangeKeys: random.pick([12, 100]),
      collectedKeys: 3,
    }
    const model = new Model(initial, limits)
    const { state } = await testStates.open(await memory(), { bootstrapRecord: initial, limits })
    const upgradeAt = 30
    let sparingDeletes = 0
    for (let index = 1; index <= 250; index++) {
      const understood = index < upgradeAt ? previousCommandVersion : commandVersion
      model.time = initial.bootstrappedAt + 3 * index
      const command: Command =
        index % upgradeAt === 0
          ? { type: 'expire', ...model.due(model.time, 1000) }
          : drawCommand(random, index > upgradeAt)
      const commands = batch([[index, command]], { understood })
      const expected = model.applyBatch(commands)
      expectSameOutcomes(await state.apply([entry(index, [commands], model.time)]), expected)
      if (JSON.stringify(expected).includes('sparedLocks')) sparingDeletes += 1
      if (index % 50 === 0) await expectMatchesModel(state, model, 10)
    }
    expect(sparingDeletes).toBeGreaterThan(0)
    expect((await state.verifyRows()).digest).toBe(state.digest.digest)
  },
)
