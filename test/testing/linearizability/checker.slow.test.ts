// Tests the linearizability checker on histories with a known verdict: from the literature, hand-written,
// generated from a sequential store, and decided by a reference checker.

import * as fc from 'fast-check'
import { describe, expect, it } from 'vitest'
import { checkLinearizability, type Verdict } from '../../../src/testing/linearizability/checker.ts'
import {
  type Condition,
  type KeyResult,
  keyValueModel,
  type Operation,
  type Result,
} from '../../../src/testing/linearizability/key-value.ts'
import { type Call, illegal, type Model } from '../../../src/testing/linearizability/model.ts'
import { isLinearizable } from './brute-force-checker.ts'
import { generateHistory, mutate, type Plan } from './generated-histories.ts'

type Known = Call<Operation, Result>

/** A completed call that lasts from `invokedAt` to `returnedAt`. */
function call(invokedAt: number, returnedAt: number, operation: Operation, result: Result): Known {
  return { operation, result, invokedAt, returnedAt }
}

/** A call of unknown outcome. */
function maybe(invokedAt: number, operation: Operation): Known {
  return { operation, result: undefined, invokedAt, returnedAt: Number.POSITIVE_INFINITY }
}

const get: Operation = { type: 'get', key: 'k' }
const set = (value: string, condition?: Condition): Operation => ({
  type: 'set',
  key: 'k',
  value,
  ...(condition === undefined ? {} : { condition }),
})
const remove: Operation = { type: 'delete', key: 'k' }
const other: Operation = { type: 'get', key: 'other' }
const both = (value: string, condition?: Condition): Operation => ({
  type: 'transaction',
  steps: [
    { type: 'set', key: 'k', value },
    { type: 'set', key: 'other', value },
  ],
  ...(condition === undefined ? {} : { when: { key: 'k', condition } }),
})
const version = (number: number): Condition => ({ type: 'version', version: number })
const count = (by: number): Operation => ({ type: 'increment', key: 'k', by })
const touch: Operation = { type: 'touch', key: 'k', ttl: 1000 }
const recordedTouch: Operation = { ...touch, withHistory: true }
const absent: KeyResult = { type: 'absent' }
const written: KeyResult = { type: 'written' }
const deleted: Result = { type: 'deleted' }
const done: Result = { type: 'done', results: [written, written] }
const found = (value: string): KeyResult => ({ type: 'found', value })

it('the linearizability checker accepts a read of a value whose write had an unknown outcome, even after a TTL renewal in between', () => {
  const verdict = checkLinearizability(keyValueModel, [
    call(0, 1, both('1'), done),
    maybe(2, set('2')),
    call(3, 4, recordedTouch, { type: 'renewed', version: 3 }),
    call(5, 6, get, { type: 'found', value: '2', version: 3 }),
  ])
  expect(verdict.type).toBe('linearizable')
})

describe('the linearizability checker, given a transaction that checks a range', () => {
  const checking = (count: number, maxVersion: number): Operation => ({
    type: 'transaction',
    steps: [{ type: 'set', key: 'result', value: '1' }],
    range: { keys: ['k', 'other'], count, maxVersion },
  })
  const insert: Operation = { type: 'set', key: 'other', value: '2' }
  const inserted = call(2, 3, insert, { type: 'written', version: 2 })
  const [met, declined]: [Result, Result] = [{ type: 'done', results: [written] }, { type: 'declined' }]

  it.each([
    ['accepts an unchanged range', [], met, true],
    ['finds a refusal without a change', [], declined, false],
    ['accepts a refusal after an insert', [inserted], declined, true],
    ['finds a phantom', [inserted], met, false],
    ['finds a phantom that has replaced a key', [inserted, call(4, 5, remove, deleted)], met, false],
    ['finds an overlooked change', [call(2, 3, set('2'), written)], met, false],
    ['finds an overlooked delete', [call(2, 3, remove, deleted)], met, false],
    ['accepts a concurrent insert', [{ ...inserted, returnedAt: 9 }], met, true],
    ['accepts a refusal after an insert of unknown outcome', [maybe(2, insert)], declined, true],
  ])('%s', (_, changes, result, isLegal) => {
    const first = call(0, 1, set('1'), { type: 'written', version: 1 })
    const calls = [first, ...changes, call(6, 7, checking(1, 1), result)]
    expect(checkLinearizability(keyValueModel, calls).type === 'linearizable').toBe(isLegal)
  })
})

