// After a touch, the pointer to a large value must have the hash of the new row. A later write subtracts that
// hash from the digest without reading the value.

import { expect, it } from 'vitest'
import { openLevel } from '../../../src/store/apply/open.ts'
import type { Command } from '../../../src/store/model/commands.ts'
import { featureVersions } from '../../../src/store/model/features.ts'
import { hashRow } from '../../../src/store/rows/row-hash.ts'
import { recordRangeWithPrefix } from '../../../src/store/rows/row-keys.ts'
import { hashInPointer } from '../../../src/store/values/value-pointer.ts'
import { Random } from '../../../src/testing/simulator/random.ts'
import { bootstrapRecord, bytes, del, set, TestStates, tokens } from '../../support/state-fixtures.ts'

const token = tokens.admin.hash
const store = 'default'

it.each([
  { seed: 1, commandVersion: featureVersions.hashedPointers, history: {} },
  { seed: 2, commandVersion: featureVersions.hashedPointers, history: { history: 60_000 } },
  { seed: 3, commandVersion: featureVersions.hashedPointers - 1, history: { history: 60_000 } },
])(
  'the pointer to a large value keeps the correct row hash after TTL changes: version $commandVersion, seed $seed',
  async (row) => {
    await using testStates = new TestStates()
    const { seed, commandVersion, history } = row
    const random = new Random(seed)
    const level = await openLevel(await testStates.directory(), { largeBytes: 600, fullBytes: 8000 })
    const machine = await testStates.open(level, {
      bootstrapRecord: { ...bootstrapRecord, stores: [{ name: store, ...history }], commandVersion },
      overlayBytes: 1,
    })
    machine.understood = commandVersion
    const command = (): Command => {
      const key = `k${random.below(4)}`
      if (random.happens(0.6))
        return {
          type: 'touch',
          token,
          store,
          key: bytes(key),
          ttl: 9000 + random.below(1000),
          conditions: [],
        }
      return random.happens(0.2) ? del(key) : set(key, Buffer.alloc(900, random.below(256)))
    }
    const range = recordRangeWithPrefix(machine.state.catalog.store(store)?.number ?? 0, bytes(''))
    for (let round = 0; round < 25; round++) {
      await machine.run(...Array.from({ length: 1 + random.below(4) }, command))
      await machine.state.flush()
      const [pointers, rows] = await level.lock.read(() =>
        Promise.all([level.stored?.iterator(range).all(), level.iterator(range).all()]),
      )
      expect(pointers?.map(([, pointer]) => hashInPointer(pointer))).toEqual(
        rows.map(([key, value]) =>
          commandVersion < featureVersions.hashedPointers ? undefined : [...hashRow(key, value)],
        ),
      )
    }
    await machine.state.verifyRows()
  },
)
