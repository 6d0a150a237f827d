// Tests the refusals of a range delete at their limits, and that an accepted `keepsHistory` can be undone.

import { describe, expect, it } from 'vitest'
import type { Command } from '../../../../src/store/model/commands.ts'
import { commandVersion } from '../../../../src/store/model/features.ts'
import { formatLimits } from '../../../../src/store/model/limits.ts'
import { StateLoader } from '../../../../src/store/snapshots/loader.ts'
import {
  bootstrapRecord,
  bytes,
  type Machine,
  memory,
  set,
  TestStates,
  tokens,
  transfer,
  underKey,
} from '../../../support/state-fixtures.ts'
import { transaction } from '../../random-logs/logs.ts'

const token = tokens.admin.hash
const range = { type: 'deleteRange', token, store: 'default', prefix: bytes('r/') } satisfies Command
const undoable = { ...range, keepsHistory: true } satisfies Command
const page = { limit: 1000, maxBytes: 1 << 24 }

function optionsOf(settings: object, limits: object) {
  const stores = [{ name: 'default', ...settings }]
  return {
    bootstrapRecord: { ...bootstrapRecord, stores, commandVersion, valueBytes: 10_000 },
    limits: { ...formatLimits, ...limits },
  }
}

async function open(
  testStates: TestStates,
  settings: object = { history: 600_000 },
  limits = {},
): Promise<Machine> {
  const machine = await testStates.open(await memory(), optionsOf(settings, limits))
  machine.understood = commandVersion
  return machine
}

function fill(count: number, value = 'v'): readonly Command[] {
  return Array.from({ length: count }, (_, n) => set(`r/${n}`, value))
}

const lock = (name: string) => ({ ...set(`${name}/.lock/1`, ''), ttl: 60_000 }) as Command

it('maxKeys counts the keys that the delete removes when it is applied, without locks', async () => {
  await using testStates = new TestStates()
  const machine = await open(testStates)
  const outcomes = await machine.run(
    ...fill(3),
    lock('r/0'),
    { ...range, maxKeys: 2 },
    { ...range, maxKeys: 3 },
  )
  expect(outcomes.slice(-2)).toEqual([
    { type: 'refused', code: 'range-too-large', limit: 2, field: 'atomicKeys' },
    { type: 'rangeDeleted', revision: 5, deleted: 3, sparedLocks: 1 },
  ])
})

it('a retry gets its first outcome, although the range has grown beyond maxKeys', async () => {
  await using testStates = new TestStates()
  const machine = await open(testStates)
  const command = { ...range, maxKeys: 1, ...underKey('once') }
  await machine.run(...fill(1), lock('r/0'), command, ...fill(2))
  await machine.state.flush()
  expect(await machine.run(command)).toMatchObject([{ revision: 3, deleted: 1, sparedLocks: 1 }])
})

it.each([
  [2, 1],
  [3, 0],
])(
  'a large delete that spares %i locks leaves %i tombstones, if a tombstone may have two gaps',
  async (locks, tombstones) => {
    await using testStates = new TestStates()
    const machine = await open(testStates, {}, { smallRangeKeys: 2, tombstoneGaps: 2 })
    await machine.run(...fill(5), ...Array.from({ length: locks }, (_, n) => lock(`r/${n}`)), range)
    expect(machine.state.garbage.tombstoneCount).toBe(tombstones)
    expect((await machine.state.reads.list({ store: 'default', ...page })).items).toHaveLength(locks)
  },
)

describe('a tombstone with a gap for a lock', () => {
  it('keeps the lock and hides the rest after a restart and a snapshot, and is then removed', async () => {
    await using testStates = new TestStates()
    const options = optionsOf({ history: 600_000 }, { smallRangeKeys: 2 })
    const level = await memory()
    const machine = await testStates.open(level, options)
    machine.understood = commandVersion
    await machine.run(...fill(5), lock('r/2'), range)
    const snapshot = await machine.state.copies.snapshot()
    const received = await memory()
    const loader = await StateLoader.open({ level: received, expected: snapshot })
    await transfer(snapshot, loader, 4096)
    await loader.finish()
    await machine.state.close()
    for (const copy of [await level.restartAfterFailedWrite(1), received]) {
      const next = machine.on((await testStates.open(copy, options)).state)
      for (const tombstoneCount of [1, 0]) {
        expect(next.state.garbage.tombstoneCount).toBe(tombstoneCount)
        expect(await keysOf(next)).toEqual(['r/2/.lock/1'])
        expect((await readPast(next, 6)).items).toHaveLength(6)
        await next.run({ type: 'collectRange' })
      }
    }
  })
})

