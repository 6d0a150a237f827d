// Tests the condition of a transaction on a range. The replay test compares it with the reference model, also
// beside tombstones, leases and every state of the key index.

import { expect, it } from 'vitest'
import { operationLimits } from '../../../../src/protocol/rest.ts'
import { mayBeExpensive } from '../../../../src/store/command-costs.ts'
import { commandVersionOf, decodeCommand, encodeCommand } from '../../../../src/store/commands/commands.ts'
import type { Command, RangeCondition, TransactionCondition } from '../../../../src/store/model/commands.ts'
import { commandVersion } from '../../../../src/store/model/features.ts'
import {
  defaultThresholds,
  formatLimits,
  type Limits,
  type Thresholds,
} from '../../../../src/store/model/limits.ts'
import { keysNamedBy, MarkedKeys } from '../../../../src/store/model/overlap.ts'
import { bootstrapRecord, bytes, memory, set, TestStates, tokens } from '../../../support/state-fixtures.ts'
import { transaction } from '../../random-logs/logs.ts'

const store = 'default'
const token = tokens.admin.hash

/** By default, the condition expects the three keys of `setUp`. */
function range(fields: Partial<RangeCondition> = {}): RangeCondition {
  return { type: 'range', store, prefix: bytes('cart/'), count: 3, maxRevision: 3, ...fields }
}

function checking(...conditions: readonly TransactionCondition[]) {
  return { ...transaction(conditions, []), token }
}

const remove = (key: string): Command => ({ type: 'delete', token, store, key: bytes(key), conditions: [] })
const clear: Command = { type: 'deleteRange', token, store, prefix: bytes('cart/') }
const touch = (ttl: number): Command => ({
  type: 'touch',
  token,
  store,
  key: bytes('cart/2'),
  conditions: [],
  ttl,
})

async function setUp(
  testStates: TestStates,
  limits: Partial<Limits> = {},
  thresholds: Partial<Thresholds> = {},
) {
  const machine = await testStates.open(await memory(), {
    bootstrapRecord: { ...bootstrapRecord, commandVersion },
    limits: { ...formatLimits, smallRangeKeys: 2, ...limits },
    thresholds: { ...defaultThresholds, ...thresholds },
    flushEveryMs: 60_000,
  })
  machine.understood = commandVersion
  await machine.runAt(bootstrapRecord.bootstrappedAt, ...['1', '2', '3'].map((n) => set(`cart/${n}`, 'v')))
  /** Applies a command a second later. */
  const outcomeOf = async (command: Command) =>
    (await machine.runAt(bootstrapRecord.bootstrappedAt + 1000, command))[0]
  return { machine, outcomeOf }
}

it.for<[string, Command[], boolean]>([
  ['a write outside the range', [set('cart', 'v'), set('cart0', 'v')], true],
  ['a key that came and went', [set('cart/4', 'v'), remove('cart/4')], true],
  ['a key that came and expired', [{ ...set('cart/4', 'v'), ttl: 1000 } as Command], true],
  ['a new TTL that has not run out', [touch(1001)], true],
  ['an insert', [set('cart/4', 'v')], false],
  ['a change', [set('cart/2', 'w')], false],
  ['a delete', [remove('cart/3')], false],
  ['a delete and an insert', [remove('cart/1'), set('cart/0', 'v')], false],
  ['an expiry that a touch has caused without a revision', [touch(1000)], false],
  ['a range delete that only hides the rows', [clear], false],
])(
  'a range condition notices exactly the changes of its keys (rule 41): %s',
  async ([, changes, succeeded]) => {
    // The first check loads the range into the key index, which must then follow the changes.
    for (const isIndexed of [false, true]) {
      await using testStates = new TestStates()
      const { machine, outcomeOf } = await setUp(testStates)
      await machine.state.flush()
      await machine.runAt(
        bootstrapRecord.bootstrappedAt,
        ...(isIndexed ? [checking(range())] : []),
        ...changes,
      )
      expect(await outcomeOf(checking(range()))).toMatchObject({ type: 'transaction', succeeded })
    }
  },
)

it('a range condition counts the lock that a range delete has spared, and no hidden row', async () => {
  await using testStates = new TestStates()
  const { outcomeOf } = await setUp(testStates, { listedKeys: 1 })
  await outcomeOf({ ...set('cart/2/.lock/a', ''), ttl: 60_000 } as Command)
  await outcomeOf(clear)
  expect(await outcomeOf(checking(range({ count: 1, maxRevision: 4 })))).toMatchObject({ succeeded: true })
})

it('a range condition includes its start, excludes its end, and may be empty', async () => {
  await using testStates = new TestStates()
  const { outcomeOf } = await setUp(testStates)
  const [start, end] = [bytes('cart/2'), bytes('cart/3')]
  const conditions = [
    range({ start, end, count: 1, maxRevision: 2 }),
    range({ start: end, end: start, count: 0 }),
  ]
  expect(await outcomeOf(checking(...conditions))).toMatchObject({ succeeded: true })
})

