// Leases and quotas in the state machine: random logs against the model, and what is too large or too rare for those.

import * as fc from 'fast-check'
import { describe, expect, it } from 'vitest'
import { commandVersionOf, decodeCommand, encodeCommand } from '../../../src/store/commands/commands.ts'
import type { Command, Operation } from '../../../src/store/model/commands.ts'
import { leaseLimits } from '../../../src/store/model/leases.ts'
import { tableOf } from '../../../src/store/rows/row-keys.ts'
import { decodeBackup, decodeHeader } from '../../../src/store/snapshots/backup-format.ts'
import { consistentRows } from '../../../src/store/snapshots/consistent-rows.ts'
import { StateLoader } from '../../../src/store/snapshots/loader.ts'
import {
  backends,
  bootstrapRecord,
  bytes,
  dump,
  memory,
  rows,
  set,
  TestStates,
  tokens,
  transfer,
} from '../../support/state-fixtures.ts'
import { expectLogMatchesModel, expectMatchesModel } from '../model-comparison.ts'
import { appendReply, expiryLog, leaseLog } from './lease-logs.ts'
import { transaction } from './logs.ts'

const token = tokens.admin.hash
const lease = 'a'.repeat(32)
const grant: Command = { type: 'grantLease', token, lease, ttl: 1000 }
const leased = (key: string) => ({ ...set(key, 'v'), ttl: { lease } }) as Command & Operation
const leasedMany = (count: number, prefix = '') =>
  Array.from({ length: count }, (_, at) => leased(`${prefix}${at}`))

async function setUp(testStates: TestStates) {
  const level = await memory()
  const machine = await testStates.open(level, { flushEveryMs: 60_000 })
  await machine.runAt(bootstrapRecord.bootstrappedAt, grant)
  return { level, machine, state: machine.state }
}

describe('a random log with leases and quotas', () => {
  it.each(backends.slice(1))(
    'gives a random log with leases and quotas the same results as the reference model, on $name (rules 33, 34)',
    async ({ name, make }) => {
      const property = fc.property(leaseLog, fc.boolean(), async (written, rowsWait) => {
        await using testStates = new TestStates()
        await expectLogMatchesModel(written, await (await make(testStates)).open(), rowsWait)
      })
      await fc.assert(property, { seed: 1, numRuns: name.startsWith('LevelDB') ? 8 : 60, endOnFailure: true })
    },
  )

  it('decides conditions on an expiry as the reference model does', async () => {
    const property = fc.property(expiryLog, fc.boolean(), async (written, rowsWait) =>
      expectLogMatchesModel(written, await memory(), rowsWait),
    )
    await fc.assert(property, { seed: 1, numRuns: 30, endOnFailure: true })
  })

  it('has scripts that succeed on leased keys', async () => {
    const logs = await fc.sample(leaseLog, { seed: 1, numRuns: 60 })
    const withAppend = logs.filter(({ answers }) =>
      answers
        .flat()
        .some(
          ({ outcome }) =>
            outcome.type === 'committed' &&
            outcome.reply !== undefined &&
            Buffer.compare(outcome.reply, appendReply) === 0,
        ),
    )
    expect(withAppend.length).toBeGreaterThan(20)
  })

  it('writes the same rows on a member that continues from a snapshot', async () => {
    const property = fc.property(leaseLog, fc.nat(8), async ({ entries, model }, cut) => {
      await using testStates = new TestStates()
      const senders = await memory()
      const receivers = await memory()
      const { state: sender } = await testStates.open(senders)
      await sender.apply(entries.slice(0, cut))
      const snapshot = await sender.copies.snapshot()
      const loader = await StateLoader.open({ level: receivers, expected: snapshot })
      await transfer(snapshot, loader, 4096)
      await loader.finish()
      const { state: receiver } = await testStates.open(receivers)
      for (const state of [sender, receiver]) {
        await state.apply(entries.slice(cut))
        await expectMatchesModel(state, model)
      }
      expect(await dump(receivers)).toEqual(await dump(senders))
    })
    await fc.assert(property, { seed: 2, numRuns: 20, endOnFailure: true })
  })
})

it('encodes the commands and fields for leases and quotas in command version 7', () => {
  const target = { token, store: 'default', key: bytes('k'), conditions: [], ttl: { lease } }
  const commands: readonly Command[] = [
    grant,
    leased('k'),
    { type: 'increment', delta: 1n, strict: true, ...target },
    { type: 'touch', ...target },
    { type: 'renewLease', token, lease },
    { type: 'revokeLease', token, lease },
    { type: 'createStore', token, definition: { name: 's', ttl: 5, maxBytes: 2 ** 40 } },
    { type: 'updateStore', token, name: 's', changes: { history: 1000, maxKeys: null } },
    { type: 'updateApp', token, app: 'a', changes: { maxKeys: 1 } },
  ]
  for (const command of commands) {
    const encoded = encodeCommand(command, 6)
    expect([commandVersionOf(encoded), decodeCommand(encoded)]).toEqual([7, command])
  }
})

