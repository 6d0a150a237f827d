// Tests that a touch which leaves its value on the disk gives the same rows and events as a touch which
// copies the value (rule 22).

import { expect, it } from 'vitest'
import type { Command } from '../../../src/store/model/commands.ts'
import { commandVersion } from '../../../src/store/model/features.ts'
import { bootstrapRecord, bytes, memory, set, TestStates, tokens } from '../../support/state-fixtures.ts'

const token = tokens.admin.hash
const lease = '1'.repeat(32)
const touch = (ttl: number | { lease: string }): Command => ({
  type: 'touch',
  token,
  store: 'default',
  key: bytes('k'),
  ttl,
  conditions: [],
})
const entries = [
  [touch({ lease })],
  [touch(9000)],
  [touch(8000), touch({ lease }), touch(9000), touch(10_000), touch({ lease })],
  [touch(7000), set('k', 'small')],
]

it.each([
  [300, 60_000],
  [300, undefined],
  [1024 * 1024, 60_000],
])(
  'a TTL change gives the same results whether its value is loaded into memory or not: %i bytes, history %s ms',
  async (size, history) => {
    await using testStates = new TestStates()
    const value = Buffer.alloc(size, 'abcdefg')
    const run = async (overlayBytes: number) => {
      const level = await memory()
      const stores = [{ name: 'default', ...(history === undefined ? {} : { history }) }]
      const machine = await testStates.open(level, {
        bootstrapRecord: { ...bootstrapRecord, stores, commandVersion, valueBytes: size },
        overlayBytes,
      })
      machine.understood = commandVersion
      await machine.run({ type: 'grantLease', token, lease, ttl: 60_000 }, set('k', value))
      const seen: unknown[] = []
      machine.state.follow({
        onChanges: (events) =>
          seen.push(...events.map(({ record }) => value.equals(record?.value ?? bytes('')))),
      })
      for (const commands of entries) {
        const outcomes = await machine.run(...commands)
        expect(outcomes.filter(({ type }) => type === 'refused')).toEqual([])
        await machine.state.flush()
        await machine.state.verifyRows()
        seen.push(outcomes, machine.state.digest)
      }
      return seen
    }
    expect(await run(1)).toEqual(await run(2 ** 30))
  },
)