it("the linearizability checker lets a TTL renewal change a key's version only in a store that keeps history", () => {
  const after = (touched: Known, version: number) =>
    checkLinearizability(keyValueModel, [
      call(0, 1, set('1'), { type: 'written', version: 1 }),
      touched,
      call(4, 5, get, { type: 'found', value: '1', version }),
    ]).type === 'linearizable'
  const touches = [
    call(2, 3, recordedTouch, { type: 'renewed', version: 2 }),
    call(2, 3, recordedTouch, { type: 'renewed' }),
    maybe(2, recordedTouch),
    call(2, 3, touch, { type: 'renewed', version: 2 }),
    maybe(2, touch),
  ]
  expect(touches.map((one) => [1, 2].filter((version) => after(one, version)))).toEqual([
    [2],
    [1],
    [1, 2],
    [],
    [1],
  ])
})

function judge(calls: readonly Known[]): Verdict<Operation, Result>['type'] {
  const verdict = checkLinearizability(keyValueModel, calls)
  expect(isLinearizable(calls), 'the second opinion').toBe(verdict.type === 'linearizable')
  return verdict.type
}

const good: Record<string, readonly Known[]> = {
  'no calls at all': [],
  'a key that was never written is absent': [call(0, 1, get, absent)],
  'concurrent writes may take effect in either order (Herlihy and Wing, 1990, figure 1)': [
    call(0, 5, set('0'), written),
    call(1, 4, set('1'), written),
    call(6, 7, get, found('0')),
  ],
  'a read concurrent with a write may or may not see it': [
    call(0, 10, set('1'), written),
    call(1, 2, get, absent),
    call(3, 4, get, found('1')),
  ],
  'a read sees the later of two writes, though it began before it': [
    call(0, 1, set('1'), written),
    call(2, 9, get, found('2')),
    call(3, 4, set('2'), written),
  ],
  'a write of unknown outcome appears late': [
    maybe(0, set('1')),
    call(1, 2, set('2'), written),
    call(3, 4, get, found('2')),
    call(5, 6, get, found('1')),
  ],
  'a write of unknown outcome never appears': [
    maybe(0, set('1')),
    call(1, 2, set('2'), written),
    call(3, 4, get, found('2')),
    call(5, 6, get, found('2')),
  ],
  'a delete of unknown outcome appears late': [
    call(0, 1, set('1'), written),
    maybe(2, remove),
    call(3, 4, get, found('1')),
    call(5, 6, get, absent),
  ],
  'two deletes of unknown outcome empty the key twice': [
    maybe(0, remove),
    maybe(0, remove),
    call(1, 2, set('1'), written),
    call(3, 4, get, absent),
    call(5, 6, set('2'), written),
    call(7, 8, get, absent),
  ],
  'a delete of unknown outcome comes last, though it could have helped earlier': [
    call(0, 5, set('1'), written),
    call(0, 6, set('2', { type: 'absent' }), written),
    maybe(0, remove),
    call(7, 8, get, absent),
  ],
  'a write of unknown outcome builds on another': [
    maybe(0, set('1')),
    maybe(0, set('2', { type: 'exists' })),
    call(1, 2, get, found('2')),
  ],
  'a conditional write builds on a version that only a read returned': [
    maybe(0, set('1')),
    call(1, 2, get, { type: 'found', value: '1', version: 4 }),
    call(3, 4, set('2', version(4)), { type: 'written', version: 5 }),
  ],
  'a conditional write of unknown outcome explains why another is refused': [
    call(0, 1, set('1'), { type: 'written', version: 1 }),
    maybe(2, set('2', version(1))),
    call(3, 4, set('3', version(1)), { type: 'refused', version: 2 }),
  ],
  'increments add up in any order, with or without those of unknown outcome': [
    call(0, 9, count(1), { type: 'counted', value: 3 }),
    call(0, 9, count(2), { type: 'counted', value: 2 }),
    maybe(0, count(1)),
    maybe(0, count(1)),
    call(10, 11, get, found('4')),
  ],
  'a key expires, and a concurrent read may or may not see it': [
    call(0, 1, set('1'), { type: 'written', version: 1 }),
    call(2, 9, { type: 'expire', key: 'k' }, { type: 'deleted', version: 2 }),
    call(3, 4, get, found('1')),
    call(5, 6, get, absent),
    call(7, 8, touch, absent),
  ],
  'a touch leaves the value and the version of a key unchanged': [
    call(0, 1, set('1'), { type: 'written', version: 1 }),
    call(2, 3, touch, { type: 'renewed' }),
    maybe(2, touch),
    call(4, 5, get, { type: 'found', value: '1', version: 1 }),
  ],
  'a transaction becomes visible on all its keys at once': [
    call(0, 9, both('1'), done),
    call(1, 2, other, absent),
    call(3, 4, get, found('1')),
    call(5, 6, other, found('1')),
  ],
  'a transaction is declined if its condition is not met, and changes nothing': [
    call(0, 1, set('1'), { type: 'written', version: 1 }),
    call(2, 3, both('2', version(9)), { type: 'declined' }),
    call(4, 5, get, found('1')),
    call(6, 7, other, absent),
  ],
  'a transaction of unknown outcome appears late, but completely': [
    maybe(0, both('1')),
    call(1, 2, set('2'), written),
    call(3, 4, get, found('2')),
    call(5, 6, other, found('1')),
    call(7, 8, get, found('1')),
  ],
  'concurrent writes get their versions in the opposite order of their ends': [
    call(0, 3, set('1'), { type: 'written', version: 2 }),
    call(0, 4, set('2'), { type: 'written', version: 1 }),
    call(5, 6, get, { type: 'found', value: '1', version: 2 }),
  ],
}

