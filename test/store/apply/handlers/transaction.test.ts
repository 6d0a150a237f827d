// Tests the loop that decides a transaction: the result of each operation, and when the loop yields.

import { expect, it, vi } from 'vitest'
import { realClock } from '../../../../src/runtime/clock.ts'
import type { Command, Operation } from '../../../../src/store/model/commands.ts'
import { commandVersion } from '../../../../src/store/model/features.ts'
import { formatLimits } from '../../../../src/store/model/limits.ts'
import type { StateMachineOptions } from '../../../../src/store/state-machine.ts'
import { bootstrapRecord, bytes, memory, set, TestStates, tokens } from '../../../support/state-fixtures.ts'
import { transaction } from '../../random-logs/logs.ts'

const store = 'default'

function write(key: string, value = 'v'): Extract<Operation, { type: 'set' }> {
  return { type: 'set', store, key: bytes(key), value: bytes(value), contentType: 'text/plain' }
}

function together(...operations: readonly Operation[]): Command {
  return { ...transaction([], operations), token: tokens.admin.hash }
}

async function setUp(testStates: TestStates, options: Partial<StateMachineOptions> = {}) {
  const level = await memory()
  const machine = await testStates.open(level, {
    bootstrapRecord: { ...bootstrapRecord, commandVersion, valueBytes: 20_000 },
    ...options,
  })
  machine.understood = commandVersion
  return { level, machine }
}

it('gives each of several sets in a row its own result', async () => {
  await using testStates = new TestStates()
  const { machine } = await setUp(testStates)
  const [outcome] = await machine.run(together(...['1', '2', '2', '3'].map((value) => write('a', value))))
  expect(outcome).toMatchObject({
    results: [
      { created: true, changed: true },
      { created: false, changed: true },
      { created: false, changed: false },
      { created: false, changed: true },
    ],
  })
})

it('writes one key in several stores', async () => {
  await using testStates = new TestStates()
  const { machine } = await setUp(testStates)
  await machine.run(together(write('a', '1'), { ...write('a', '2'), store: 'sessions' }))
  expect([await machine.text('a'), await machine.text('a', 'sessions')]).toEqual(['1', '2'])
})

it('deletes a key by prefix once, if it was set, deleted and set again', async () => {
  await using testStates = new TestStates()
  const { machine } = await setUp(testStates)
  const remove = { type: 'delete', store, key: bytes('a') } as const
  const deleteAll = { type: 'deletePrefix', store, prefix: bytes('a') } as const
  await machine.run(set('a', 'old'))
  const [outcome] = await machine.run(
    together(remove, write('a'), deleteAll, write('ab'), deleteAll, write('ab'), deleteAll),
  )
  expect(outcome).toMatchObject({ results: [{}, {}, { deleted: 1 }, {}, { deleted: 1 }, {}, { deleted: 1 }] })
  expect(machine.state.catalog.store(store)).toMatchObject({ keys: 0 })
})

it('counts a stored value once toward the limit on read bytes, however often it is touched', async () => {
  await using testStates = new TestStates()
  const { machine } = await setUp(testStates, { limits: { ...formatLimits, readBytes: 20 } })
  await machine.run(set('a', 'v'.repeat(10)), set('b', 'v'.repeat(10)))
  const touches = [...'aab'].map((key): Operation => ({ type: 'touch', store, key: bytes(key), ttl: 1000 }))
  expect(await machine.run(together(...touches))).toMatchObject([{ type: 'transaction' }])
})

it.each([
  ['128 small writes', 'v', 1],
  ['each large write', 'v'.repeat(1025), 128],
])('may yield after %s (rule 22)', async (_, value, expectedYields) => {
  await using testStates = new TestStates()
  let now = 0
  let yields = 0
  const clock = { ...realClock, monotonic: () => (now += 10), turn: async () => void yields++ }
  const { machine } = await setUp(testStates, { clock, flushEveryMs: 60_000 })
  const writes = Array.from({ length: 128 }, () => write('a', value))
  const refusedWrite = { ...write('a'), store: 'gone' }
  // Both transactions fetch the same keys and change nothing, so only the loop makes a difference.
  const yieldsOf = async (operations: readonly Operation[]): Promise<number> => {
    yields = 0
    expect(await machine.run(together(...operations))).toMatchObject([{ code: 'no-such-store' }])
    return yields
  }
  await yieldsOf([refusedWrite])
  const yieldsWithoutLoop = await yieldsOf([refusedWrite, ...writes])
  expect((await yieldsOf([...writes, refusedWrite])) - yieldsWithoutLoop).toBe(expectedYields)
})

it('reads at most 64 KiB and one row on the event loop at a time (rule 22)', async () => {
  await using testStates = new TestStates()
  const options = { clock: { ...realClock, monotonic: () => 0 } }
  const { level, machine } = await setUp(testStates, options)
  const keys = Array.from({ length: 100 }, (_, n) => `${n}`)
  await machine.run(...keys.map((key) => set(key, 'v'.repeat(1024))))
  await machine.state.close()
  const reopenedLevel = await level.restart()
  const reopened = machine.on((await testStates.open(reopenedLevel, options)).state)
  using getSync = vi.spyOn(reopenedLevel, 'getSync')
  await reopened.run(together(...keys.map((key): Operation => ({ type: 'exists', store, key: bytes(key) }))))
  expect(getSync.mock.calls.length).toBeGreaterThan(16)
  expect(getSync.mock.calls.length).toBeLessThanOrEqual(64)
})
