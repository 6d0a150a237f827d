// Tests the guarantees of single commands at their limits. The tests in `test/store/random-logs` compare all
// commands with the reference model.

import { afterEach, beforeEach, describe, expect, it } from 'vitest'
import type { Change } from '../../../src/store/model/change.ts'
import type { Command, Operation, Ttl } from '../../../src/store/model/commands.ts'
import { namespaceOf } from '../../../src/store/model/namespaces.ts'
import type { Outcome } from '../../../src/store/model/outcomes.ts'
import type { TokenDefinition } from '../../../src/store/model/tokens.ts'
import {
  bootstrapRecord,
  bytes,
  del,
  inSession,
  type Machine,
  memory,
  openSession,
  set,
  TestStates,
  tokens,
  underKey,
} from '../../support/state-fixtures.ts'
import { copyChange } from '../model-comparison.ts'
import { transaction } from '../random-logs/logs.ts'

const admin = { token: tokens.admin.hash }
const { bootstrappedAt } = bootstrapRecord

let testStates: TestStates
let machine: Machine

beforeEach(async () => {
  testStates = new TestStates()
  machine = await testStates.open(await memory(), { flushEveryMs: 0 })
})

afterEach(async () => {
  await testStates[Symbol.asyncDispose]()
})

function setWithTtl(key: string, ttl: Ttl): Command {
  return { ...set(key, 'value'), ttl } as Command
}

function touch(key: string, ttl: Ttl): Command {
  return { type: 'touch', ...admin, store: 'default', key: bytes(key), ttl, conditions: [] }
}

function increment(key: string, delta: bigint, more: object = {}): Command {
  return { type: 'increment', ...admin, store: 'default', key: bytes(key), delta, conditions: [], ...more }
}

function range(prefix: string, store = 'default'): Command {
  return { type: 'deleteRange', ...admin, store, prefix: bytes(prefix) }
}

function mint(
  name: string,
  principal: TokenDefinition['principal'],
  more: { token?: string; ttl?: number } = {},
): Command {
  const { token = tokens.admin.hash, ...rest } = more
  return { type: 'mintToken', token, minted: { name, hash: name.padEnd(43, '_'), principal, ...rest } }
}

async function expireAt(time: number): Promise<Outcome | undefined> {
  const due = await machine.state.garbage.findExpiredItems(time, 1000)
  return (await machine.runAt(time, { type: 'expire', ...due }))[0]
}

describe('a record with a TTL, under the rules of an older release', () => {
  it('an expired record stays visible until an expire command removes it (rule 23)', async () => {
    await machine.runAt(bootstrappedAt, setWithTtl('a', 10))
    await machine.runAt(bootstrappedAt + 1000, set('other', ''))
    expect(await machine.text('a')).toBe('value')
    expect(await machine.state.garbage.findExpiredItems(bootstrappedAt + 9, 10)).toEqual({
      records: [],
      tokens: [],
    })
    const { records } = await machine.state.garbage.findExpiredItems(bootstrappedAt + 10, 10)
    expect(records.map(({ key }) => Buffer.from(key).toString())).toEqual(['a'])
    await expireAt(bootstrappedAt + 1000)
    expect(await machine.text('a')).toBeUndefined()
    expect(machine.state.revision).toBe(3)
  })

  it("ignores an expire command whose log entry has a timestamp before the record's expiry (rule 23)", async () => {
    await machine.runAt(bootstrappedAt, setWithTtl('a', 10))
    const due = await machine.state.garbage.findExpiredItems(Number.MAX_SAFE_INTEGER, 10)
    await machine.runAt(bootstrappedAt + 9, { type: 'expire', ...due })
    expect(await machine.text('a')).toBe('value')
    expect(machine.state.revision).toBe(1)
  })

  it('does not expire a record that a client changed after the leader proposed its expiry (rule 23)', async () => {
    await machine.runAt(
      bootstrappedAt,
      setWithTtl('renewed', 10),
      setWithTtl('written', 10),
      setWithTtl('lasting', 10),
    )
    const due = await machine.state.garbage.findExpiredItems(bootstrappedAt + 20, 10)
    expect(due.records).toHaveLength(3)
    await machine.runAt(
      bootstrappedAt + 11,
      touch('renewed', 10),
      setWithTtl('written', 5),
      touch('lasting', 'none'),
    )
    await machine.runAt(bootstrappedAt + 20, { type: 'expire', ...due })
    expect(await machine.text('renewed')).toBe('value')
    expect(await machine.text('written')).toBe('value')
    expect(await machine.text('lasting')).toBe('value')
    await expireAt(bootstrappedAt + 21)
    expect(await machine.text('renewed')).toBeUndefined()
    expect(await machine.text('lasting')).toBe('value')
  })

  it("keeps a key's revision when only its TTL changes, and keeps its expiry on an increment", async () => {
    await machine.runAt(bootstrappedAt, { ...set('n', '1'), ttl: 100 } as Command)
    const [renewed] = await machine.runAt(bootstrappedAt + 50, touch('n', 100))
    expect(renewed).toEqual({ type: 'touched', expires: bootstrappedAt + 150 })
    expect((await machine.state.reads.get('default', bytes('n')))?.revision).toBe(1)
    await machine.runAt(bootstrappedAt + 60, increment('n', 1n, { ttl: 5 }))
    const item = await machine.state.reads.get('default', bytes('n'))
    expect(item).toMatchObject({ revision: 2, expires: bootstrappedAt + 150, contentType: 'text/plain' })
  })
})