const bad: Record<string, readonly Known[]> = {
  'a read sees half a transaction': [
    call(0, 9, both('1'), done),
    call(1, 2, get, found('1')),
    call(3, 4, other, absent),
  ],
  'a read sees half a transaction of unknown outcome': [
    maybe(0, both('1')),
    call(1, 2, get, found('1')),
    call(3, 4, other, absent),
  ],
  'two transactions are seen in different orders': [
    call(0, 5, both('1'), done),
    call(0, 5, both('2'), done),
    call(6, 7, get, found('1')),
    call(8, 9, other, found('2')),
  ],
  'a transaction that takes effect although its condition was not met': [
    call(0, 1, both('1', { type: 'exists' }), done),
  ],
  'a transaction that is declined though its condition held': [
    call(0, 1, both('1', { type: 'absent' }), { type: 'declined' }),
  ],
  'an increment that is lost': [
    call(0, 5, count(1), { type: 'counted', value: 1 }),
    call(0, 5, count(1), { type: 'counted', value: 1 }),
  ],
  'an increment that is counted twice': [
    call(0, 1, count(1), { type: 'counted', value: 1 }),
    call(2, 3, get, found('2')),
  ],
  'one increment of unknown outcome that is counted twice': [maybe(0, count(1)), call(1, 2, get, found('2'))],
  'a key that is gone before it expires': [
    call(0, 1, set('1'), { type: 'written', version: 1 }),
    call(2, 3, get, absent),
    call(4, 5, { type: 'expire', key: 'k' }, { type: 'deleted', version: 2 }),
  ],
  'a key that is read although it has expired': [
    call(0, 1, set('1'), { type: 'written', version: 1 }),
    call(2, 3, { type: 'expire', key: 'k' }, { type: 'deleted', version: 2 }),
    call(4, 5, get, found('1')),
  ],
  'a key that is renewed though it is gone': [call(0, 1, touch, { type: 'renewed' })],
  'a stale read: the older value after the newer was acknowledged': [
    call(0, 1, set('1'), written),
    call(2, 3, set('2'), written),
    call(4, 5, get, found('1')),
  ],
  'sequential consistency is not enough (Attiya and Welch, 1994)': [
    call(0, 1, set('1'), written),
    call(2, 3, get, absent),
  ],
  'reads see the new value and then the old one during a write (Lamport, 1986: regular, not atomic)': [
    call(0, 10, set('1'), written),
    call(1, 2, get, found('1')),
    call(3, 4, get, absent),
  ],
  'concurrent writes seen in two orders (Herlihy and Wing, 1990)': [
    call(0, 5, set('0'), written),
    call(0, 5, set('1'), written),
    call(6, 7, get, found('0')),
    call(8, 9, get, found('1')),
  ],
  'a read of the future': [call(0, 1, get, found('1')), call(2, 3, set('1'), written)],
  'a value that nobody wrote': [call(0, 1, set('1'), written), call(2, 3, get, found('9'))],
  'a lost update: two conditional writes on one version': [
    call(0, 1, set('1'), { type: 'written', version: 1 }),
    call(2, 5, set('2', version(1)), { type: 'written', version: 2 }),
    call(2, 5, set('3', version(1)), { type: 'written', version: 3 }),
  ],
  'two clients that both create the key': [
    call(0, 5, set('1', { type: 'absent' }), written),
    call(0, 5, set('2', { type: 'absent' }), written),
  ],
  'a write of unknown outcome seen, then unseen': [
    call(0, 1, set('1'), written),
    maybe(2, set('2')),
    call(3, 4, get, found('2')),
    call(5, 6, get, found('1')),
  ],
  'a write of unknown outcome seen before it began': [call(0, 1, get, found('1')), maybe(2, set('1'))],
  'a write of unknown outcome that takes effect twice': [
    maybe(0, set('1')),
    call(1, 2, get, found('1')),
    call(3, 4, set('2'), written),
    call(5, 6, get, found('1')),
  ],
  'a delete of unknown outcome that takes effect twice': [
    maybe(0, remove),
    call(1, 2, set('1'), written),
    call(3, 4, get, absent),
    call(5, 6, set('2'), written),
    call(7, 8, get, absent),
  ],
  'a deleted key that reappears': [
    call(0, 1, set('1'), written),
    call(2, 3, remove, deleted),
    call(4, 5, get, found('1')),
  ],
  'a refusal though the condition held': [
    call(0, 1, set('1'), { type: 'written', version: 1 }),
    call(2, 3, set('2', version(1)), { type: 'refused', version: 1 }),
  ],
  'a refusal that reports an outdated version': [
    call(0, 1, set('1'), { type: 'written', version: 1 }),
    call(2, 3, set('2'), { type: 'written', version: 2 }),
    call(4, 5, set('3', version(9)), { type: 'refused', version: 1 }),
  ],
  'a refused write that is seen': [
    call(0, 1, set('1', { type: 'exists' }), { type: 'refused', version: 0 }),
    call(2, 3, get, found('1')),
  ],
  'a conditional write of unknown outcome seen though its condition never held': [
    call(0, 1, set('1'), { type: 'written', version: 1 }),
    maybe(2, set('2', { type: 'absent' })),
    call(3, 4, get, found('2')),
  ],
  'versions that decrease': [
    call(0, 1, set('1'), { type: 'written', version: 2 }),
    call(2, 3, set('2'), { type: 'written', version: 1 }),
  ],
  'one value under two versions': [
    call(0, 1, set('1'), written),
    call(2, 3, get, { type: 'found', value: '1', version: 1 }),
    call(4, 5, get, { type: 'found', value: '1', version: 2 }),
  ],
  'a creation of an existing key': [
    call(0, 1, set('1'), written),
    call(2, 3, set('2'), { type: 'written', created: true }),
  ],
}