describe('a lease', () => {
  it('renews a lease without rewriting its keys, and removes the keys atomically when it ends (rule 34)', async () => {
    await using testStates = new TestStates()
    const { level, machine, state } = await setUp(testStates)
    await machine.run(...leasedMany(600))
    await state.flush()
    const before = new Set(await dump(level))
    await machine.runAt(bootstrapRecord.bootstrappedAt + 999, { type: 'renewLease', token, lease })
    await state.flush()
    const changed = (await dump(level)).filter((row) => !before.has(row))
    expect(changed.map((row) => tableOf(Buffer.from(row, 'hex')))).toEqual([
      'meta',
      'origins',
      'outcomes',
      'leases',
    ])

    const reads: Promise<unknown>[] = []
    state.follow({
      onChanges: () => void reads.push(state.reads.getAll('default', [bytes('0'), bytes('99')])),
    })
    await machine.runAt(bootstrapRecord.bootstrappedAt + 1998)
    expect(state.catalog.store('default')?.keys).toBe(600)
    const [outcome] = await machine.runAt(bootstrapRecord.bootstrappedAt + 1999, {
      type: 'renewLease',
      token,
      lease,
    })
    expect([outcome, state.revision]).toEqual([{ type: 'refused', code: 'no-such-lease' }, 601])
    expect(await Promise.all(reads)).toEqual(Array(5).fill([undefined, undefined]))
    expect(state.catalog.leaseUsage).toEqual({ leases: 0, keys: 0, keyBytes: 0, valueBytes: 0 })
  })

  it.each([
    ['keys of a lease', 10_000, 8],
    ['leased key bytes of a token', 2048, 4096],
  ] as const)(
    'refuses one more leased key beyond a limit, but still allows replacing a leased key: %s',
    async (field, count, length) => {
      await using testStates = new TestStates()
      const { machine } = await setUp(testStates)
      const write = (at: number) => leased(String(at).padStart(length))
      const outcomes = await machine.run(...Array.from({ length: count + 1 }, (_, at) => write(at)))
      expect(outcomes.slice(-2)).toMatchObject([
        { type: 'set' },
        { code: 'quota-exceeded', field, limit: leaseLimits[field] },
      ])
      const swap = transaction([], [write(count), { ...write(1), type: 'delete' } as Operation])
      expect(await machine.run(write(0), { ...swap, token })).toMatchObject([
        { type: 'set' },
        { succeeded: true },
      ])
    },
  )

  it("refuses a lease beyond a token's limit, and still grants leases to other tokens", async () => {
    await using testStates = new TestStates()
    const { machine } = await setUp(testStates)
    const grants = Array.from({ length: leaseLimits['leases of a token'] }, (_, at) => ({
      ...grant,
      lease: String(at).padStart(32, '0'),
    }))
    const outcomes = await machine.run(...grants, {
      ...grant,
      lease: 'b'.repeat(32),
      token: tokens.cart.hash,
    })
    expect(outcomes.slice(-3)).toMatchObject([
      { type: 'leaseGranted' },
      { field: 'leases of a token' },
      { type: 'leaseGranted' },
    ])
  })

  it.each([
    ['nothing', ['leases', 'leasedKeys', 'records']],
    ['leases', []],
    ['leasedKeys', ['leases']],
    ['records', ['leases']],
  ])(
    'salvaging a corrupt state leaves no leased key without its lease: lost table %s',
    async (lost, left) => {
      await using testStates = new TestStates()
      const { level, machine, state } = await setUp(testStates)
      await machine.run(leased('k'))
      await state.flush()
      async function* readable() {
        for (const [key, value] of await rows(level))
          if (tableOf(key) !== lost) yield { key: Buffer.from(key), value: Buffer.from(value) }
      }
      const tables: string[] = []
      for await (const { key } of consistentRows(readable())) tables.push(tableOf(key))
      expect(tables.filter((table) => /^(lease|records)/.test(table))).toEqual(left)
    },
  )
})

it('a backup omits leased keys, and its restore succeeds even if the store exceeds its quota', async () => {
  await using testStates = new TestStates()
  const { machine, state } = await setUp(testStates)
  const changes = { history: 1000, historyBytes: 4096, maxBytes: 3, maxKeys: 1 }
  await machine.run(leased('k'), set('a', 'v'), set('b', 'v'), {
    type: 'updateStore',
    token,
    name: 'default',
    changes,
  })
  const restored = await setUp(testStates)
  const expected = { ...changes, keys: 2, bytes: 4 }
  for await (const part of decodeBackup(state.copies.backup())) {
    if (part.type === 'header') expect(decodeHeader(part.bytes).stores[0]).toMatchObject(expected)
    await restored.machine.run({
      type: 'restore',
      token,
      restore: 'r',
      step:
        part.type === 'end'
          ? { ...part, type: 'link' }
          : part.type === 'rows'
            ? { type: 'rows', number: 1, rows: part.bytes }
            : { type: 'begin', header: part.bytes },
    })
  }
  expect(restored.state.catalog.store('default')).toMatchObject(expected)
})

it('the command right after a range delete can already use the quota that the delete has freed (rule 33)', async () => {
  await using testStates = new TestStates()
  const { machine, state } = await setUp(testStates)
  await machine.run(...leasedMany(1500, 'old/'), {
    type: 'updateStore',
    token,
    name: 'default',
    changes: { maxBytes: 4 },
  })
  await state.flush()
  const outcomes = await machine.run(
    { type: 'deleteRange', token, store: 'default', prefix: bytes('old/') },
    set('new', 'v'),
    set('x', ''),
  )
  expect(outcomes).toMatchObject([
    { deleted: 1500 },
    { type: 'set' },
    { code: 'quota-exceeded', field: 'maxBytes', limit: 4 },
  ])
})