describe('an increment', () => {
  it('increments signed 64-bit integers, and refuses non-numbers and overflow', async () => {
    const outcomes = await machine.run(
      increment('n', 2n ** 63n - 1n),
      increment('n', 1n),
      increment('n', -(2n ** 63n)),
      increment('n', -(2n ** 63n)),
      set('text', '1 '),
      increment('text', 1n),
    )
    expect(outcomes).toMatchObject([
      { type: 'incremented', value: 2n ** 63n - 1n },
      { type: 'refused', code: 'overflow' },
      { type: 'incremented', value: -1n },
      { type: 'refused', code: 'overflow' },
      { type: 'set' },
      { type: 'refused', code: 'not-a-number' },
    ])
    expect(await machine.text('n')).toBe('-1')
  })

  it('returns the same number for a retried increment', async () => {
    const again = increment('n', 5n, underKey('once'))
    const outcomes = await machine.run(again, again)
    expect(outcomes).toEqual([
      { type: 'incremented', revision: 1, value: 5n },
      { type: 'incremented', revision: 1, value: 5n, replayed: true },
    ])
  })
})

describe('a range delete', () => {
  it('deletes a range of 100,000 keys atomically, and refuses a larger range (rule 22)', async () => {
    const max = 100_000
    for (let from = 0; from < max; from += 10_000) {
      await machine.run(...Array.from({ length: 10_000 }, (_, n) => set(`r/${from + n}`, '')))
    }
    await machine.run(set('r/one more', ''), set('s', ''))
    expect(await machine.run(range('r/'))).toEqual([{ type: 'refused', code: 'range-too-large', limit: max }])
    const inside = { type: 'deletePrefix' as const, store: 'default', prefix: bytes('r/') }
    expect(await machine.run({ ...transaction([], [inside]), ...admin })).toEqual([
      { type: 'refused', code: 'range-too-large', limit: max, index: 0 },
    ])
    expect(machine.state.catalog.store('default')?.keys).toBe(max + 2)
    expect(await machine.run(del('r/one more'), range('r/'))).toMatchObject([{}, { deleted: max }])
    expect(machine.state.catalog.store('default')).toMatchObject({ keys: 1, bytes: 1 })
    expect(await machine.state.verifyRows()).toMatchObject({ rows: expect.any(Number) })
  })

  it('deletes all keys that exist in a range when the delete is applied, flushed or not (rule 22)', async () => {
    const level = await memory()
    const waiting = await testStates.open(level, { flushEveryMs: 60_000 })
    await waiting.run(set('r/disk', ''), set('r/gone', ''), set('r/changed', 'old'), set('q', ''))
    await waiting.state.flush()
    await waiting.run(del('r/gone'), set('r/changed', 'new'), set('r/waiting', ''))
    expect(await waiting.run(set('r/same entry', ''), range('r/'))).toMatchObject([{}, { deleted: 4 }])
    expect(waiting.state.catalog.store('default')).toMatchObject({ keys: 1, bytes: 1 })
    expect(await waiting.state.verifyRows()).toBeDefined()
  })
})