describe('a linearizable history', () => {
  it.each(Object.keys(good))('the checker accepts this history: %s', (name) => {
    expect(judge(good[name] ?? [])).toBe('linearizable')
  })
})

describe('a non-linearizable history', () => {
  it.each(Object.keys(bad))('the checker rejects this history: %s', (name) => {
    expect(judge(bad[name] ?? [])).toBe('violation')
  })
})

const planOf = (lost: fc.Arbitrary<boolean>): fc.Arbitrary<Plan> =>
  fc.record({
    kind: fc.nat(9),
    key: fc.nat(9),
    condition: fc.nat(14),
    before: fc.double({ min: 0, max: 6, noNaN: true }),
    after: fc.double({ min: 0, max: 6, noNaN: true }),
    lost,
    effect: fc.boolean(),
  })

const plan = planOf(fc.integer({ min: 0, max: 5 }).map((n) => n === 0))
const mostlyLost = planOf(fc.integer({ min: 0, max: 2 }).map((n) => n > 0))

const shape = fc.record({ keys: fc.integer({ min: 1, max: 3 }), versions: fc.boolean() })

describe('a history generated from a sequential store', () => {
  it('a history from a sequential store is linearizable, however long its calls take and whichever responses are lost', async () => {
    await fc.assert(
      fc.property(fc.array(plan, { maxLength: 120 }), shape, (plans, options) => {
        expect(checkLinearizability(keyValueModel, generateHistory(plans, options)).type).toBe('linearizable')
      }),
      { numRuns: 300 },
    )
  })

  it('the checker agrees with a brute-force checker on a valid history in which one result was altered', async () => {
    await fc.assert(
      fc.property(
        fc.oneof(
          fc.array(plan, { minLength: 1, maxLength: 7 }),
          fc.array(mostlyLost, { minLength: 1, maxLength: 8 }),
        ),
        shape,
        fc.record({ at: fc.nat(), how: fc.nat() }),
        (plans, options, choice) => {
          const calls = mutate(generateHistory(plans, options), choice)
          expect(checkLinearizability(keyValueModel, calls).type === 'linearizable').toBe(
            isLinearizable(calls),
          )
        },
      ),
      { numRuns: 1500 },
    )
  })
})