it("a spared lock still counts against its token's quota, and the deleted keys do not", async () => {
  await using testStates = new TestStates()
  const machine = await open(testStates, {}, { smallRangeKeys: 1 })
  const tenant = {
    name: 'tenant',
    hash: 't'.repeat(43),
    principal: { type: 'component', grants: [{ store: 'default', access: 'read-write', prefix: 'r/' }] },
    quota: { maxKeys: 3, maxBytes: 1000 },
  } as const
  const asTenant = (commands: readonly Command[]) =>
    commands.map((command) => ({ ...command, token: tenant.hash }) as Command)
  await machine.run({ type: 'mintToken', token, minted: tenant }, ...asTenant([...fill(2), lock('r/0')]))
  expect(await machine.run(...asTenant([range, ...fill(3)]))).toMatchObject([
    { deleted: 2, sparedLocks: 1 },
    { type: 'set' },
    { type: 'set' },
    { code: 'quota-exceeded', limit: 3, used: 3 },
  ])
})

it('a large delete in a transaction spares a lock that the transaction reads, and one that it does not', async () => {
  await using testStates = new TestStates()
  const machine = await open(testStates, {}, { smallRangeKeys: 2 })
  const { store, prefix } = range
  const operations = [
    { type: 'head', store, key: bytes('r/1/.lock/1') },
    { type: 'deletePrefix', store, prefix },
  ] as const
  await machine.run(...fill(5), lock('r/1'), lock('r/3'), { ...transaction([], operations), token })
  expect(await keysOf(machine)).toEqual(['r/1/.lock/1', 'r/3/.lock/1'])
})

describe('keepsHistory', () => {
  it("refuses a delete that needs one byte more than the histories' budget", async () => {
    await using testStates = new TestStates()
    const machine = await open(testStates)
    const cost = 2 * (150 + 3 * 'r/0'.length + 'text/plain'.length + 1)
    await machine.run(...fill(2), { type: 'limitHistory', budgetBytes: cost - 1 })
    expect(await machine.run(undoable)).toEqual([
      { type: 'refused', code: 'quota-exceeded', field: 'budget of histories', limit: cost - 1, used: cost },
    ])
    await machine.run({ type: 'limitHistory', budgetBytes: cost }, undoable)
    expect((await readPast(machine, 2)).items).toHaveLength(2)
  })

  it('does not affect a store without history', async () => {
    await using testStates = new TestStates()
    const machine = await open(testStates, {})
    await machine.run(...fill(2), { type: 'limitHistory', budgetBytes: 0 })
    expect(await machine.run(undoable)).toMatchObject([{ deleted: 2 }])
  })

  it.each([1, 400, 600, 5000])(
    'accepts a delete of values of %i bytes only under a historyBytes with which it outlives a trim',
    async (size) => {
      await using testStates = new TestStates()
      const machine = await open(testStates, { history: 600_000, historyBytes: 1000 }, { smallRangeKeys: 10 })
      // The history repeats the author's name for each key.
      const author = {
        name: 'n'.repeat(63),
        hash: 'n'.repeat(43),
        principal: { type: 'component', grants: [{ store: 'default', access: 'read-write' }] },
      } as const
      await machine.run({ type: 'mintToken', token, minted: author }, ...fill(200, 'v'.repeat(size)))
      const { revision } = machine.state
      const command = { ...undoable, token: author.hash }
      const [refusal] = await machine.run(command)
      expect(refusal).toMatchObject({ code: 'quota-exceeded', field: 'historyBytes' })
      const historyBytes = Math.ceil(((refusal as { used: number }).used * 128) / 127)
      const resize = (bytes: number): Command => ({
        type: 'updateStore',
        token,
        name: 'default',
        changes: { historyBytes: bytes },
      })
      expect((await machine.run(resize(historyBytes - 1), command))[1]).toMatchObject({
        field: 'historyBytes',
      })
      expect((await machine.run(resize(historyBytes), command))[1]).toMatchObject({ deleted: 200 })
      await machine.run({ type: 'collectRange' })
      await machine.run({ type: 'trimHistory', store: 1, maxBytes: 2 ** 40 })
      expect((await readPast(machine, revision)).items).toHaveLength(200)
    },
  )
})

async function readPast({ state }: Machine, revision: number) {
  return state.reads.readHistory({ type: 'list', store: 'default', at: { revision }, ...page })
}

async function keysOf({ state }: Machine): Promise<string[]> {
  const { items } = await state.reads.list({ store: 'default', ...page })
  return items.map(({ key }) => Buffer.from(key).toString())
}