it('a range that ends before its start hides no unflushed key from another range (rule 21)', async () => {
  await using testStates = new TestStates()
  // Without the key index, apply reads the rows, as it does whenever reads are slow.
  const { outcomeOf } = await setUp(testStates, {}, { keyIndexBytes: 0 })
  const backwards = range({ prefix: bytes(''), start: bytes('z'), end: bytes('a'), count: 0 })
  expect(await outcomeOf(checking(backwards, range({ count: 0 })))).toMatchObject({ succeeded: false })
  expect(await outcomeOf(checking(backwards, range()))).toMatchObject({ succeeded: true })
})

it('a transaction needs its conditions on both keys and ranges', async () => {
  await using testStates = new TestStates()
  const { outcomeOf } = await setUp(testStates)
  for (const exists of [true, false]) {
    const outcome = await outcomeOf(
      checking(range(), { type: 'exists', store, key: bytes('cart/1'), exists }),
    )
    expect(outcome).toMatchObject({ succeeded: exists })
  }
})

it.for([{ listedKeys: 5 }, { rangeKeyBytes: 35 }])(
  'the ranges of a transaction share one limit, and a difference before that limit is no refusal (rule 22): %o',
  async (limits) => {
    await using testStates = new TestStates()
    const { outcomeOf } = await setUp(testStates, limits)
    expect(await outcomeOf(checking(range()))).toMatchObject({ succeeded: true })
    expect(await outcomeOf(checking(range(), range()))).toMatchObject({
      code: 'range-too-large',
      field: 'if',
    })
    expect(await outcomeOf(checking(range(), range({ count: 1 })))).toMatchObject({ succeeded: false })
  },
)

it('an expired key counts against the limit of ranges, unless a condition on a key fails (rule 41)', async () => {
  await using testStates = new TestStates()
  const { machine, outcomeOf } = await setUp(testStates, { listedKeys: 2 })
  await machine.runAt(bootstrapRecord.bootstrappedAt, touch(1000))
  const twoKeys = range({ count: 2 })
  expect(await outcomeOf(checking(twoKeys))).toMatchObject({ code: 'range-too-large' })
  const unmet = { type: 'exists', store, key: bytes('cart/1'), exists: false } as const
  expect(await outcomeOf(checking(twoKeys, unmet))).toMatchObject({ succeeded: false })
})

it('the SDK knows the limit of apply', () => {
  expect(operationLimits.checkedKeys).toBe(formatLimits.listedKeys)
})

it('a range condition needs a grant on its whole prefix, and an existing store (rule 20)', async () => {
  await using testStates = new TestStates()
  const { outcomeOf } = await setUp(testStates)
  const asService = (condition: RangeCondition) =>
    outcomeOf({ ...checking(condition), token: tokens.minter.hash })
  expect(await asService(range())).toMatchObject({ succeeded: true })
  expect(await asService(range({ prefix: bytes('car') }))).toMatchObject({ code: 'access-denied' })
  const unknownStore = range({ store: 'unknown', count: 0 })
  expect(await outcomeOf(checking(unknownStore))).toMatchObject({ code: 'no-such-store' })
})

it('a range condition exists only from command version 12 on (rule 21)', () => {
  const encoded = encodeCommand(checking(range()), 11)
  expect(commandVersionOf(encoded)).toBe(12)
  // The same command in version 11, which lacks the field `maxKeys` before the request id.
  const inVersion11 = Buffer.from([(encoded[0] ?? 0) - 1, 11, ...encoded.subarray(2, -1)])
  expect(() => decodeCommand(inVersion11)).toThrow('A range condition must have the command version')
})

it('admission control measures a range condition, wherever it is among the conditions (rule 22)', async () => {
  await using testStates = new TestStates()
  const { machine } = await setUp(testStates)
  for (const revision of [1, 2 ** 40]) {
    const onKey = { type: 'revision', store, key: bytes('a'), revision } as const
    expect(mayBeExpensive(encodeCommand({ ...checking(onKey), maxKeys: 1 }))).toBe(false)
    expect(mayBeExpensive(encodeCommand(checking(onKey, range())))).toBe(true)
  }
  expect(machine.state.costs.isCheap(checking(range()))).toBe(false)
  expect((await machine.state.costs.measure(checking(range()))).work).toBeGreaterThan(0)
})

it('a range condition keeps its order with the writes of its keys (rule 16)', () => {
  const checkedKeys = new MarkedKeys()
  checkedKeys.add(keysNamedBy(checking(range())))
  expect(['cart/9', 'cart0'].map((key) => checkedKeys.overlaps(keysNamedBy(remove(key))))).toEqual([
    true,
    false,
  ])
})