describe('a history of random answers', () => {
  const value = fc.constantFrom('x', '1', '2')
  const number = fc.integer({ min: 1, max: 4 })
  const condition: fc.Arbitrary<Condition | undefined> = fc.oneof(
    { weight: 3, arbitrary: fc.constant(undefined) },
    fc.constantFrom<Condition>({ type: 'absent' }, { type: 'exists' }),
    number.map(version),
  )
  const some = fc.oneof(
    fc.constant({}),
    number.map((version) => ({ version })),
  )
  const refused = fc.nat(4).map((version): Result => ({ type: 'refused', version }))
  const fate = fc.oneof(
    fc.tuple(
      fc.constant(get),
      fc.oneof(
        fc.constant(absent),
        fc.tuple(value, some).map(([value, rest]) => ({ ...found(value), ...rest })),
      ),
    ),
    fc.tuple(
      fc.tuple(value, condition).map(([value, condition]) => set(value, condition)),
      fc.oneof(
        some.map((rest) => ({ ...written, ...rest })),
        refused,
      ),
    ),
    fc.tuple(
      condition.map(
        (condition): Operation => ({ ...remove, ...(condition === undefined ? {} : { condition }) }),
      ),
      fc.oneof(
        some.map((rest) => ({ ...deleted, ...rest })),
        refused,
      ),
    ),
    fc.tuple(
      fc.integer({ min: 1, max: 2 }).map(count),
      fc.tuple(number, some).map(([value, rest]): Result => ({ type: 'counted', value, ...rest })),
    ),
    fc.tuple(fc.constant(touch), fc.constantFrom<Result>({ type: 'renewed' }, absent)),
    fc.tuple(
      fc.constant<Operation>({ type: 'expire', key: 'k' }),
      some.map((rest) => ({ ...deleted, ...rest })),
    ),
  )
  const random = fc
    .tuple(fate, fc.nat(12), fc.nat(6), fc.nat(4))
    .map(([[operation, result], from, length, lost]) =>
      lost === 0 ? maybe(from, operation) : call(from, from + length, operation, result as Result),
    )

  it('the checker agrees with a brute-force checker on histories with random results', async () => {
    const verdicts = { true: 0, false: 0 }
    await fc.assert(
      fc.property(fc.array(random, { minLength: 1, maxLength: 6 }), (calls) => {
        const opinion = isLinearizable(calls)
        verdicts[`${opinion}`]++
        expect(checkLinearizability(keyValueModel, calls).type === 'linearizable').toBe(opinion)
      }),
      { numRuns: 4000 },
    )
    // Both verdicts must be frequent, or the agreement would prove little.
    expect(Math.min(verdicts.true, verdicts.false)).toBeGreaterThan(200)
  })
})

