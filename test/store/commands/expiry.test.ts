// Tests that a record is absent for every command as soon as its expiry is reached, from the first command of
// version 4 on.

import { describe, expect, it } from 'vitest'
import type { Entry } from '../../../src/raft/types.ts'
import type { Change } from '../../../src/store/model/change.ts'
import type { Command, Condition, Operation } from '../../../src/store/model/commands.ts'
import {
  batch,
  bootstrapRecord,
  bytes,
  del,
  entry,
  type Machine,
  memory,
  set,
  TestStates,
  tokens,
} from '../../support/state-fixtures.ts'
import { copyChange } from '../model-comparison.ts'
import { transaction } from '../random-logs/logs.ts'

const { bootstrappedAt } = bootstrapRecord
const admin = { token: tokens.admin.hash }
const target = { store: 'default', key: bytes('k') }
const emptyExpire: Command = { type: 'expire', records: [], tokens: [] }

function increment(delta: bigint): Command {
  return { type: 'increment', ...admin, ...target, delta, conditions: [] }
}

function setWithTtl(value: string, ttl: number, conditions: readonly Condition[] = []): Command {
  return { ...set('k', value, { conditions }), ttl } as Command
}

const touch: Command = { type: 'touch', ...admin, ...target, ttl: 1000, conditions: [] }
const range: Command = { type: 'deleteRange', ...admin, store: 'default', prefix: bytes('') }

/** Opens a state machine with exact expiry, by applying a command of version 4. */
async function openWithExactExpiry(testStates: TestStates): Promise<Machine> {
  const machine = await testStates.open(await memory(), { flushEveryMs: 0 })
  machine.understood = 4
  await machine.runAt(bootstrappedAt, emptyExpire)
  return machine
}

describe('exact expiry', () => {
  it.each<readonly [string, Command, object]>([
    ['counts as newly created by a set', set('k', 'new'), { type: 'set', created: true, changed: true }],
    ['is absent for a condition', set('k', 'new', { conditions: [{ type: 'absent' }] }), { created: true }],
    [
      'fails the condition that it exists',
      set('k', 'new', { conditions: [{ type: 'exists' }] }),
      { type: 'refused', code: 'condition-failed', revision: 0 },
    ],
    ['is incremented from 0', increment(5n), { type: 'incremented', value: 5n }],
    ['cannot be renewed', touch, { type: 'refused', code: 'no-such-key' }],
    ['is reported as absent by a delete', del('k'), { type: 'deleted', deleted: false }],
    ['is not counted by a range delete', range, { type: 'rangeDeleted', deleted: 0 }],
    [
      'is absent in a transaction',
      {
        ...admin,
        ...transaction([{ type: 'exists', exists: false, ...target }], [
          { type: 'get', ...target },
          { type: 'deletePrefix', store: 'default', prefix: bytes('') },
          { type: 'increment', ...target, delta: 1n },
        ] satisfies Operation[]),
      },
      {
        succeeded: true,
        results: [
          { type: 'get', item: undefined },
          { type: 'rangeDeleted', deleted: 0 },
          { type: 'incremented', value: 1n },
        ],
      },
    ],
  ])(
    'commands treat a record as missing from the millisecond of its expiry: the record %s',
    async (_, command, outcome) => {
      await using testStates = new TestStates()
      const machine = await openWithExactExpiry(testStates)
      await machine.runAt(bootstrappedAt, setWithTtl('7', 10))
      const [before] = await machine.runAt(bootstrappedAt + 9, { ...touch, ttl: 1 } as Command)
      expect(before).toMatchObject({ type: 'touched' })
      expect(await machine.runAt(bootstrappedAt + 10, command)).toMatchObject([outcome])
    },
  )

  it('publishes an expire event before the write that replaces an expired record, in the same revision', async () => {
    await using testStates = new TestStates()
    const machine = await openWithExactExpiry(testStates)
    const changes: Change[] = []
    machine.state.follow({
      onChanges: (some) => changes.push(...some.map(copyChange)),
    })
    await machine.runAt(bootstrappedAt, setWithTtl('old', 10))
    await machine.runAt(bootstrappedAt + 10, setWithTtl('new', 10))
    expect(changes.map(({ type, revision, n }) => [type, revision, n])).toEqual([
      ['set', 1, 1],
      ['expire', 2, 1],
      ['set', 2, 2],
    ])
    const item = await machine.state.reads.get('default', bytes('k'))
    expect(item).toMatchObject({ revision: 2, createdRevision: 2 })
    expect(machine.state.catalog.store('default')).toMatchObject({ keys: 1, bytes: 4 })
    await machine.state.flush()
    expect(await machine.state.verifyRows()).toMatchObject({ digest: machine.state.digest.digest })
  })

  it('refuses a token as soon as its expiry is reached', async () => {
    await using testStates = new TestStates()
    const machine = await openWithExactExpiry(testStates)
    const hash = 's'.repeat(43)
    const minted = { name: 'short', hash, principal: { type: 'admin' }, ttl: 10 } as const
    await machine.runAt(bootstrappedAt, { type: 'mintToken', ...admin, minted })
    expect(await machine.runAt(bootstrappedAt + 9, set('k', '', { token: hash }))).toMatchObject([
      { type: 'set' },
    ])
    const [refused] = await machine.runAt(bootstrappedAt + 10, set('k', '', { token: hash }))
    expect(refused).toEqual({ type: 'refused', code: 'unauthenticated' })
  })
})

/** Returns a log with every kind of write over an expired record, using only commands up to version 3. */
function releasedLog(): readonly Entry[] {
  const commands = [
    [setWithTtl('7', 10), set('other', 'stays')],
    [increment(1n), setWithTtl('8', 5, [{ type: 'exists' }]), touch],
    [set('k', 'v', { conditions: [{ type: 'absent' }] }), emptyExpire, del('k')],
    [setWithTtl('9', 1), { ...setWithTtl('x', 1), key: bytes('l') } as Command],
    [
      {
        ...admin,
        ...transaction([{ type: 'exists', exists: true, ...target }], [{ type: 'get', ...target }]),
      },
    ],
    [range],
  ]
  return commands.map((some, n) => {
    const numbered = some.map((command, at) => [n * 10 + at + 1, command] as const)
    return entry(n + 1, [batch(numbered)], bootstrappedAt + n * 2000)
  })
}

describe('a log that an older release has written', () => {
  it('replays writes to expired records with the same outcomes and digest as the older release (rule 23)', async () => {
    await using testStates = new TestStates()
    const machine = await testStates.open(await memory(), { flushEveryMs: 0 })
    const applied = await machine.apply(...releasedLog())
    expect(applied.map(({ outcome }) => outcome)).toMatchObject([
      { type: 'set', created: true },
      { type: 'set', created: true },
      { type: 'incremented', value: 8n },
      { type: 'set', created: false },
      { type: 'touched' },
      { type: 'refused', code: 'condition-failed' },
      { type: 'done' },
      { type: 'deleted', deleted: true },
      { type: 'set', created: true },
      { type: 'set', created: true },
      { type: 'transaction', succeeded: true },
      { type: 'rangeDeleted', deleted: 3 },
    ])
    await machine.state.flush()
    expect(machine.state.digest).toEqual({ index: 6, digest: '459783fa850477c2b468e6b6b9edb127' })
  })
})
