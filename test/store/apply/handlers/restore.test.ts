// Tests that a backup of one state is restored into another state atomically, or not at all.

import { afterEach, beforeEach, describe, expect, it } from 'vitest'
import { decodeRows } from '../../../../src/protocol/backup.ts'
import { restoreTimeoutMs } from '../../../../src/store/apply/handlers/restore.ts'
import { decodeCommand, encodeCommand } from '../../../../src/store/commands/commands.ts'
import type { StateLevel } from '../../../../src/store/engine/level.ts'
import type { BootstrapRecord } from '../../../../src/store/model/bootstrap-record.ts'
import type { Command, RestoreStep } from '../../../../src/store/model/commands.ts'
import type { Outcome } from '../../../../src/store/model/outcomes.ts'
import { decodeBackup } from '../../../../src/store/snapshots/backup-format.ts'
import {
  backends,
  bootstrapRecord,
  bytes,
  del,
  dump,
  type Machine,
  memory,
  openSession,
  set,
  TestStates,
  tokens,
} from '../../../support/state-fixtures.ts'

const token = tokens.admin.hash
/** The target cluster's own admin token, which has the same name as the admin token in the backup. */
const ownAdmin = { ...tokens.admin, hash: 'o'.repeat(43) }
const other: BootstrapRecord = {
  ...bootstrapRecord,
  clusterId: 'f'.repeat(32),
  name: 'other',
  stores: [{ name: 'default' }, { name: 'spare' }],
  tokens: [ownAdmin, { ...tokens.cart, name: 'minted', hash: 'm'.repeat(43), mintedBy: 'admin' }],
}

const app = { type: 'app', app: 'todo', holder: { type: 'user', id: 'u1' } } as const

