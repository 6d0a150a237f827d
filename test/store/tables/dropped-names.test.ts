// Tests that the grants on a dropped store open no later store of its name, also after a restore.

import { afterEach, describe, expect, it } from 'vitest'
import { restoreBackup } from '../../../src/node/restore/restore-backup.ts'
import { realClock } from '../../../src/runtime/clock.ts'
import type { BootstrapRecord } from '../../../src/store/model/bootstrap-record.ts'
import type { Command } from '../../../src/store/model/commands.ts'
import { asWallTime } from '../../../src/store/model/times.ts'
import { tableRange } from '../../../src/store/rows/row-keys.ts'
import {
  bootstrapRecord,
  type Machine,
  memory,
  set,
  TestStates,
  tokens,
} from '../../support/state-fixtures.ts'

const token = tokens.admin.hash
const create = (name: string) => ({ type: 'createStore', token, definition: { name } }) as const
const drop = (name: string): Command => ({ type: 'dropStore', token, name })
const revoke = (name: string): Command => ({ type: 'revokeToken', token, name })
const mint = (name: string, store: string, more = {}): Command => ({
  type: 'mintToken',
  token,
  minted: {
    name,
    hash: name.padEnd(43, '_'),
    principal: { type: 'component', grants: [{ store, access: 'read', prefix: 'a/' }] },
    ...more,
  },
})
const refusal = { type: 'refused', code: 'condition-failed', field: 'keepGrants' }
const created = { type: 'storeCreated' }

let testStates = new TestStates()
afterEach(async () => {
  await testStates[Symbol.asyncDispose]()
  testStates = new TestStates()
})

async function open(record: Partial<BootstrapRecord> = {}) {
  const level = await memory()
  const initial = { ...bootstrapRecord, commandVersion: 12, ...record }
  const machine = await testStates.open(level, { bootstrapRecord: initial })
  machine.understood = initial.commandVersion
  const rowCount = async () => {
    await machine.state.flush()
    await machine.state.verifyRows()
    return (await level.lock.read(() => level.keys(tableRange('droppedNames')).all())).length
  }
  return Object.assign(machine, { rowCount })
}

async function lastOutcome(machine: Machine, ...commands: readonly Command[]) {
  return (await machine.run(...commands)).at(-1)
}

describe('the name of a dropped store (rule 39)', () => {
  it('is refused while a token has a grant on it, unless the grants are kept', async () => {
    const machine = await open()
    expect(await lastOutcome(machine, drop('sessions'), create('sessions'))).toEqual(refusal)
    expect(await lastOutcome(machine, { ...create('sessions'), keepGrants: true })).toEqual(created)
    expect(await machine.rowCount()).toBe(0)
  })

  it('is free if no token had a grant at the drop, or if the store never existed', async () => {
    const machine = await open()
    expect(
      await lastOutcome(machine, create('shop'), drop('shop'), mint('next', 'shop'), create('shop')),
    ).toEqual(created)
    expect(await lastOutcome(machine, create('gone'))).toEqual(created)
  })

  it.each<[string, Command]>([
    ['revoked', revoke('first')],
    ['updated', { type: 'updateToken', token, name: 'first', principal: { type: 'monitor' } }],
    ['expired', { type: 'expire', records: [], tokens: ['first'.padEnd(43, '_')] }],
  ])('is forgotten when its last token is %s, so a new token may precede the next store', async (_, end) => {
    const machine = await open()
    await machine.run(
      create('shop'),
      mint('first', 'shop', { ttl: 100 }),
      mint('second', 'shop'),
      drop('shop'),
    )
    expect(await lastOutcome(machine, revoke('second'), create('shop'))).toEqual(refusal)
    expect(await machine.rowCount()).toBe(1)
    await machine.runAt(machine.state.time + (end.type === 'expire' ? 100 : 0), end)
    expect(await machine.rowCount()).toBe(0)
    expect(await lastOutcome(machine, mint('next', 'shop'), create('shop'))).toEqual(created)
  })

  it("outlasts changes that leave a grant, and ends with the minter's grant, for its tokens and logins too", async () => {
    const machine = await open()
    const grants = [{ store: 'shop', access: 'read' }] as const
    const minter = 'issuer'.padEnd(43, '_')
    const update = { type: 'updateToken', token, name: 'issuer', removeStores: [{ store: 'shop' }] } as const
    await machine.run(
      create('shop'),
      mint('issuer', 'shop', { principal: { type: 'component', mint: true, grants } }),
      drop('shop'),
    )
    const logIn = (secret: string): Command => ({
      type: 'logIn',
      token: minter,
      name: 'ann',
      hash: secret.padEnd(43, '_'),
      grants,
      ttl: 1000,
    })
    const changes: Command[] = [
      { ...update, addStores: grants },
      logIn('first'),
      logIn('second'),
      { ...mint('minted', 'shop'), token: minter } as Command,
      { type: 'rotateToken', token, name: 'issuer', hash: 'rotated'.padEnd(43, '_'), overlap: 1000 },
    ]
    for (const change of changes)
      expect(await machine.run(change, create('shop'))).toEqual([
        expect.not.objectContaining({ type: 'refused' }),
        refusal,
      ])
    expect(await machine.run(update, create('shop'))).toEqual([{ type: 'tokenUpdated' }, created])
    expect(await machine.rowCount()).toBe(0)
  })

  it("outlasts the end of a rotation's overlap, which takes the token's row out and puts it back", async () => {
    const machine = await open()
    await machine.run(create('shop'), mint('first', 'shop'), drop('shop'))
    await machine.run({
      type: 'rotateToken',
      token,
      name: 'first',
      hash: 'new'.padEnd(43, '_'),
      overlap: 100,
    })
    const hash = 'first'.padEnd(43, '_')
    await machine.runAt(machine.state.time + 100, { type: 'expire', records: [], tokens: [hash] })
    expect(await lastOutcome(machine, create('shop'))).toEqual(refusal)
  })

  it('outlasts a restart', async () => {
    const level = await memory()
    const options = { bootstrapRecord: { ...bootstrapRecord, commandVersion: 12 } }
    const before = await testStates.open(level, options)
    await before.run(drop('sessions'))
    await before.state.close()
    const { state } = await testStates.open(await level.restart(), options)
    expect(await lastOutcome(before.on(state), create('sessions'))).toEqual(refusal)
  })

  it('is not remembered below command version 12', async () => {
    const machine = await open({ commandVersion: 11 })
    expect(await lastOutcome(machine, drop('sessions'), create('sessions'))).toEqual(created)
  })
})

