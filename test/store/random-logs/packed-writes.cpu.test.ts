// Gives the same random transactions to two state machines: to one packed, and to the other as plain operations.
// Both states have command version 12. Their records, histories and usage are all replicated rows.

import * as fc from 'fast-check'
import { expect, it } from 'vitest'
import { commandVersionOf, decodeCommand, encodeCommand } from '../../../src/store/commands/commands.ts'
import type { Command, Operation } from '../../../src/store/model/commands.ts'
import { selfStoreName } from '../../../src/store/model/namespaces.ts'
import { asWallTime } from '../../../src/store/model/times.ts'
import { MemoryState } from '../../../src/testing/simulator/storage/memory-state.ts'
import { bootstrapRecord, bytes, dump, TestStates, tokens, underKey } from '../../support/state-fixtures.ts'
import { transaction } from './logs.ts'

const admin = tokens.admin.hash
const app = 'p'.repeat(43)
const [shortLease, longLease, unknownLease] = ['a'.repeat(32), 'b'.repeat(32), 'c'.repeat(32)] as const

const opening: readonly Command[] = [
  { type: 'expire', records: [], tokens: [] },
  {
    type: 'createStore',
    token: admin,
    definition: { name: 'past', history: 600_000, maxKeys: 4, maxBytes: 900 },
  },
  { type: 'updateStore', token: admin, name: 'default', changes: { history: 600_000 } },
  {
    type: 'mintToken',
    token: admin,
    minted: {
      name: 'polls',
      hash: app,
      principal: { type: 'app', app: 'polls', holder: { type: 'user', id: 'ann' } },
    },
  },
  { type: 'updateApp', token: admin, app: 'polls', changes: { userQuota: { maxKeys: 4, maxBytes: 900 } } },
  { type: 'grantLease', token: admin, lease: shortLease, ttl: 100 },
  { type: 'grantLease', token: admin, lease: longLease, ttl: 60_000 },
]

function mostly<Value>(usual: readonly Value[], rare: readonly Value[]): fc.Arbitrary<Value> {
  return fc.oneof({ weight: 30, arbitrary: fc.constantFrom(...usual) }, fc.constantFrom(...rare))
}

const key = mostly(['cart/a', 'cart/b', 'cart/c', 'cart/é', 'cart/'.padEnd(300, 'k')], ['', 'other']).map(
  bytes,
)
const value = mostly(['', '1', 'two', 'v'.repeat(300)], ['v'.repeat(1025)]).map(bytes)

const sharedFields = fc.record(
  {
    contentType: mostly(['a/b', 'c/d'], ['é']),
    ttl: mostly<NonNullable<Extract<Operation, { type: 'set' }>['ttl']>>(
      [
        20,
        60_000,
        'none',
        'keep',
        { until: asWallTime(bootstrapRecord.bootstrappedAt + 80) },
        { lease: longLease },
      ],
      [{ lease: shortLease }, { lease: unknownLease }],
    ),
  },
  { requiredKeys: ['contentType'], noNullPrototype: true },
)

function branchIn(stores: fc.Arbitrary<string>): fc.Arbitrary<Operation[]> {
  const run = fc
    .tuple(stores, sharedFields, fc.array(fc.tuple(key, fc.option(value)), { minLength: 1, maxLength: 6 }))
    .map(([store, shared, writes]) =>
      writes.map(
        ([key, value]): Operation =>
          value === null ? { type: 'delete', store, key } : { type: 'set', store, key, value, ...shared },
      ),
    )
  const other = fc
    .tuple(stores, key)
    .chain(([store, key]) =>
      fc.constantFrom<Operation[]>(
        [{ type: 'get', store, key }],
        [{ type: 'increment', store, key, delta: 1n }],
        [{ type: 'deletePrefix', store, prefix: bytes('cart/') }],
      ),
    )
  return fc
    .array(fc.oneof({ weight: 4, arbitrary: run }, other), { maxLength: 4 })
    .map((parts) => parts.flat())
}

function transactionOf(token: string, store: string, otherStores: readonly string[]): fc.Arbitrary<Command> {
  const branch = branchIn(
    fc.oneof({ weight: 3, arbitrary: fc.constant(store) }, mostly(otherStores, ['gone'])),
  )
  const conditions = fc.array(
    key.map((key) => ({ type: 'exists', store, key, exists: true }) as const),
    { maxLength: 1 },
  )
  const id = fc.option(
    fc.nat(20).map((n) => underKey(`key-${n}`)),
    { freq: 2 },
  )
  return fc
    .tuple(conditions, branch, branch, id)
    .map(([conditions, taken, other, id]) => ({ ...transaction(conditions, taken, other), token, ...id }))
}

const entries = fc.array(
  fc.array(
    fc.oneof(
      transactionOf(admin, 'default', ['past', 'sessions']),
      transactionOf(admin, 'past', ['default']),
      transactionOf(tokens.cart.hash, 'default', ['sessions']),
      transactionOf(app, selfStoreName, [selfStoreName]),
    ),
    { minLength: 1, maxLength: 3 },
  ),
  { minLength: 4, maxLength: 12 },
)

async function applyAll(log: readonly (readonly Command[])[], understood: number) {
  await using testStates = new TestStates()
  const level = new MemoryState()
  await level.open()
  const machine = await testStates.open(level)
  machine.understood = 12
  for (const command of opening) expect(await machine.run(command)).not.toMatchObject([{ type: 'refused' }])
  const events: unknown[] = []
  machine.state.follow({ onChanges: (changes) => events.push(...changes) })
  machine.understood = understood
  const outcomes = []
  for (const commands of log)
    outcomes.push(...(await machine.runAt(bootstrapRecord.bootstrappedAt + 8 * machine.next, ...commands)))
  await machine.state.flush()
  return { outcomes, events, rows: await dump(level), digest: machine.state.digest }
}

it('packed and plain transactions give the same outcomes, events, rows and digest (rule 21)', async () => {
  const seen = new Set<string>()
  const property = fc.asyncProperty(entries, async (log) => {
    const packed = await applyAll(log, 12)
    expect(packed).toEqual(await applyAll(log, 11))
    for (const [at, command] of log.flat().entries()) {
      const encoded = encodeCommand(command, 12)
      expect(decodeCommand(encoded)).toEqual(command)
      const outcome = packed.outcomes[at]
      if (commandVersionOf(encoded) === 12) seen.add(outcome?.type === 'refused' ? outcome.code : 'applied')
    }
    if (packed.events.length > 0) seen.add('events')
  })
  await fc.assert(property, { numRuns: 150 })
  expect([...seen]).toEqual(
    expect.arrayContaining([
      ...['applied', 'events', 'access-denied', 'quota-exceeded', 'value-too-large'],
      ...['no-such-store', 'no-such-lease', 'invalid-request', 'not-a-number'],
    ]),
  )
})
