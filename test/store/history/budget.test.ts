// Tests that deletes take priority over a history when disks are short of space (rule 27).

import { describe, expect, it } from 'vitest'
import { encodeCommand } from '../../../src/store/commands/commands.ts'
import type { Command } from '../../../src/store/model/commands.ts'
import { bytes, del, memory, set, TestStates } from '../../support/state-fixtures.ts'
import { transaction } from '../random-logs/logs.ts'
import { bootstrapRecord, hour, store, textAt, times, token, trim } from './fixtures.ts'

const value = 'v'.repeat(1000)
const lease = 'a'.repeat(32)
const limit = (budgetBytes: number | undefined): Command => ({ type: 'limitHistory', budgetBytes })
const keys = [0, 1, 2, 3, 4].map((n) => ({ store, key: bytes(`k${n}`) }))

/** The ways to remove the five keys: a name, the commands, and the `ttl` that the keys must have. */
const removals: readonly (readonly [string, readonly Command[], unknown?])[] = [
  ['a range delete', [{ type: 'deleteRange', token, store, prefix: bytes('k') }]],
  [
    'a prefix delete in a transaction',
    [{ ...transaction([], [{ type: 'deletePrefix', store, prefix: bytes('k') }]), token }],
  ],
  [
    'a transaction',
    [
      {
        ...transaction(
          [],
          keys.map((one) => ({ type: 'delete', ...one })),
        ),
        token,
      },
    ],
  ],
  [
    'a script',
    [
      {
        type: 'writeSet',
        token,
        store,
        expected: [],
        steps: [keys.map(({ key }) => ({ type: 'delete', key }))],
        reply: bytes(''),
      },
    ],
  ],
  ['the end of a lease', [{ type: 'revokeLease', token, lease }], { lease }],
  ['an expiry', [], 1000],
]

async function setUp(testStates: TestStates, budgetBytes: number, ttl?: unknown) {
  const level = await memory()
  const notices: string[] = []
  const onNotice = ({ message }: Error) => notices.push(message)
  const machine = await testStates.open(level, { bootstrapRecord, flushEveryMs: 0, onNotice })
  machine.understood = 8
  await machine.run(
    { type: 'grantLease', token, lease, ttl: hour },
    set('kept', 'old', { store: 'other' }),
    ...times(5, (n) => ({ ...set(`k${n}`, value), ttl }) as Command),
    limit(budgetBytes),
  )
  return { level, machine, notices, before: machine.state.revision }
}

describe.each(removals.map(([name, commands, ttl]) => ({ name, commands, ttl })))(
  'keys that are removed by $name',
  ({ commands, ttl }) => {
    async function remove(testStates: TestStates, budgetBytes: number) {
      const fixture = await setUp(testStates, budgetBytes, ttl)
      const { machine } = fixture
      const time = machine.state.time + 2000
      const bytesBefore = machine.state.catalog.store(store)?.reach?.bytes
      await machine.runAt(time, ...commands, {
        type: 'expire',
        ...(await machine.state.garbage.findExpiredItems(time, 10)),
      })
      expect(machine.state.catalog.store(store)?.keys).toBe(0)
      return { ...fixture, bytesBefore }
    }

    it("keeps removed keys in the history while the history's byte budget suffices (rule 27)", async () => {
      await using testStates = new TestStates()
      const { machine, notices, before } = await remove(testStates, 6000)
      expect(await textAt(machine, 'k4', before)).toBe(value)
      expect(machine.state.garbage.histories.budgetBytes).toBe(6000 - 5 * (150 + 3 * 2 + 1000))
      expect(notices).toEqual([])
    })

    it("discards the store's history if recording a removal would exceed the history's byte budget (rule 27)", async () => {
      await using testStates = new TestStates()
      const { machine, notices, before, bytesBefore } = await remove(testStates, 5000)
      expect(machine.state.catalog.store(store)?.reach).toMatchObject({
        revision: before + 1,
        bytes: bytesBefore,
      })
      await expect(textAt(machine, 'k4', before)).rejects.toMatchObject({ code: 'compacted' })
      expect(notices).toEqual([expect.stringContaining('the history of the store default begins again')])
      await trim(machine)
      expect(machine.state.catalog.store(store)?.reach?.bytes).toBe(0)
      await machine.run(set('k0', 'a'), set('k0', 'b'), set('kept', 'new', { store: 'other' }))
      expect(await textAt(machine, 'k0', before + 1)).toBeUndefined()
      expect(await textAt(machine, 'k0', before + 2)).toBe('a')
      expect(await textAt(machine, 'kept', before, 'other')).toBe('old')
      await machine.state.verifyRows()
    })
  },
)

it("deletes use up the history's byte budget even across a restart, and the history starts over when it is exceeded (rule 27)", async () => {
  await using testStates = new TestStates()
  const { level, machine: first, before } = await setUp(testStates, 3000)
  await first.run(del('k0'), del('k1'))
  await first.state.close()
  const machine = first.on(
    (await testStates.open(await level.restartAfterFailedWrite(1), { bootstrapRecord })).state,
  )
  expect(await textAt(machine, 'k0', before)).toBe(value)
  await machine.run(del('k2'), limit(undefined), del('k3'))
  expect(machine.state.catalog.store(store)?.reach?.revision).toBe(before + 3)
  expect(await textAt(machine, 'k3', before + 3)).toBe(value)
})

it('keeps the encoding of the limitHistory command (rule 21)', () => {
  const hexOf = (budgetBytes: number | undefined) =>
    Buffer.from(encodeCommand(limit(budgetBytes))).toString('hex')
  expect([hexOf(undefined), hexOf(65_536)]).toEqual(['93081bc0', '93081bce00010000'])
})