describe('a transaction', () => {
  it('rolls a transaction back when an operation fails, and reports the index of that operation', async () => {
    await machine.run(set('text', 'x'))
    const operations: readonly Operation[] = [
      { type: 'set', store: 'default', key: bytes('a'), value: bytes('1'), contentType: 'text/plain' },
      { type: 'delete', store: 'default', key: bytes('text') },
      { type: 'increment', store: 'default', key: bytes('a'), delta: 2n ** 63n - 1n },
    ]
    expect(await machine.run({ ...transaction([], operations), ...admin })).toEqual([
      { type: 'refused', code: 'overflow', index: 2 },
    ])
    expect(await machine.text('a')).toBeUndefined()
    expect(await machine.text('text')).toBe('x')
    expect(machine.state.revision).toBe(1)
  })

  it('refuses a transaction that reads more than 128 MiB of values (rule 22)', async () => {
    const large = 4 * 1024 * 1024
    const withLargeValues = { ...bootstrapRecord, valueBytes: large }
    machine = await testStates.open(await memory(), { bootstrapRecord: withLargeValues })
    const names = Array.from({ length: 33 }, (_, n) => `k${String(n).padStart(2, '0')}`)
    const value = Buffer.alloc(large)
    for (const name of names) await machine.run(set(name, value))
    const all = (type: 'get' | 'head') =>
      names.map((name) => ({ type, store: 'default', key: bytes(name) }) as const)
    const limit = 128 * 1024 * 1024
    const touched: Operation[] = names.map((name) => ({
      type: 'touch',
      store: 'default',
      key: bytes(name),
      ttl: 1,
    }))
    const twice = [...all('get').slice(0, 17), ...all('get').slice(0, 17)]
    const [gets, heads, touches, repeated] = await machine.run(
      { ...transaction([], all('get')), ...admin },
      { ...transaction([], all('head')), ...admin },
      { ...transaction([], touched), ...admin },
      { ...transaction([], twice), ...admin },
    )
    expect(gets).toMatchObject({ type: 'refused', code: 'result-too-large', limit, index: 32 })
    expect(heads).toMatchObject({ type: 'transaction', succeeded: true })
    expect(touches).toMatchObject({ type: 'refused', code: 'result-too-large', index: 32 })
    expect(repeated).toMatchObject({ type: 'refused', code: 'result-too-large', index: 32 })
  })

  it('answers a retried transaction with its first outcome, but without the items that it read (rule 18)', async () => {
    await machine.run(set('a', 'x'))
    const get = { type: 'get', store: 'default', key: bytes('a') } as const
    const counting = { type: 'increment', store: 'default', key: bytes('n'), delta: 1n } as const
    const again = { ...transaction([], [get, counting]), ...admin, ...underKey('once') }
    const [first, second] = await machine.run(again, again)
    expect(first).toMatchObject({ results: [{ type: 'get', item: { revision: 1 } }, { value: 1n }] })
    expect(second).toEqual({
      type: 'transaction',
      revision: 2,
      succeeded: true,
      results: [
        { type: 'recalled', found: true, revision: 1 },
        { type: 'incremented', value: 1n },
      ],
      replayed: true,
    })
  })

  it('refuses a transaction once the results that its session stores for retries exceed 1 MiB (rule 18)', async () => {
    machine = await testStates.open(await memory(), { flushEveryMs: 60_000 })
    await machine.run(openSession(1))
    const get = { type: 'get', store: 'default', key: bytes('absent') } as const
    const many: readonly Operation[] = new Array(1000).fill(get)
    let refused: Outcome | undefined
    let seq = 0
    while (refused === undefined) {
      seq += 1
      const [outcome] = await machine.run({ ...transaction([], many), ...admin, ...inSession(1, seq) })
      if (outcome?.type === 'refused') refused = outcome
    }
    expect(refused).toEqual({
      type: 'refused',
      code: 'overloaded',
      limit: 1024 * 1024,
      field: 'bytes of outcomes of a session',
    })
    expect(seq).toBe(132)
    expect(await machine.run({ ...transaction([], many), ...admin, ...inSession(1, seq, 50) })).toMatchObject(
      [{ type: 'transaction' }],
    )
  })
})

