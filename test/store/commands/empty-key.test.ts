// Tests the empty key, which is valid in commands of version 5, and invalid in earlier versions.

import { expect, it } from 'vitest'
import { commandVersionOf, decodeCommand, encodeCommand } from '../../../src/store/commands/commands.ts'
import type { Command } from '../../../src/store/model/commands.ts'
import {
  bootstrapRecord,
  bytes,
  del,
  entry,
  memory,
  set,
  TestStates,
  tokens,
} from '../../support/state-fixtures.ts'
import { transaction } from '../random-logs/logs.ts'

const { bootstrappedAt } = bootstrapRecord
const token = tokens.admin.hash
const place = { store: 'default', key: bytes('') }

/** One command of each kind on the empty key. */
const commands: readonly Command[] = [
  set('', 'a value'),
  { ...set('', 'brief'), ttl: 5 } as Command,
  { type: 'increment', token, ...place, conditions: [], delta: 1n },
  { type: 'touch', token, ...place, conditions: [], ttl: 'none' },
  { token, ...transaction([], [{ type: 'get', ...place }]) },
  { token, ...transaction([], [], [{ type: 'delete', ...place }]) },
  del(''),
]

it('encodes an operation on the empty key in a newer command version than a mere condition on that key', () => {
  expect(commands.map((command) => commandVersionOf(encodeCommand(command)))).toEqual(commands.map(() => 5))
  for (const command of commands) expect(decodeCommand(encodeCommand(command))).toEqual(command)
  const absent = { type: 'exists', ...place, exists: false } as const
  expect(commandVersionOf(encodeCommand({ token, ...transaction([absent], []) }))).toBe(3)
})

it('refuses the empty key under the rules of an older release, alone or in a transaction', async () => {
  await using testStates = new TestStates()
  const machine = await testStates.open(await memory(), { flushEveryMs: 0 })
  // Version 3 has the same layout for these commands, so only the version byte changes.
  const asThird = (command: Command): Uint8Array => {
    const encoded = Buffer.from(encodeCommand(command))
    encoded[1] = 3
    return encoded
  }
  const plain = [1, 2, 3, 4].map((at) => commands[at]).filter((command) => command !== undefined)
  const applied = async (some: readonly Uint8Array[]) => {
    const numbered = some.map((one, at) => ({ number: at + 1, bytes: one }))
    const batch = { peer: 'old', incarnation: machine.next, acked: 0, commands: numbered }
    return (await machine.apply(entry(machine.next, [batch]))).map(({ outcome }) => outcome)
  }
  const refusal = { type: 'refused', code: 'invalid-key' }
  expect(await applied(plain.map(asThird))).toMatchObject(plain.map(() => refusal))
  expect(machine.state.revision).toBe(0)
  // The commands are refused even when the empty key exists, because the meaning of a command never changes.
  expect(await machine.run(set('', 'a value'))).toMatchObject([{ created: true }])
  expect(await applied(plain.map(asThird))).toMatchObject(plain.map(() => refusal))
})

it('writes, reads, lists, expires and deletes the empty key', async () => {
  await using testStates = new TestStates()
  const machine = await testStates.open(await memory(), { flushEveryMs: 0 })
  const written = await machine.runAt(
    bootstrappedAt,
    set('', 'a value'),
    set('a', ''),
    set('s', '', { store: 'sessions' }),
  )
  expect(written).toMatchObject([{ created: true }, { created: true }, { created: true }])
  expect(await machine.text('')).toBe('a value')
  const list = async (more: object = {}) => {
    const page = await machine.state.reads.list({ store: 'default', limit: 1, maxBytes: 1000, ...more })
    return [page.items.map(({ key }) => Buffer.from(key).toString()), page.more]
  }
  expect(await list()).toEqual([[''], true])
  expect(await list({ after: bytes('') })).toEqual([['a'], false])
  expect(await list({ after: bytes('a'), reverse: true })).toEqual([[''], false])
  await machine.runAt(bootstrappedAt, { ...set('', 'brief'), ttl: 5 } as Command)
  const { records } = await machine.state.garbage.findExpiredItems(bootstrappedAt + 5, 10)
  expect(records).toMatchObject([{ key: bytes('') }])
  await machine.runAt(bootstrappedAt + 5, { type: 'expire', records, tokens: [] })
  expect(await machine.text('')).toBeUndefined()
  expect(await machine.run(set('', ''), del(''))).toMatchObject([{ created: true }, { deleted: true }])
  // In row order, the empty key of the next store directly follows all keys of this store, so the range
  // delete must stop before it.
  await machine.run(set('', 'next', { store: 'sessions' }))
  expect(
    await machine.run({ type: 'deleteRange', token, store: 'default', prefix: bytes('') }),
  ).toMatchObject([{ deleted: 1 }])
  expect(await machine.text('', 'sessions')).toBe('next')
})
