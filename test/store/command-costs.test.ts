// Tests that a command's estimated cost follows the data that it really reads, whatever else its store
// contains (rule 22).

import { describe, expect, it } from 'vitest'
import { openLevel } from '../../src/store/apply/open.ts'
import { admissionWorkLimit, unknownCost } from '../../src/store/command-costs.ts'
import type { StateLevel } from '../../src/store/engine/level.ts'
import type { Command, Operation } from '../../src/store/model/commands.ts'
import { commandVersion } from '../../src/store/model/features.ts'
import { defaultThresholds, formatLimits } from '../../src/store/model/limits.ts'
import {
  bootstrapRecord,
  bytes,
  type Machine,
  memory,
  set,
  TestStates,
  tokens,
} from '../support/state-fixtures.ts'
import { transaction } from './random-logs/logs.ts'

const token = tokens.admin.hash
const store = 'default'

/** Opens a state with thresholds under which one row costs 1 unit of work, and so do 128 bytes. */
async function setUp(testStates: TestStates, thresholds = {}, level?: StateLevel): Promise<Machine> {
  const machine = await testStates.open(level ?? (await memory()), {
    bootstrapRecord: { ...bootstrapRecord, stores: [{ name: store, history: 60_000 }], commandVersion },
    limits: { ...formatLimits, smallRangeKeys: 10, tombstones: 4 },
    thresholds: {
      ...defaultThresholds,
      admittedRows: admissionWorkLimit,
      admittedBytes: 128 * admissionWorkLimit,
      ...thresholds,
    },
    flushEveryMs: 60_000,
  })
  machine.understood = commandVersion
  return machine
}

function fill(prefix: string, count: number, value = 'v'): Command[] {
  return Array.from({ length: count }, (_, n) => set(`${prefix}${n}`, value))
}

function range(prefix: string): Command {
  return { type: 'deleteRange', token, store, prefix: bytes(prefix) }
}

function transactionOf(operations: readonly Operation[]): Command {
  return { ...transaction([], operations), token }
}

function each(type: 'get' | 'head' | 'delete', prefix: string, count: number): Operation[] {
  return Array.from({ length: count }, (_, n) => ({ type, store, key: bytes(`${prefix}${n}`) }))
}

async function workOf({ state }: Machine, command: Command): Promise<number> {
  return (await state.costs.measure(command)).work
}

describe.each(['in LevelDB', 'waiting for a batch'])(
  'the estimated cost of applying a command, with rows that are: %s',
  (place) => {
    async function write(machine: Machine, commands: readonly Command[]): Promise<void> {
      await machine.run(...commands)
      if (place === 'in LevelDB') await machine.state.flush()
    }

    it("estimates a range delete's cost from its rows, and flags a large range for prefetching", async () => {
      await using testStates = new TestStates()
      const machine = await setUp(testStates)
      await write(machine, [...fill('few/', 3), ...fill('most/', 999), ...fill('many/', 1000)])
      const { costs } = machine.state
      expect(costs.isCheap(range('few/'))).toBe(false)
      expect(await costs.measure(range('few/'))).toEqual({ work: 23, largeDeletedRanges: [] })
      expect((await costs.measure(range('most/'))).largeDeletedRanges).toEqual([])
      const prefixes = ['few/', 'many/'].map(
        (one) => ({ type: 'deletePrefix', store, prefix: bytes(one) }) as const,
      )
      const large = await costs.measure(transactionOf(prefixes))
      expect(large.work).toBeGreaterThanOrEqual(admissionWorkLimit)
      expect(large.largeDeletedRanges).toHaveLength(2)
      // Counting stops within the first range, so the second range has an unknown size, and counts as large
      // too.
      const nearlyFull = ['most/', 'other/'].map(
        (one) => ({ ...prefixes[0], prefix: bytes(one) }) as Operation,
      )
      expect((await costs.measure(transactionOf(nearlyFull))).largeDeletedRanges).toHaveLength(2)
      const around = ['few/', 'none/'].map(
        (one) => ({ type: 'deletePrefix', store, prefix: bytes(one) }) as const,
      )
      expect(await workOf(machine, transactionOf(around))).toBe(43)
    })

    it("a transaction's estimated cost grows with the size of the values that it reads or whose TTL it changes", async () => {
      await using testStates = new TestStates()
      const machine = await setUp(testStates)
      await write(machine, [...fill('large/', 200, 'v'.repeat(1000)), ...fill('small/', 20)])
      const { costs } = machine.state
      const touches = each('get', 'large/', 16).map(
        (one) => ({ ...one, type: 'touch', ttl: 1000 }) as Operation,
      )
      for (const cheap of [
        each('get', 'small/', 16),
        each('head', 'large/', 200),
        each('delete', 'large/', 200),
      ])
        expect(costs.isCheap(transactionOf(cheap))).toBe(true)
      for (const expensive of [each('get', 'large/', 16), touches]) {
        expect(costs.isCheap(transactionOf(expensive))).toBe(false)
        expect(await workOf(machine, transactionOf(expensive))).toBeCloseTo(130, -1)
      }
      const otherwise = { ...transaction([], [], touches), token }
      expect(await workOf(machine, otherwise)).toBeCloseTo(130, -1)
      expect(await workOf(machine, transactionOf(each('get', 'small/', 20)))).toBeLessThan(10)
      expect(await workOf(machine, transactionOf(each('get', 'large/', 200)))).toBeGreaterThan(
        admissionWorkLimit,
      )
    })

    it("the estimated cost of purging a key's history grows with the number of the key's changes", async () => {
      await using testStates = new TestStates()
      const machine = await setUp(testStates)
      await write(machine, [set('once', 'v'), ...Array.from({ length: 200 }, () => set('often', 'v'))])
      const purge = (key: string, after = 0): Command => ({
        type: 'purgeHistory',
        token,
        store,
        purgedKey: bytes(key),
        after,
      })
      expect(await workOf(machine, purge('once'))).toBeLessThan(admissionWorkLimit / 5)
      expect(await workOf(machine, purge('often'))).toBeGreaterThanOrEqual(admissionWorkLimit)
      expect(await workOf(machine, purge('often', machine.state.revision))).toBeLessThan(
        admissionWorkLimit / 5,
      )
    })
  },
)