describe.each(backends)('a restore on $name', ({ make }) => {
  let testStates: TestStates
  let backend: { open(): Promise<StateLevel> }
  let level: StateLevel
  let source: Machine
  let target: Machine
  let parts: { readonly header: Uint8Array; readonly rows: readonly Uint8Array[]; readonly end: RestoreStep }

  beforeEach(async () => {
    testStates = new TestStates()
    source = await testStates.open(await memory())
    await source.run(
      set('gone', 'x'),
      del('gone'),
      set('a', Uint8Array.of(0, 255, 10), { contentType: 'application/x-a' }),
      set('cart/1', 'one'),
      set('cart/1', 'two'),
      { ...set('lasting', 'y'), ttl: 5_000_000 } as Command,
      set('s', 'session', { store: 'sessions' }),
      { type: 'mintToken', token, minted: { name: 'bot', hash: 'b'.repeat(43), principal: app } },
    )
    await source.run(set('k', 'of the app', { store: 'self', token: 'b'.repeat(43) }))
    parts = await partsOf(source)
    backend = await make(testStates)
    level = await backend.open()
    target = await testStates.open(level, { bootstrapRecord: other })
  })

  afterEach(async () => {
    await testStates[Symbol.asyncDispose]()
  })

  function step(one: RestoreStep, restore = 'r1', by = ownAdmin.hash): Command {
    return { type: 'restore', token: by, restore, step: one }
  }

  /** Applies all steps of the restore except the final `link`. */
  async function applyStepsBeforeLink(restore = 'r1'): Promise<void> {
    expect(await target.run(step({ type: 'begin', header: parts.header }, restore))).toEqual([
      { type: 'done' },
    ])
    for (const [at, rows] of parts.rows.entries()) {
      expect(await target.run(step({ type: 'rows', number: at + 1, rows }, restore))).toEqual([
        { type: 'done' },
      ])
    }
  }

  async function link(restore = 'r1'): Promise<Outcome | undefined> {
    const [outcome] = await target.run(step(parts.end, restore))
    return outcome
  }

  async function reopen(): Promise<void> {
    await target.state.close()
    level = await backend.open()
    target = target.on((await testStates.open(level, { bootstrapRecord: other })).state)
  }

  /** Expects that the target has only the stores and tokens of its bootstrap record. */
  function expectNothing(): void {
    expect(target.state.catalog.stores().map(({ name, keys }) => [name, keys])).toEqual([
      ['default', 0],
      ['spare', 0],
    ])
    expect(target.state.catalog.apps()).toEqual([])
    expect(target.state.catalog.tokens().map(({ name }) => name)).toEqual(['admin', 'minted'])
  }

  async function collectAll(): Promise<void> {
    for (
      let [store] = target.state.garbage.droppedStoreNumbers();
      store !== undefined;
      [store] = target.state.garbage.droppedStoreNumbers()
    ) {
      await target.run({ type: 'collect', store })
    }
  }

  it('a restored token loses its permission to download backups if a member runs an older release', async () => {
    const principal = { type: 'component', grants: [], backup: true } as const
    const minted = { name: 'backup', hash: 'c'.repeat(43), principal }
    await source.run({ type: 'mintToken', token, minted })
    parts = await partsOf(source)
    await applyStepsBeforeLink()
    const keeping = step({ ...parts.end, keepsBackupTokens: true } as RestoreStep)
    expect(decodeCommand(encodeCommand(keeping, 6))).toEqual(keeping)
    await target.run(decodeCommand(encodeCommand(keeping, 5)))
    expect(target.state.catalog.token(minted.hash)?.principal).toEqual({ type: 'component', grants: [] })
  })

  it("sends the digest of the backup's file only once every member understands it", () => {
    const released = { ...parts.end, keepsBackupTokens: true } as RestoreStep
    const link = step({ ...released, backupDigest: 'f'.repeat(32) } as RestoreStep)
    expect(decodeCommand(encodeCommand(link, 11))).toEqual(link)
    expect(encodeCommand(link, 10)).toEqual(encodeCommand(step(released), 10))
  })

  it("hides all restored data until the restore's last step, and then shows it atomically", async () => {
    await applyStepsBeforeLink()
    expectNothing()
    await reopen()
    expectNothing()
    expect(target.state.garbage.droppedStoreNumbers()).toEqual([])
    expect(await link()).toEqual({ type: 'restored', revision: source.state.revision })
    await target.state.verifyRows()
    for (const again of [false, true]) {
      if (again) await reopen()
      expect(await listing(target)).toEqual(await listing(source))
      expect(target.state.revision).toBe(source.state.revision)
      expect(target.state.catalog.stores().map(({ name, ttl, keys }) => ({ name, ttl, keys }))).toEqual([
        { name: 'spare', ttl: undefined, keys: 0 },
        { name: 'default', ttl: undefined, keys: 3 },
        { name: 'sessions', ttl: 60_000, keys: 1 },
      ])
      expect(target.state.catalog.apps()).toEqual(source.state.catalog.apps())
    }
  })

  it("imports the backup's tokens, and renames existing tokens whose names conflict", async () => {
    await applyStepsBeforeLink()
    await link()
    expect(target.state.catalog.token(token)).toEqual(tokens.admin)
    expect(target.state.catalog.token(tokens.cart.hash)).toEqual(tokens.cart)
    expect(target.state.catalog.token('b'.repeat(43))).toMatchObject({ name: 'bot', principal: app })
    expect(target.state.catalog.token(ownAdmin.hash)).toEqual({ ...ownAdmin, name: 'admin-2' })
    expect(target.state.catalog.token('m'.repeat(43))).toMatchObject({ name: 'minted', mintedBy: 'admin-2' })
  })

  it('sends watchers no events for restored keys, and discards the events from before the restore', async () => {
    const by = { token: ownAdmin.hash }
    await target.run(set('k', 'v', by), del('k', by))
    const received: unknown[] = []
    let restores = 0
    target.state.follow({
      onChanges: (events) => received.push(...events),
      onRestored: () => (restores += 1),
    })
    await applyStepsBeforeLink()
    await link()
    expect({ told: received, restores }).toEqual({ told: [], restores: 1 })
    const history = await target.state.reads.openWatchLog()
    expect(history.since).toBe(source.state.revision)
    await reopen()
    const again = await target.state.reads.openWatchLog()
    expect(again.since).toBe(source.state.revision)
  })

  it('keeps the expiry times of restored keys, and gives the first write after the restore the next revision', async () => {
    await applyStepsBeforeLink()
    await link()
    const due = await target.state.garbage.findExpiredItems(Number.MAX_SAFE_INTEGER, 10)
    expect(due.records).toHaveLength(2)
    const revision = target.state.revision + 1
    expect(await target.run(set('new', 'n'))).toMatchObject([{ type: 'set', revision, created: true }])
  })

  it('ignores a repeated step of a restore, and refuses a step that is out of order', async () => {
    await target.run(step({ type: 'begin', header: parts.header }))
    const [rows = new Uint8Array()] = parts.rows
    const lastSize = [...decodeRows(rows)].at(-1)?.bytes.length ?? 0
    expect(await target.run(step({ type: 'rows', number: 2, rows }))).toMatchObject([
      { code: 'invalid-request' },
    ])
    expect(await target.run(step({ type: 'begin', header: parts.header }))).toEqual([{ type: 'done' }])
    for (let n = 0; n < 3; n++) {
      expect(await target.run(step({ type: 'rows', number: 1, rows }))).toEqual([{ type: 'done' }])
    }
    const twice = Buffer.concat([
      rows.subarray(rows.length - lastSize),
      rows.subarray(rows.length - lastSize),
    ])
    expect(await target.run(step({ type: 'rows', number: 2, rows: twice }))).toMatchObject([
      { code: 'invalid-request' },
    ])
    expect(await link()).toMatchObject({ type: 'restored' })
    expect(await listing(target)).toEqual(await listing(source))
  })

  it('aborts a restore whose digest or row count does not match, and leaves no rows', async () => {
    await target.state.flush()
    const before = await dump(level)
    for (const wrong of [{ digest: '0'.repeat(32) }, { rows: 3 }]) {
      await applyStepsBeforeLink()
      expect(await target.run(step({ ...parts.end, ...wrong } as RestoreStep))).toEqual([
        { type: 'refused', code: 'invalid-request' },
      ])
      expectNothing()
      await collectAll()
    }
    await target.state.flush()
    const tables = (all: readonly string[]) => all.filter((row) => !/^(01|04|05)/.test(row))
    expect(tables(await dump(level))).toEqual(tables(before))
  })

  it('refuses to begin or to finish a restore while the cluster contains keys', async () => {
    await applyStepsBeforeLink()
    const by = { token: ownAdmin.hash }
    await target.run(set('k', 'v', by))
    expect(await link()).toEqual({ type: 'refused', code: 'condition-failed' })
    expect(await target.run(step({ type: 'begin', header: parts.header }, 'r2'))).toEqual([
      { type: 'refused', code: 'condition-failed' },
    ])
    await target.run(del('k', by))
    await collectAll()
    await applyStepsBeforeLink('r3')
    expect(await link('r3')).toMatchObject({ type: 'restored' })
  })

  it('runs one restore at a time, and aborts a restore that is cancelled or idle for too long', async () => {
    await applyStepsBeforeLink()
    expect(await target.run(step({ type: 'begin', header: parts.header }, 'r2'))).toEqual([
      { type: 'refused', code: 'change-in-progress' },
    ])
    expect(await target.run(step({ type: 'drop' }))).toEqual([{ type: 'done' }])
    expect(await link()).toEqual({ type: 'refused', code: 'change-in-progress' })
    await applyStepsBeforeLink('r2')
    await reopen()
    const expiresAt = target.state.garbage.restoreExpiresAt ?? 0
    expect(expiresAt).toBeGreaterThan(bootstrapRecord.bootstrappedAt + restoreTimeoutMs)
    await target.runAt(expiresAt - 1, openSession(1, ownAdmin.hash))
    expect(target.state.garbage.restoreExpiresAt).toBe(expiresAt)
    await target.runAt(expiresAt, openSession(2, ownAdmin.hash))
    expect(target.state.garbage.restoreExpiresAt).toBeUndefined()
    expect(target.state.garbage.droppedStoreNumbers().length).toBeGreaterThan(0)
    await collectAll()
    expectNothing()
  })

  it('completes a restore during which some restored keys expire, and omits those keys', async () => {
    await applyStepsBeforeLink()
    const { records } = await target.state.garbage.findExpiredItems(Number.MAX_SAFE_INTEGER, 10)
    await target.runAt(bootstrapRecord.bootstrappedAt + 100_000, { type: 'expire', records, tokens: [] })
    expect(await link()).toMatchObject({ type: 'restored' })
    expect(await target.state.reads.get('sessions', bytes('s'))).toBeUndefined()
    expect(await target.text('lasting')).toBe('y')
  })

  it('refuses a restore from a token that is not an admin', async () => {
    const begin: RestoreStep = { type: 'begin', header: parts.header }
    expect(await target.run(step(begin, 'r1', 'm'.repeat(43)))).toMatchObject([{ code: 'access-denied' }])
    expect(await target.run(step(begin, 'r1', 'nobody'))).toMatchObject([{ code: 'unauthenticated' }])
  })

  it('refuses a restore step with a malformed header or malformed rows', async () => {
    expect(await target.run(step({ type: 'begin', header: bytes('{}') }))).toMatchObject([
      { code: 'invalid-request' },
    ])
    await target.run(step({ type: 'begin', header: parts.header }))
    const [rows = new Uint8Array()] = parts.rows
    for (const wrong of [rows.subarray(1), Buffer.concat([rows, rows]), Buffer.alloc(40, 1)]) {
      expect(await target.run(step({ type: 'rows', number: 1, rows: wrong }))).toMatchObject([
        { code: 'invalid-request' },
      ])
    }
    await target.run(step({ type: 'rows', number: 1, rows }))
    expect(await link()).toMatchObject({ type: 'restored' })
  })
})

async function partsOf(machine: Machine) {
  const rows: Uint8Array[] = []
  let header: Uint8Array = new Uint8Array()
  let end: RestoreStep = { type: 'drop' }
  for await (const part of decodeBackup(machine.state.copies.backup())) {
    if (part.type === 'header') header = part.bytes
    else if (part.type === 'rows') rows.push(part.bytes)
    else end = { type: 'link', rows: part.rows, digest: part.digest }
  }
  return { header, rows, end }
}

async function listing(machine: Machine) {
  const places = ['default', 'sessions', { app: 'todo', prefix: new Uint8Array() }] as const
  const pages = places.map((store) => machine.state.reads.list({ store, limit: 100, maxBytes: 1 << 20 }))
  return (await Promise.all(pages)).map(({ items }) => items)
}