describe('a violation', () => {
  it('a violation is reduced to the few calls that prove it', () => {
    const calls: Known[] = []
    for (let round = 0; round < 300; round++) {
      calls.push({
        ...call(round * 10, round * 10 + 4, set(`v${round}`), written),
        originText: `c1 ${round}`,
      })
      calls.push({
        ...call(round * 10 + 5, round * 10 + 9, get, found(`v${round}`)),
        originText: `c2 ${round}`,
      })
    }
    const stale = { ...call(2005.5, 2008, get, found('v198')), originText: 'c3 late' }
    const verdict = checkLinearizability(keyValueModel, [...calls, stale])
    if (verdict.type !== 'violation') throw new Error(verdict.type)
    expect(verdict.keys).toEqual(['k'])
    // Three calls prove it: the write of the value that was read, a later call, and the stale read.
    expect(verdict.calls.length).toBe(3)
    expect(verdict.calls).toContain(stale)
    expect(verdict.text).toContain('c3 late')
    expect(judge(verdict.calls)).toBe('violation')
  })

  it('if a read returns a value before it was written, the violation report also shows that later write', () => {
    const verdict = checkLinearizability(keyValueModel, [
      { ...call(0, 1, get, found('1')), originText: 'reader' },
      { ...call(2, 3, set('1'), written), originText: 'writer' },
    ])
    if (verdict.type !== 'violation') throw new Error(verdict.type)
    expect(verdict.text).toBe(
      [
        'No order explains these calls on k:',
        '  reader  get k → "1"',
        ' (writer  set k = "1" → written)',
      ].join('\n'),
    )
  })

  it('the report does not blame a slow read whose value was written after the violation', () => {
    const stale = call(4, 5, get, absent)
    const verdict = checkLinearizability(keyValueModel, [
      call(0, 1, set('1'), written),
      call(2, 9, get, found('2')),
      stale,
      call(6, 7, set('2'), written),
    ])
    expect(verdict).toMatchObject({ calls: [{ operation: set('1') }, stale] })
  })

  it('the report of a violation names its key, and omits other keys', () => {
    const other: Operation = { type: 'set', key: 'other', value: 'x' }
    const verdict = checkLinearizability(keyValueModel, [
      call(0, 1, other, written),
      ...(bad['a read of the future'] ?? []),
    ])
    expect(verdict).toMatchObject({ type: 'violation', keys: ['k'] })
  })
})