describe('a restore', () => {
  function restore(source: Machine, target: Machine) {
    const { catalog, reads, maxValueBytes, commandVersion: versionInForce } = target.state
    const timing = { queue: 0, forward: 0, fsync: 0, quorum: 0, apply: 0 }
    return restoreBackup(
      source.state.copies.backup(),
      { id: 'restore', token, withAdmins: true },
      {
        async execute(command) {
          const [outcome = { type: 'done' }] = await target.run(command)
          return { outcome, revision: target.state.revision, timing }
        },
        state: {
          stores: () => catalog.stores(),
          apps: () => catalog.apps(),
          list: reads.list,
          token: (hash) => catalog.token(hash),
          maxValueBytes,
          versionInForce,
        },
        clusterTime: async () => asWallTime(target.state.time),
        clock: realClock,
      },
    )
  }

  it("brings the backup's dropped names, and drops an empty store that has such a name", async () => {
    const source = await open()
    await source.run(drop('sessions'), create('new'), drop('new'))
    const target = await open({ tokens: [tokens.admin] })
    await restore(source, target)
    expect(target.state.catalog.storeNames()).toEqual(['default'])
    expect(await target.run(create('sessions'), create('new'))).toEqual([refusal, refusal])
    await target.run({ ...create('sessions'), keepGrants: true })
    expect(await lastOutcome(target, drop('sessions'), create('sessions'))).toEqual(refusal)
  })

  it("keeps the cluster's dropped names, except those of restored stores and those that lose their grants", async () => {
    const source = await open({ tokens: [tokens.admin, { ...tokens.cart, principal: { type: 'monitor' } }] })
    const target = await open()
    await target.run(
      create('new'),
      create('gone'),
      mint('reader', 'sessions'),
      ...['new', 'gone', 'sessions'].map(drop),
    )
    await restore(source, target)
    expect(await target.rowCount()).toBe(1)
    expect(await target.run(create('new'), create('gone'))).toEqual([refusal, created])
  })

  it('is refused by a held cluster if the backup has dropped names', async () => {
    const source = await open()
    await source.run(drop('sessions'))
    const target = await open({ commandVersion: 11 })
    await expect(restore(source, target)).rejects.toThrow('end --hold-upgrade')
    await source.run(revoke('cart'))
    await restore(source, target)
  })

  it('names the setting if a value exceeds the limit, and succeeds once the limit is raised', async () => {
    const source = await open({ valueBytes: 2048 })
    await source.run(set('large', 'v'.repeat(1025)))
    const target = await open()
    await expect(restore(source, target)).rejects.toMatchObject({
      code: 'value-too-large',
      limit: 1024,
      message: expect.stringContaining('raise limits.valueBytes'),
    })
    await target.run({ type: 'raiseValueLimit', valueBytes: 1025 })
    await restore(source, target)
    expect(await target.text('large')).toHaveLength(1025)
  })
})
