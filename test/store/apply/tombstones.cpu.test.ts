// Tests that a state with tombstones gives the same results as a state that removes the rows of each range at
// once (rule 22).

import { expect, it } from 'vitest'
import { openLevel } from '../../../src/store/apply/open.ts'
import type { Command, Operation } from '../../../src/store/model/commands.ts'
import { commandVersion } from '../../../src/store/model/features.ts'
import { formatLimits } from '../../../src/store/model/limits.ts'
import type { StateMachine } from '../../../src/store/state-machine.ts'
import { Random } from '../../../src/testing/simulator/random.ts'
import { bootstrapRecord, bytes, dump, memory, TestStates, tokens } from '../../support/state-fixtures.ts'
import { transaction } from '../random-logs/logs.ts'

const token = tokens.admin.hash
const stores = [
  { name: 'default', history: 60_000 },
  { name: 'limited', maxKeys: 9, maxBytes: 2500 },
]
const lease = '1'.repeat(32)
const page = { limit: 100, maxBytes: 100_000 }
const keys = ['a', 'ab', 'b'].flatMap((prefix) => [0, 1, 2, 3].map((n) => bytes(prefix + n)))

async function drawCommand(random: Random, state: StateMachine): Promise<Command> {
  const target = () => ({ store: random.pick(['default', 'default', 'limited']), key: random.pick(keys) })
  const range = () => ({ store: target().store, prefix: bytes(random.pick(['', 'a', 'ab', 'b'])) })
  const write = () => {
    const value = Buffer.alloc(random.pick([0, 5, 300, 600]), 97 + random.below(26))
    const expiry = random.pick<{ ttl?: number | { lease: string } }>([
      {},
      {},
      { ttl: 12 },
      { ttl: { lease } },
    ])
    return { type: 'set', ...target(), value, contentType: 'text/plain', ...expiry } as const
  }
  const operation = (): Operation =>
    random.pick<() => Operation>([
      () => ({ type: 'deletePrefix', ...range() }),
      () => ({ type: random.pick(['get', 'delete'] as const), ...target() }),
      () => ({ type: 'touch', ...target(), ttl: 30 }),
      write,
    ])()
  const some = <One>(make: () => One, most: number) => Array.from({ length: 1 + random.below(most) }, make)
  const due = await state.garbage.findExpiredItems(state.time, 100)
  const fill = () => ({ token, ...transaction([], some(write, 12)) })
  return random.pick<() => Command>([
    fill,
    fill,
    () => ({ token, ...transaction([], some(operation, 6)) }),
    () => ({ ...write(), token, conditions: [] }),
    () => ({ type: 'deleteRange', token, ...range() }),
    () => ({ type: 'collectRange' }),
    () => ({ type: 'collectRange' }),
    () => ({ type: 'expire', ...due }),
    () => ({ type: 'purgeHistory', token, store: 'default', purgedKey: target().key, after: 0 }),
  ])()
}

/** Returns the results of all kinds of reads, in the current state and at one past revision. */
async function contentOf(state: StateMachine, revision: number) {
  const store = 'default'
  const at = { revision }
  const readHistory = state.reads.readHistory.bind(state)
  const changes = { type: 'changes', store, from: at, values: true, limit: 1000 } as const
  const changedKeys = { type: 'changedKeys', store, from: at, values: true, limit: 100 } as const
  const watched = { store: 1, after: at, matches: () => true, values: true }
  const reads = [
    ...stores.flatMap(({ name }) => [
      state.reads.list({ store: name, ...page }),
      state.reads.list({ store: name, ...page, limit: 2, reverse: true }),
      state.reads.getAll(name, keys),
      ...keys.map((key) => state.reads.get(name, key)),
    ]),
    readHistory({ type: 'list', store, at, ...page }),
    ...keys.map((key) => readHistory({ type: 'get', store, at, keys: [key] })),
    readHistory({ ...changes, order: 'oldest' }),
    ...keys.map((key) => readHistory({ ...changes, key, order: 'newest' })),
    readHistory(changedKeys),
    readHistory({ ...changedKeys, deleted: true }),
    readHistory({ ...changedKeys, by: 'admin' }),
    state.flush().then(() => Array.fromAsync(state.reads.historyEvents(watched, state.revision))),
    Array.fromAsync(state.copies.backup()),
  ]
  const counts = state.catalog.stores().map(({ keys, bytes }) => [keys, bytes])
  const found = await Promise.all(reads.map((read) => read.catch(String)))
  return JSON.stringify([found, counts, state.catalog.leaseUsage], (_, one) =>
    one?.type === 'Buffer'
      ? String(Buffer.from(one.data))
      : one instanceof Uint8Array
        ? String(Buffer.from(one))
        : one,
  )
}

it.each([1, 2, 3])(
  'random commands give the same reads and final rows with range tombstones as without them: seed %i',
  async (seed) => {
    await using testStates = new TestStates()
    const random = new Random(seed)
    const open = async (tombstones: number) => {
      const hasFiles = seed === 2 && tombstones > 0
      const values = { largeBytes: 256, fullBytes: 4096 }
      const level = await (hasFiles ? openLevel(await testStates.directory(), values) : memory())
      const machine = await testStates.open(level, {
        bootstrapRecord: { ...bootstrapRecord, stores, commandVersion },
        limits: { ...formatLimits, smallRangeKeys: 1, collectedKeys: 2, tombstones },
        overlayBytes: seed % 2 === 0 ? 1 : undefined,
      })
      machine.understood = commandVersion
      await machine.run({ type: 'grantLease', token, lease, ttl: 60_000 })
      return { level, machine, state: machine.state }
    }
    const withoutTombstones = await open(0)
    const withTombstones = await open(2)
    const seen = new Set<number>()
    const run = async (command: Command) =>
      expect(await withTombstones.machine.run(command)).toEqual(await withoutTombstones.machine.run(command))
    for (let left = 60; left > 0; left--) {
      await run(await drawCommand(random, withoutTombstones.state))
      seen.add(withTombstones.state.garbage.tombstoneCount)
      const revision = Math.max(0, withoutTombstones.state.revision - random.below(8))
      const found = await contentOf(withTombstones.state, revision)
      const expected = await contentOf(withoutTombstones.state, revision)
      if (found !== expected) expect(JSON.parse(found)).toEqual(JSON.parse(expected))
    }
    expect([...seen].sort()).toEqual([0, 1, 2])
    while (withTombstones.state.garbage.tombstoneCount > 0) await run({ type: 'collectRange' })
    for (const { state } of [withoutTombstones, withTombstones]) await state.flush()
    expect(await dump(withTombstones.level)).toEqual(await dump(withoutTombstones.level))
    await withTombstones.state.verifyRows()
  },
)
