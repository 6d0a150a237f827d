// Tests the stored audit log: its row format, which tokens may add entries, and which entries a flood can
// evict.

import { describe, expect, it } from 'vitest'
import { formatDetails } from '../../../src/protocol/audit.ts'
import { realClock } from '../../../src/runtime/clock.ts'
import { encodeValidated } from '../../../src/store/commands/validation.ts'
import type { AuditReport } from '../../../src/store/model/audit.ts'
import type { Command } from '../../../src/store/model/commands.ts'
import { formatLimits } from '../../../src/store/model/limits.ts'
import { ListingDigest } from '../../../src/store/model/scripts.ts'
import { sealSize } from '../../../src/store/rows/record.ts'
import { tableRange } from '../../../src/store/rows/row-keys.ts'
import { reassignCluster } from '../../../src/store/snapshots/reassign-cluster.ts'
import { AuditTable } from '../../../src/store/tables/audit.ts'
import { MemoryState } from '../../../src/testing/simulator/storage/memory-state.ts'
import {
  batch,
  bootstrapRecord,
  bytes,
  entry,
  set,
  TestStates,
  tokens,
  underKey,
} from '../../support/state-fixtures.ts'

const current = { bootstrapRecord: { ...bootstrapRecord, commandVersion: 7 } }
const token = tokens.admin.hash
const hashOf = (name: string) => name.padEnd(43, '_')

const deleteRange = (prefix: string, by = token) =>
  ({ type: 'deleteRange', token: by, store: 'default', prefix: bytes(prefix) }) as const
const report = (by: string, fields: Partial<AuditReport>): Command => ({
  type: 'audit',
  token: by,
  report: { action: 'backup', details: {}, ...fields },
})
const mint = (name: string, by: string): Command => ({
  type: 'mintToken',
  token: by,
  minted: { name, hash: hashOf(name), principal: tokens.minter.principal },
})