it('estimates the cost of deleting a range of large values from their bytes instead of their number', async () => {
  await using testStates = new TestStates()
  const machine = await setUp(testStates)
  await machine.run(...fill('k', 50, 'v'.repeat(1000)))
  await machine.state.flush()
  expect(await workOf(machine, range('k'))).toBeGreaterThan((50 * 1000) / 128)
})

it("estimates the cost of reading a large value from the value's size, not from the size of its pointer in LevelDB", async () => {
  await using testStates = new TestStates()
  const level = await openLevel(await testStates.directory(), { largeBytes: 100, fullBytes: 2 ** 20 })
  const machine = await setUp(testStates, {}, level)
  await machine.run(...fill('k', 16, 'v'.repeat(1000)))
  await machine.state.flush()
  expect(await workOf(machine, transactionOf(each('get', 'k', 16)))).toBeCloseTo(130, -1)
})

it('does not estimate a transaction as cheap if finding the sizes of its values would need a disk read', async () => {
  await using testStates = new TestStates()
  const machine = await setUp(testStates, { eagerValueBytes: 100 })
  await machine.run(...fill('k', 16, 'v'.repeat(1000)))
  await machine.state.flush()
  expect(machine.state.costs.isCheap(transactionOf(each('get', 'k', 16)))).toBe(false)
})

it('stops counting the rows of a large range soon after the estimate shows that the delete is expensive', async () => {
  await using testStates = new TestStates()
  const machine = await setUp(testStates)
  await machine.run(...fill('k', 3000))
  await machine.state.flush()
  expect(await workOf(machine, range('k'))).toBeLessThan(2.1 * admissionWorkLimit)
})

it("a range delete's estimated cost includes already deleted rows only if the delete must scan them again", async () => {
  await using testStates = new TestStates()
  const machine = await setUp(testStates, { tombstoneSurvivors: 1 })
  await machine.run(...fill('r/', 500), ...fill('other/', 3), range('r/'))
  await machine.state.flush()
  expect(await workOf(machine, range('r/'))).toBe(20)
  await machine.run(...fill('r/', 2))
  await machine.state.flush()
  expect([await workOf(machine, range('r/')), await workOf(machine, range('other/'))]).toEqual([520, 23])
})

it("a transaction's estimated cost includes every repetition of the same prefix delete", async () => {
  await using testStates = new TestStates()
  const machine = await setUp(testStates)
  await machine.run(...fill('r/', 30))
  await machine.state.flush()
  const prefixes = Array(10).fill({ type: 'deletePrefix', store, prefix: bytes('r/') })
  expect(await machine.state.costs.measure(transactionOf(prefixes))).toEqual({
    work: 500,
    largeDeletedRanges: [],
  })
})

it("a transaction's estimated cost includes every read of a value that the same transaction has written", async () => {
  await using testStates = new TestStates()
  const machine = await setUp(testStates)
  const key = bytes('k')
  const write = { type: 'set', store, key, value: Buffer.alloc(128), contentType: 'text/plain' } as const
  const command = transactionOf([write, ...Array(100).fill({ type: 'get', store, key })])
  expect([machine.state.costs.isCheap(command), await workOf(machine, command)]).toEqual([false, 100])
})

it('the estimated cost of revoking a lease grows with the number of its keys', async () => {
  await using testStates = new TestStates()
  const machine = await setUp(testStates)
  const lease = 'a'.repeat(32)
  const revoke: Command = { type: 'revokeLease', token, lease }
  const leased = (count: number) => fill('k', count).map((one) => ({ ...one, ttl: { lease } }) as Command)
  await machine.run({ type: 'grantLease', token, lease, ttl: 60_000 }, ...leased(10))
  expect(machine.state.costs.isCheap(revoke)).toBe(true)
  await machine.run(...leased(300))
  expect([machine.state.costs.isCheap(revoke), await workOf(machine, revoke)]).toEqual([false, 300])
})

it('reports that range tombstones are running out once more than three quarters of their limit are in use', async () => {
  await using testStates = new TestStates()
  const machine = await setUp(testStates)
  const isShort: boolean[] = []
  for (const prefix of ['a', 'b', 'c', 'd']) {
    await machine.run(...fill(prefix, 11), range(prefix))
    isShort.push(machine.state.costs.isShortOfTombstones)
  }
  expect(isShort).toEqual([false, false, false, true])
})

it("estimates a command's cost as unknown, and not as cheap, once the state machine is closed", async () => {
  await using testStates = new TestStates()
  const { state } = await setUp(testStates)
  await state.close()
  expect(state.costs.isCheap(transactionOf(each('get', 'k', 1)))).toBe(false)
  expect(await state.costs.measure(range('k'))).toBe(unknownCost)
})