describe("the linearizability checker's search", () => {
  it('stays fast with 100 writes of unknown outcome on five keys that one transaction also writes', () => {
    const keys = ['a', 'b', 'c', 'd', 'e']
    const onKey = (key: string, value: string): Operation => ({ type: 'set', key, value })
    const calls: Known[] = keys.flatMap((key) =>
      Array.from({ length: 20 }, (_, n) => maybe(n, onKey(key, `lost ${n} ${key}`))),
    )
    const all = keys.map((key) => ({ type: 'set', key, value: 'all' }) as const)
    const results = keys.map(() => written)
    calls.push(call(100, 101, { type: 'transaction', steps: all }, { type: 'done', results }))
    // Each value is read from time to time, so that the checker cannot exclude any of the unknown writes.
    for (const [at, key] of keys.entries()) {
      for (let n = 0; n < 10; n++) {
        const from = 200 + at * 100 + n * 2
        calls.push(call(from, from + 1, { type: 'get', key }, found(`lost ${n} ${key}`)))
      }
    }
    expect(checkLinearizability(keyValueModel, calls).type).toBe('linearizable')
    const verdict = checkLinearizability(keyValueModel, [
      ...calls,
      call(2000, 2001, { type: 'get', key: 'a' }, found('lost 3 a')),
    ])
    expect(verdict.type).toBe('violation')
    expect(verdict.steps).toBeLessThan(1_000_000)
  })

  it('ends as undecided when it reaches its limit of steps', () => {
    const calls = Array.from({ length: 200 }, (_, n) => call(0, 1000, set(`v${n}`), written))
    const verdict = checkLinearizability(keyValueModel, [...calls, call(2000, 2001, get, absent)], {
      maxSteps: 10_000,
    })
    expect(verdict).toMatchObject({ type: 'undecided', keys: ['k'] })
  })

  it('finds a violation of one key although an earlier key could use up all steps', {
    timeout: 60_000,
  }, () => {
    const hard = Array.from({ length: 200 }, (_, n) => call(0, 1000, set(`v${n}`), written))
    const wrong = call(3000, 3001, { type: 'get', key: 'other' }, found('never written'))
    const verdict = checkLinearizability(keyValueModel, [...hard, call(2000, 2001, get, absent), wrong], {
      maxSteps: 1_100_000,
    })
    expect(verdict).toMatchObject({ type: 'violation', keys: ['other'] })
  })

  it('stays fast with 200 writes of unknown outcome whose values no client ever reads', () => {
    const calls: Known[] = Array.from({ length: 200 }, (_, n) => maybe(n, set(`lost ${n}`)))
    for (let round = 0; round < 200; round++) {
      calls.push(call(1000 + round * 2, 1001 + round * 2, set(`v${round}`), written))
    }
    const verdict = checkLinearizability(keyValueModel, [...calls, call(2000, 2001, get, found('v7'))])
    expect(verdict.type).toBe('violation')
    expect(verdict.steps).toBeLessThan(100_000)
  })

  it('handles a history of 20,000 calls', () => {
    const plans = Array.from({ length: 20_000 }, (_, n) => ({
      kind: n,
      key: 0,
      condition: n,
      before: n % 7,
      after: n % 5,
      lost: n % 97 === 0,
      effect: n % 2 === 0,
    }))
    expect(
      checkLinearizability(keyValueModel, generateHistory(plans, { keys: 1, versions: true })).type,
    ).toBe('linearizable')
  })

  it("the checker can explain a counter's value as the sum of several increments whose outcomes are unknown", () => {
    // A model of a counter, in which adding zero is a read.
    const counter: Model<number, number, number> = {
      initialState: 0,
      step: (state, added, result) =>
        result === undefined || result === state + added ? state + added : illegal,
      stateIdOf: (state) => `${state}`,
      keys: () => ['counter'],
      requiredKeys: () => ['counter'],
      isReadOnly: (added) => added === 0,
      isNeverLegal: () => false,
      simplify: (calls) => calls,
      withoutResult: (added) => (added === 0 ? undefined : added),
      describe: (added, result) => `add ${added} → ${result}`,
      wroteValueOf: () => false,
    }
    const lost = [1, 2].map((operation) => ({
      operation,
      result: undefined,
      invokedAt: 0,
      returnedAt: Number.POSITIVE_INFINITY,
    }))
    const read = (result: number) => ({ operation: 0, result, invokedAt: 1, returnedAt: 2 })
    for (const sum of [0, 1, 2, 3])
      expect(checkLinearizability(counter, [...lost, read(sum)]).type).toBe('linearizable')
    expect(checkLinearizability(counter, [...lost, read(4)]).type).toBe('violation')
  })

  it('finds a violation that shows only when all keys linked by multi-key calls are checked together', () => {
    type Move = { readonly from: string; readonly to: string }
    // A model for tests: one token is on one of the keys. A move takes it from one key to another, and
    // returns whether it was there.
    const token: Model<string, Move, boolean> = {
      initialState: 'a',
      step: (state, { from, to }, result) => {
        const moved = state === from
        if (result !== undefined && result !== moved) return illegal
        return moved ? to : state
      },
      stateIdOf: (state) => state,
      keys: ({ from, to }) => [from, to],
      requiredKeys: (_state, { from, to }) => [from, to],
      isReadOnly: (_, result) => !result,
      isNeverLegal: () => false,
      simplify: (calls) => calls,
      withoutResult: (move, moved) => (moved ? move : undefined),
      describe: ({ from, to }, result) => `${from} to ${to}: ${result}`,
      wroteValueOf: () => false,
    }
    const moves = [
      { operation: { from: 'a', to: 'b' }, result: true, invokedAt: 0, returnedAt: 1 },
      { operation: { from: 'b', to: 'c' }, result: true, invokedAt: 2, returnedAt: 3 },
    ]
    expect(checkLinearizability(token, moves).type).toBe('linearizable')
    const twice = { operation: { from: 'b', to: 'd' }, result: true, invokedAt: 4, returnedAt: 5 }
    expect(checkLinearizability(token, [...moves, twice])).toMatchObject({
      type: 'violation',
      keys: ['a', 'b', 'c', 'd'],
    })
  })
})