describe('the audit log (rule 35)', () => {
  it("records a lease revocation with the revision that deletes the lease's keys", async () => {
    await using testStates = new TestStates()
    const machine = await testStates.open(new MemoryState(), {
      bootstrapRecord: { ...bootstrapRecord, commandVersion: 9 },
    })
    const lease = 'a'.repeat(32)
    const owner = tokens.cart.hash
    await machine.run({ type: 'grantLease', token: owner, lease, ttl: 60_000 })
    await machine.run({ ...set('cart/1', 'v', { token: owner }), ttl: { lease } } as Command)
    const before = machine.state.revision
    await machine.run({ type: 'revokeLease', token, lease })
    expect(machine.state.revision).toBe(before + 1)
    expect(machine.state.catalog.audit({}).entries).toMatchObject([
      { action: 'lease-revoke', revision: before + 1 },
    ])
  })

  it.each([
    { owner: 'admin', keys: ['cart/1'], commandVersion: 12, entryCount: 1 },
    { owner: 'admin', keys: ['cart/1'], commandVersion: 11, entryCount: 0 },
    { owner: 'admin', keys: [], commandVersion: 12, entryCount: 0 },
    { owner: 'cart', keys: ['cart/1'], commandVersion: 12, entryCount: 0 },
  ] as const)(
    'has $entryCount entries if $owner revokes its own lease with the keys $keys in version $commandVersion',
    async ({ owner, keys, commandVersion, entryCount }) => {
      await using testStates = new TestStates()
      const machine = await testStates.open(new MemoryState(), {
        bootstrapRecord: { ...bootstrapRecord, commandVersion },
      })
      const lease = 'a'.repeat(32)
      const token = tokens[owner].hash
      await machine.run({ type: 'grantLease', token, lease, ttl: 60_000 })
      for (const key of keys) await machine.run({ ...set(key, 'v', { token }), ttl: { lease } } as Command)
      await machine.run({ type: 'revokeLease', token, lease })
      expect(machine.state.catalog.audit({}).entries).toMatchObject(
        Array(entryCount).fill({ action: 'lease-revoke', details: { lease, owner, deleted: 1 } }),
      )
    },
  )

  it("counts only routine deletes against a token's account of deletes, which is part of the row", async () => {
    await using testStates = new TestStates()
    const level = new MemoryState()
    const machine = await testStates.open(level, {
      bootstrapRecord: { ...bootstrapRecord, commandVersion: 12 },
    })
    for (const owner of [token, tokens.cart.hash]) {
      const lease = 'a'.repeat(32)
      await machine.run({ type: 'grantLease', token: owner, lease, ttl: 60_000 })
      await machine.run({ ...set('cart/1', 'v', { token: owner }), ttl: { lease } } as Command)
      await machine.run({ type: 'revokeLease', token, lease })
    }
    const key = bytes('k')
    const listing = new ListingDigest()
    listing.add(key)
    await machine.run(set('k', 'v'))
    await machine.run({
      type: 'writeSet',
      token,
      store: 'default',
      expected: [{ type: 'listing', key, digest: listing.finish() }],
      steps: [[{ type: 'delete', key }]],
      reply: bytes(''),
    })
    await machine.state.flush()
    const rows = await level.values(tableRange('audit')).all()
    expect(rows.map((row) => JSON.parse(Buffer.from(row).toString('utf8', sealSize)))).toMatchObject([
      { action: 'lease-revoke', account: 'deletes token admin' },
      { action: 'lease-revoke', account: 'actions token admin' },
      { action: 'bulk-delete', account: 'deletes token admin' },
    ])
  })

  it('keeps the row format of audit entries, because members compare the rows', async () => {
    await using testStates = new TestStates()
    const level = new MemoryState()
    const machine = await testStates.open(level, current)
    const holder = { type: 'user', id: 'ann' } as const
    await machine.run(
      set('a/1', 'a value'),
      deleteRange('a/'),
      { type: 'createStore', token, definition: { name: 'new', ttl: 60_000, maxKeys: 5 } },
      { type: 'updateStore', token, name: 'new', changes: { history: 86_400_000, maxKeys: null } },
      { type: 'dropStore', token, name: 'new' },
      mint('child', tokens.minter.hash),
      { type: 'rotateToken', token, name: 'child', hash: hashOf('next'), overlap: 1000 },
      {
        type: 'mintToken',
        token,
        minted: {
          name: 'ann',
          hash: hashOf('ann'),
          ttl: 5000,
          principal: { type: 'app', app: 'todo', holder },
        },
      },
      { ...deleteRange('', hashOf('ann')), store: 'self', start: bytes('a\nb') },
      { type: 'updateApp', token, app: 'todo', changes: { maxBytes: 9 } },
      { type: 'removeApp', token, app: 'todo' },
      {
        type: 'mintToken',
        token,
        minted: { name: 'second', hash: hashOf('second'), principal: { type: 'admin' } },
      },
      { type: 'revokeToken', token, name: 'admin' },
    )
    const lines = machine.state.catalog
      .audit({})
      .entries.map((one) =>
        `${one.token} ${one.action} ${one.store ?? '-'} ${formatDetails(one.details)}`.trim(),
      )
    expect(lines.reverse()).toEqual([
      'admin range-delete default prefix=a/ deleted=1',
      'admin store-create new ttl=1m maxKeys=5',
      'admin store-update new history=1d maxKeys=none',
      'admin store-drop new',
      'minter token-create - name=child type=component grants=default:read-write:cart,new:read-write mint=true',
      'admin token-rotate - name=child overlap=1s',
      'admin token-create - name=ann type=app app=todo user=ann ttl=5s',
      'ann range-delete self prefix="" start="a\\nb" deleted=0 app=todo user=ann',
      'admin app-update - app=todo maxBytes=9',
      'admin app-remove - app=todo',
      'admin token-create - name=second type=admin',
      'admin token-revoke - name=admin',
    ])
    await machine.state.flush()
    const [first] = await level.values({ ...tableRange('audit'), limit: 1 }).all()
    expect(Buffer.from(first ?? []).toString('utf8', sealSize)).toBe(
      '{"id":1,"time":1000001,"revision":2,"token":"admin","action":"range-delete","store":"default",' +
        '"details":{"prefix":"a/","deleted":1},"pool":"admin","account":"deletes token admin"}',
    )
  })

  it('keeps the audit log through a disaster recovery', async () => {
    await using testStates = new TestStates()
    const level = new MemoryState()
    const machine = await testStates.open(level, current)
    await machine.run(deleteRange('a'))
    await machine.state.close()
    const recovered = { ...current.bootstrapRecord, clusterId: 'f'.repeat(32) }
    const restarted = await level.restart()
    await reassignCluster(restarted, recovered, realClock)
    const { state } = await testStates.open(restarted, { bootstrapRecord: recovered })
    await state.verifyRows()
    expect(state.catalog.audit({}).entries).toHaveLength(1)
  })

  it('records a retried command once, and a refused command never', async () => {
    await using testStates = new TestStates()
    const { state } = await testStates.open(new MemoryState(), current)
    const retried = { ...deleteRange('a'), ...underKey('k') }
    await state.apply([
      entry(1, [batch([[1, retried]])]),
      entry(2, [batch([[1, retried]])]),
      entry(3, [batch([[2, retried]])]),
      entry(4, [batch([[3, deleteRange('a', tokens.cart.hash)]])]),
    ])
    expect(state.catalog.audit({}).entries).toHaveLength(1)
  })

  it('stores no audit entry while a member runs an older release, but still returns the entry for logging', async () => {
    await using testStates = new TestStates()
    const { state } = await testStates.open(new MemoryState())
    const [applied] = await state.apply([entry(1, [batch([[1, deleteRange('a')]])])])
    expect(applied?.audit).toMatchObject([{ token: 'admin', action: 'range-delete' }])
    expect(state.catalog.audit({})).toEqual({ entries: [], recording: false })
  })

  it('lets a token add an action to the audit log only if the token may perform that action', async () => {
    await using testStates = new TestStates()
    const machine = await testStates.open(new MemoryState(), current)
    const revert = (prefix: string) =>
      ({ action: 'revert', range: { store: 'default', prefix: bytes(prefix) } }) as const
    const reports: Partial<AuditReport>[] = [
      {},
      { action: 'member-remove' },
      { action: 'revert' },
      revert(''),
      revert('cart/'),
    ]
    const outcomes = await machine.run(...reports.map((one) => report(tokens.cart.hash, one)))
    expect(outcomes.map(({ type }) => type)).toEqual(['refused', 'refused', 'refused', 'refused', 'done'])
    expect(machine.state.catalog.audit({}).entries).toMatchObject([
      { token: 'cart', details: { prefix: 'cart/' } },
    ])
    for (const malformed of [
      { action: 'store-drop' },
      { details: { prefix: '' } },
      { details: { to: Number.NaN } },
    ])
      expect(encodeValidated(report(token, malformed as AuditReport), 7)).toMatchObject({
        code: 'invalid-request',
      })
  })

  it('a token that floods the audit log through its child tokens evicts no entries of other tokens', async () => {
    await using testStates = new TestStates()
    const level = new MemoryState()
    let machine = await testStates.open(level, current)
    const children = ['c1', 'c2', 'c3', 'c4', 'c5']
    await machine.run(
      deleteRange('a'),
      deleteRange('cart/', tokens.cart.hash),
      ...children.map((name) => mint(name, tokens.minter.hash)),
    )
    // Each control character takes six bytes in JSON.
    const long = `cart${'\u0001'.repeat(4000)}`
    const flood = children.flatMap((name) =>
      Array.from({ length: 25 }, () => ({
        ...deleteRange(long, hashOf(name)),
        start: bytes(long),
        end: bytes(long),
      })),
    )
    await machine.run(...flood)
    await machine.state.close()
    const restarted = await level.restart()
    machine = machine.on((await testStates.open(restarted, current)).state)
    await machine.run(...flood)
    await machine.state.flush()
    expect(machine.state.catalog.audit({ before: 100 }).entries.map(({ id }) => id)).toEqual([
      7, 6, 5, 4, 3, 2, 1,
    ])
    expect(machine.state.catalog.audit({ limit: 1 })).toMatchObject({
      entries: [{ id: 257, details: { tokenMintedBy: 'minter' } }],
      next: 257,
    })
    const rows = await restarted.values(tableRange('audit')).all()
    expect(Buffer.concat(rows.slice(7)).length).toBeLessThanOrEqual(formatLimits.auditAccountBytes)
    expect(await machine.state.verifyRows()).toMatchObject(machine.state.digest)
  })

  it('keeps the audit entries of admins however many entries other tokens add', () => {
    const table = new AuditTable(formatLimits)
    const record = { time: 1, revision: 1, token: 'admin', action: 'revert', details: {}, account: 'admin' }
    table.add({ ...record, pool: 'admin' })
    for (let n = 0; n < 1000; n++)
      table.add({
        ...record,
        token: 'other',
        details: { text: 'x'.repeat(4000) },
        pool: 'other',
        account: `${n}`,
      })
    expect(table.page({ by: 'admin' }).entries).toHaveLength(1)
    const rows = table.takeDirtyRows().slice(1)
    expect(rows.reduce((sum, { value }) => sum + (value?.length ?? 0), 0)).toBeLessThanOrEqual(
      formatLimits.auditPoolBytes,
    )
  })
})