describe('a dropped store', () => {
  it('hides a dropped store at once, and removes its records a thousand at a time (rule 22)', async () => {
    const create: Command = { type: 'createStore', ...admin, definition: { name: 'many' } }
    const drop: Command = { type: 'dropStore', ...admin, name: 'many' }
    const writes = Array.from({ length: 2500 }, (_, n) => ({
      ...set(`k${n}`, 'v', { store: 'many' }),
      ttl: 1_000_000,
    }))
    await machine.run(create, ...(writes as Command[]))
    await machine.run(drop, create, set('k1', 'anew', { store: 'many' }))
    const [first] = machine.state.garbage.droppedStoreNumbers()
    expect(machine.state.catalog.store('many')).toMatchObject({ keys: 1, number: 4 })
    expect(first).toBe(3)
    for (const left of [[3], [3], []]) {
      await machine.run({ type: 'collect', store: 3 })
      expect(machine.state.garbage.droppedStoreNumbers()).toEqual(left)
    }
    expect(await machine.text('k1', 'many')).toBe('anew')
    expect(await machine.state.garbage.findExpiredItems(Number.MAX_SAFE_INTEGER, 10)).toEqual({
      records: [],
      tokens: [],
    })
    expect(await machine.state.verifyRows()).toBeDefined()
  })

  it('keeps a dropped store readable for reads that were opened before the drop', async () => {
    await machine.run(set('a', '1', { store: 'sessions' }), set('b', '2', { store: 'sessions' }))
    const ranges = [{ store: 'sessions' }]
    const reads = [
      await machine.state.reads.openRead(ranges, { limit: 10, maxBytes: 1000 }),
      await machine.state.reads.openRead(ranges, { limit: 1, maxBytes: 1000 }),
    ]
    await machine.run({ type: 'dropStore', ...admin, name: 'sessions' })
    await machine.run({ type: 'collect', store: 2 })
    for (const read of reads) {
      const names: string[] = []
      for await (const items of read.pages())
        names.push(...items.map(({ key }) => Buffer.from(key).toString()))
      expect(names).toEqual(['a', 'b'])
      await read.close()
    }
    expect(machine.state.catalog.store('sessions')).toBeUndefined()
  })
})

