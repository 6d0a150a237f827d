// Tests the limit on the total bytes of the keys that one command deletes by range.

import { expect, it } from 'vitest'
import type { Command } from '../../../src/store/model/commands.ts'
import { formatLimits } from '../../../src/store/model/limits.ts'
import { bytes, memory, set, TestStates, tokens } from '../../support/state-fixtures.ts'
import { hour, times, update } from '../history/fixtures.ts'
import { transaction } from '../random-logs/logs.ts'

const token = tokens.admin.hash
const store = 'default'
const limits = { ...formatLimits, rangeKeyBytes: 200 }
const prefixes = ['a', 'b', 'c'].map(
  (prefix) => ({ type: 'deletePrefix', store, prefix: bytes(prefix) }) as const,
)

it.each<Command>([
  { type: 'deleteRange', token, store, prefix: bytes('') },
  { ...transaction([], prefixes), token },
])(
  'refuses a range delete whose keys exceed a total byte limit, once all members are upgraded (rule 22): $type',
  async (command) => {
    await using testStates = new TestStates()
    const machine = await testStates.open(await memory(), { limits })
    const keysLeft = async (...keys: readonly string[]) => {
      await machine.run(...keys.map((key) => set(key, 'v')))
      const [outcome] = await machine.run(command)
      return [outcome?.type === 'refused' ? outcome.code : 'done', machine.state.catalog.store(store)?.keys]
    }
    const fitting = ['a'.repeat(100), 'b'.repeat(100)]
    expect(await keysLeft(...fitting, 'c')).toEqual(['done', 0])
    machine.understood = 8
    await machine.run({ type: 'expire', records: [], tokens: [] })
    expect(await keysLeft(...fitting)).toEqual(['done', 0])
    expect(await keysLeft(...fitting, 'c')).toEqual(['range-too-large', 3])
  },
)

it("a watcher gets every event of a very large range delete from the store's history instead of the watch log (rule 24)", async () => {
  await using testStates = new TestStates()
  const machine = await testStates.open(await memory())
  const { state } = machine
  await machine.run(...times(4200, (n) => set(`${n}`.padEnd(4000, 'k'), 'v')))
  await machine.run(update({ history: hour }))
  const after = { revision: state.revision }
  await machine.run({ type: 'deleteRange', token, store, prefix: bytes('') })
  expect((await state.reads.openWatchLog()).since).toBe(state.revision)
  let count = 0
  const query = { after, store: 1, matches: () => true, values: false }
  for await (const { events } of state.reads.historyEvents(query, state.revision)) count += events.length
  expect(count).toBe(4200)
})