describe('a token', () => {
  it('refuses to revoke an admin token unless another permanent admin token exists', async () => {
    const revoke: Command = { type: 'revokeToken', ...admin, name: 'admin' }
    const refused = { type: 'refused', code: 'access-denied' }
    expect(await machine.run(revoke, mint('short', { type: 'admin' }, { ttl: 1000 }), revoke)).toEqual([
      refused,
      { type: 'tokenMinted' },
      refused,
    ])
    expect(await machine.run(mint('long', { type: 'admin' }), revoke)).toMatchObject([
      {},
      { type: 'tokenRevoked' },
    ])
    expect(await machine.run(set('a', ''))).toEqual([{ type: 'refused', code: 'unauthenticated' }])
  })

  it('accepts the old secret of a token during the overlap of a rotation', async () => {
    const rotate: Command = {
      type: 'rotateToken',
      ...admin,
      name: 'cart',
      hash: 'n'.repeat(43),
      overlap: 100,
    }
    const write = (token: string) => set('cart/1', '', { token })
    const [rotated] = await machine.runAt(bootstrappedAt + 10, rotate)
    expect(rotated).toEqual({ type: 'tokenRotated', expires: bootstrappedAt + 110 })
    expect(await machine.run(write(tokens.cart.hash), write('n'.repeat(43)))).toMatchObject([
      { type: 'set' },
      { type: 'set' },
    ])
    await expireAt(bootstrappedAt + 110)
    expect(await machine.run(write(tokens.cart.hash), write('n'.repeat(43)))).toMatchObject([
      { code: 'unauthenticated' },
      { type: 'set' },
    ])
  })

  it("a token that another token has created cannot exceed its creator's grants, and is revoked with its creator", async () => {
    const token = tokens.minter.hash
    const grant = (store: string, prefix?: string) =>
      ({
        type: 'component',
        grants: [{ store, access: 'read-write', ...(prefix === undefined ? {} : { prefix }) }],
        mint: true,
      }) as const
    const denied = { type: 'refused', code: 'access-denied' }
    expect(
      await machine.run(
        mint('whole', grant('default'), { token }),
        mint('wider', grant('default', 'car'), { token }),
        mint('other', grant('sessions'), { token }),
        mint('admin-2', { type: 'admin' }, { token }),
        mint('child', grant('default', 'cart/'), { token }),
        mint('grandchild', grant('default', 'cart/1'), { token: 'child'.padEnd(43, '_') }),
      ),
    ).toEqual([denied, denied, denied, denied, { type: 'tokenMinted' }, { type: 'tokenMinted' }])
    expect(
      await machine.run(
        { type: 'revokeToken', token, name: 'cart' },
        { type: 'revokeToken', token, name: 'nobody' },
        { type: 'revokeToken', ...admin, name: 'minter' },
      ),
    ).toEqual([denied, denied, { type: 'tokenRevoked' }])
    expect(machine.state.catalog.tokens().map(({ name }) => name)).toEqual(['admin', 'cart', 'monitor'])
  })

  it("limits an app's token to its user's keys, and revokes the token when the app is removed", async () => {
    const holder = (id: string) => ({ type: 'app', app: 'poll', holder: { type: 'user', id } }) as const
    await machine.run(mint('one', holder('u')), mint('two', holder('u1')))
    const [one, two] = ['one', 'two'].map((name) => ({ token: name.padEnd(43, '_'), store: 'self' }))
    const outcomes = await machine.run(
      set('k', 'of one', one),
      set('k', 'of two', two),
      set('k', '', { store: 'app:poll' }),
      set('k', '', { ...one, store: 'default' }),
    )
    expect(outcomes).toMatchObject([
      { created: true },
      { created: true },
      { code: 'no-such-store' },
      { code: 'access-denied' },
    ])
    const own = namespaceOf(holder('u1'), 'self')
    const page = await machine.state.reads.list({ store: own, limit: 10, maxBytes: 1000 })
    expect(
      page.items.map(({ key, value }) => [Buffer.from(key).toString(), Buffer.from(value).toString()]),
    ).toEqual([['k', 'of two']])
    expect(machine.state.catalog.apps()).toMatchObject([{ id: 'poll', keys: 2 }])
    expect(await machine.run({ type: 'removeApp', ...admin, app: 'poll' })).toEqual([{ type: 'appRemoved' }])
    expect(await machine.run(set('k', '', one))).toEqual([{ type: 'refused', code: 'unauthenticated' }])
    expect(machine.state.catalog.apps()).toEqual([])
    expect(machine.state.garbage.droppedStoreNumbers()).toEqual([3])
  })
})

describe('the change feed', () => {
  it('publishes each changed key with its revision and its position within that revision', async () => {
    const received: Change[] = []
    const watched = await testStates.open(await memory(), { flushEveryMs: 60_000 })
    watched.state.follow({
      onChanges: (changes) => received.push(...changes.map(copyChange)),
    })
    const write = (name: string) =>
      ({ type: 'set', store: 'default', key: bytes(name), value: bytes(''), contentType: 'a/b' }) as const
    await watched.run(
      set('a', ''),
      touch('a', 10),
      del('absent'),
      { ...transaction([], [write('b'), write('a'), write('b')]), ...admin },
      range(''),
    )
    expect(
      received.map(({ revision, n, type, key: name }) => `${revision}.${n} ${type} ${Buffer.from(name)}`),
    ).toEqual(['1.1 set a', '3.1 set b', '3.2 set a', '4.1 delete a', '4.2 delete b'])
    expect(await watched.state.verifyRows()).toBeDefined()
  })
})
