// Tests the parts of token commands that the reference model omits: limits, yielding and restores.

import { hash } from 'node:crypto'
import { describe, expect, it } from 'vitest'
import { runToCompletion } from '../../../../src/runtime/yielding.ts'
import { mergeTokens } from '../../../../src/store/apply/handlers/restored-tokens.ts'
import { updateToken } from '../../../../src/store/apply/handlers/token-commands.ts'
import { admissionWorkLimit } from '../../../../src/store/command-costs.ts'
import type { Command } from '../../../../src/store/model/commands.ts'
import { defaultThresholds, formatLimits, type Limits } from '../../../../src/store/model/limits.ts'
import type { Outcome } from '../../../../src/store/model/outcomes.ts'
import { noOffsets } from '../../../../src/store/model/times.ts'
import { expiryAt } from '../../../../src/store/model/token-expiry.ts'
import type { Grant, Principal, TokenRow } from '../../../../src/store/model/tokens.ts'
import { decodeBackup, decodeHeader } from '../../../../src/store/snapshots/backup-format.ts'
import { DroppedNameTable } from '../../../../src/store/tables/dropped-names.ts'
import { StoreTable } from '../../../../src/store/tables/stores.ts'
import { TokenTable } from '../../../../src/store/tables/tokens.ts'
import {
  bootstrapRecord,
  inSession,
  memory,
  openSession,
  set,
  TestStates,
  tokens,
  underKey,
} from '../../../support/state-fixtures.ts'

const admin = tokens.admin.hash
const secret = (text: string) => hash('sha256', text, 'base64url')
const grantsOf = (...prefixes: string[]): Grant[] =>
  prefixes.map((prefix) => ({ store: 'default', access: 'read-write', prefix }))
const minter = (...prefixes: string[]): Principal => ({
  type: 'component',
  grants: grantsOf(...prefixes),
  mint: true,
})
const mint = (name: string, token = admin): Command => ({
  type: 'mintToken',
  token,
  minted: { name, hash: secret(name), principal: minter('') },
})
const rotate = (name: string, key: string, overlap: number): Command => ({
  type: 'rotateToken',
  token: admin,
  name,
  hash: secret(key),
  overlap,
})
const logIn = (
  name: string,
  key: string,
  { rule = 'web', ttl = 60_000, ...more }: { rule?: string; ttl?: number; forget?: number } = {},
): Command => ({
  type: 'logIn',
  token: secret(rule),
  name,
  hash: secret(key),
  grants: grantsOf(''),
  ttl,
  ...more,
})
const summaryOf = (outcome: Outcome) =>
  outcome.type === 'refused' ? (outcome.field ?? outcome.code) : outcome.replayed ? 'replayed' : 'ok'

async function setUp(testStates: TestStates, limits: Partial<Limits> = {}, commandVersion = 9) {
  const machine = await testStates.open(await memory(), {
    bootstrapRecord: { ...bootstrapRecord, tokens: [tokens.admin], commandVersion },
    limits: { ...formatLimits, ...limits },
    // With this threshold, every command that may visit all tokens counts as expensive.
    thresholds: { ...defaultThresholds, admittedRows: 1 },
  })
  await machine.run(mint('web'))
  return {
    state: machine.state,
    run: async (...commands: readonly Command[]) => (await machine.run(...commands)).map(summaryOf),
    wait: (ms: number) => machine.runAt(machine.state.time + ms),
    valid: (...keys: string[]) =>
      keys.filter((key) => machine.state.catalog.token(secret(key)) !== undefined),
  }
}

describe('a token rotation', () => {
  it('refuses to rotate a token that has too many valid secrets, unless the rotation revokes the old secrets at once', async () => {
    await using testStates = new TestStates()
    const { run, valid } = await setUp(testStates, { tokenSecrets: 3 })
    expect(await run(...['2', '3', '4'].map((key) => rotate('web', key, 1000)))).toEqual([
      'ok',
      'ok',
      'secrets of a token',
    ])
    expect(valid('web', '2', '3', '4')).toEqual(['web', '2', '3'])
    await run(rotate('web', '5', 0))
    expect(valid('web', '2', '3', '5')).toEqual(['5'])
  })

  it('updating a token that an older release left with too many secrets drops the secrets that expire first', async () => {
    await using testStates = new TestStates()
    const { run, valid } = await setUp(testStates, { tokenSecrets: 3 }, 8)
    await run(
      rotate('web', '2', 3000),
      rotate('web', '3', 1000),
      rotate('web', '4', 2000),
      rotate('web', '5', 0),
    )
    expect(valid('web', '2', '3', '4', '5')).toEqual(['web', '2', '3', '5'])
    await run({ type: 'updateToken', token: admin, name: 'web', ttl: 'none' })
    expect(valid('web', '2', '3', '5')).toEqual(['web', '3', '5'])
  })
})

describe('a token update', () => {
  it("refuses to change a token's grants if the grants of its child tokens would then exceed their size limit", async () => {
    await using testStates = new TestStates()
    const { run, state } = await setUp(testStates, { teamGrantBytes: 1000 })
    await run(...['a', 'b', 'c', 'd', 'e', 'f', 'g', 'h'].map((name) => mint(name, secret('web'))))
    const before = state.catalog.tokens()
    const narrow = (principal: Principal) =>
      run({ type: 'updateToken', token: admin, name: 'web', principal })
    for (const prefixes of ['12', '123456789'])
      expect(await narrow(minter(...prefixes))).toEqual(['bytes of grants of a team'])
    expect(state.catalog.tokens()).toEqual(before)
    expect(await narrow(minter('1'))).toEqual(['ok'])
  })

  const row = (name: string, principal: Principal, mintedBy = 'web'): TokenRow => ({
    name,
    hash: name,
    principal,
    ...(name === mintedBy ? {} : { mintedBy }),
  })
  const decide = (rows: readonly TokenRow[], token: TokenRow, name: string, principal: Principal) =>
    runToCompletion(
      updateToken(
        { type: 'updateToken', token: token.hash, name, principal },
        {
          token,
          tokens: new TokenTable(rows),
          stores: new StoreTable([], 1),
          droppedNames: new DroppedNameTable([]),
          limits: { ...formatLimits, teamGrantBytes: 1000 },
          clusterMaxValueBytes: 1,
          commandVersion: 9,
          revision: 1,
          time: 0,
          offsets: noOffsets,
        },
      ),
    ).outcome

  it('refuses a change of grants that exceeds the size limit, in whichever order the child tokens are visited (rule 21)', () => {
    const growing = [...'abcde'].map((name) => row(name, minter('')))
    const rows = [row('web', minter('')), ...growing, row('shrinking', minter(...Array(99).fill('x')))]
    for (const order of [rows, rows.toReversed()])
      expect(summaryOf(decide(order, tokens.admin, 'web', minter(...'123456789')))).toBe(
        'bytes of grants of a team',
      )
  })

  it('refuses an update that would give a token more grants than the caller has', () => {
    const web = row('web', minter('a/'))
    const rows = [web, row('wide', minter('')), row('leaf', minter('a/'), 'wide')]
    expect(summaryOf(decide(rows, web, 'leaf', minter('b/')))).toBe('grants')
  })

  it('an update of grants finishes even if two restored tokens each name the other as their creator', () => {
    const table = new TokenTable([
      row('web', minter('b/'), 'child'),
      row('child', minter('a/1', 'b/')),
      row('leaf', minter(''), 'child'),
    ])
    const state = {
      stores: new StoreTable([], 1),
      droppedNames: new DroppedNameTable([]),
      clusterMaxValueBytes: 1,
      commandVersion: 9,
      revision: 1,
      time: 0,
      offsets: noOffsets,
    }
    runToCompletion(
      updateToken(
        { type: 'updateToken', token: admin, name: 'web', principal: minter('a/12') },
        { ...state, token: tokens.admin, tokens: table, limits: formatLimits },
      ),
    ).execute?.()
    runToCompletion(table.applyStagedChanges())
    expect(table.list().map(({ principal }) => principal)).toEqual(Array(3).fill(minter('a/12')))
  })

  it.each([0, 200])(
    'when a token loses grants, the tokens that it has created lose them too: with %i unrelated tokens',
    (others) => {
      const prefixes = ['', '', 'b/', 'b/', 'a/1', '', 'a/1']
      const table = new TokenTable([
        row('web', minter('')),
        ...prefixes.map((prefix, n) => ({ ...row(`child-${n}`, minter(prefix)), expires: 97 + n })),
        ...Array.from({ length: others }, (_, n) => row(`other-${n}`, minter(''), 'admin')),
      ])
      const state = {
        stores: new StoreTable([], 1),
        droppedNames: new DroppedNameTable([]),
        clusterMaxValueBytes: 1,
        commandVersion: 9,
        revision: 1,
        time: 0,
        offsets: noOffsets,
      }
      runToCompletion(
        updateToken(
          { type: 'updateToken', token: admin, name: 'web', principal: minter('a/'), ttl: 101 },
          { ...state, token: tokens.admin, tokens: table, limits: formatLimits },
        ),
      ).execute?.()
      runToCompletion(table.applyStagedChanges())
      const children = [...table.namesMintedBy('web')].sort().map((name) => table.byName(name))
      const kept = [['a/'], ['a/'], [], [], ['a/1'], ['a/'], ['a/1']]
      expect(children.map((child) => child?.principal)).toEqual(kept.map((own) => minter(...own)))
      expect(table.list().slice(0, 7)).toEqual(children)
      expect(prefixes.map((_, n) => table.get(`child-${n}`))).toEqual(children)
      expect(table.expiredSecrets(101, 100)).toEqual([...children, table.byName('web')])
      expect(table.expiredSecrets(1000, 100)).toHaveLength(8)
    },
  )

  it('never shows readers a partly applied update of many tokens (rule 39)', () => {
    const row = (name: string, key: string, more = {}): TokenRow => ({
      name,
      hash: key,
      principal: minter(''),
      ...more,
    })
    const table = new TokenTable([
      row('web', 'w1'),
      row('web', 'w0', { replaced: true, expires: 50 }),
      row('child', 'c1', { mintedBy: 'web', secrets: [{ hash: 'c0', expires: 50 }] }),
      row('grandchild', 'g1', { mintedBy: 'child' }),
      row('grandchild', 'g0', { mintedBy: 'child', replaced: true, expires: 50 }),
    ])
    const seen = new Set<string>()
    const observe = () => {
      const all = [...['w0', 'w1', 'c0', 'c1', 'g0', 'g1'].map((key) => table.get(key)), ...table.list()]
      seen.add(
        all
          .map((one) => (one?.principal.type === 'component' ? one.principal.grants[0]?.prefix || '*' : '?'))
          .join(''),
      )
    }
    const deciding = updateToken(
      { type: 'updateToken', token: admin, name: 'web', principal: minter('a') },
      {
        token: tokens.admin,
        tokens: table,
        stores: new StoreTable([], 1),
        droppedNames: new DroppedNameTable([]),
        clusterMaxValueBytes: 1,
        limits: formatLimits,
        commandVersion: 9,
        revision: 1,
        time: 1,
        offsets: noOffsets,
      },
    )
    let step = deciding.next()
    for (; step.done !== true; step = deciding.next()) observe()
    step.value.execute?.()
    observe()
    for (const _ of table.applyStagedChanges()) observe()
    observe()
    expect([...seen]).toEqual(['*'.repeat(12), 'a'.repeat(12)])
    expect([...table.takeDirtyRows()].filter(({ value }) => value !== undefined)).toHaveLength(3)
  })
})

describe('the cost of token commands', () => {
  it('estimates a token command as expensive if it must walk a long chain of parent and child tokens (rule 22)', async () => {
    await using testStates = new TestStates()
    const { state, run } = await setUp(testStates)
    // The loop mints a chain of tokens: web mints 0, 0 mints 1, and so on up to 65.
    for (let n = 0; n <= 65; n++) await run(mint(`${n}`, secret(n === 0 ? 'web' : `${n - 1}`)))
    const visits = (by: string, name: string) => {
      const target = { token: by === 'admin' ? admin : secret(by), name }
      const rotation = { ...target, type: 'rotateToken', hash: secret('new'), overlap: 0 } as const
      const commands = {
        update: { ...target, type: 'updateToken', ttl: 1 },
        'rotate with ttl': { ...rotation, ttl: 1 },
        rotate: rotation,
        revoke: { ...target, type: 'revokeToken' },
      } as const
      return Object.entries(commands).flatMap(([what, one]) => (state.costs.isCheap(one) ? [] : what))
    }
    const narrowing = ['update', 'rotate with ttl']
    expect([visits('admin', 'web'), visits('web', '64')]).toEqual([narrowing, narrowing])
    expect(visits('web', '65')).toEqual([...narrowing, 'rotate', 'revoke'])
    for (const leaf of [visits('admin', '65'), visits('0', '65'), visits('web', 'none')])
      expect(leaf).toEqual([])
  })

  it('counts a rotation as expensive if an older release has stored more than 64 old secrets for the token (rule 22)', async () => {
    await using testStates = new TestStates()
    const { state, run } = await setUp(testStates, {}, 8)
    const target = { token: admin, name: 'web' }
    const commands = [
      { ...target, type: 'rotateToken', hash: secret('new'), overlap: 1 },
      { ...target, type: 'revokeToken' },
    ] as const
    const visits = () => commands.map((one) => !state.costs.isCheap(one))
    for (let n = 0; n < 64; n++) await run(rotate('web', `${n}`, 60_000))
    expect(visits()).toEqual([false, false])
    await run(rotate('web', 'last', 60_000))
    expect(visits()).toEqual([true, false])
  })

  it('estimates the cost of updating a token that has child tokens from the total size of all tokens (rule 22)', async () => {
    await using testStates = new TestStates()
    const { state, run } = await setUp(testStates)
    await run(mint('child', secret('web')))
    const target = { token: admin, name: 'web' }
    const commands = [
      { ...target, type: 'updateToken', principal: minter('a') },
      { ...target, type: 'updateToken', ttl: 'none' },
      { ...target, type: 'rotateToken', hash: secret('new'), overlap: 0, ttl: 'none' },
    ] as const
    const work = Math.ceil((admissionWorkLimit * state.catalog.listBytes.tokens) / 512)
    for (const one of commands) expect((await state.costs.measure(one)).work).toBe(work)
  })

  it('includes secrets and grants in the estimated size of the token list', async () => {
    await using testStates = new TestStates()
    const { state, run } = await setUp(testStates)
    const growth = async (command: Command) => {
      const before = state.catalog.listBytes.tokens
      await run(command)
      return state.catalog.listBytes.tokens - before
    }
    const principal = minter('p'.repeat(4000))
    expect(await growth({ type: 'updateToken', token: admin, name: 'web', principal })).toBe(4000)
    expect(await growth(rotate('web', 'second', 1000))).toBeGreaterThan(4500)
  })
})

describe('a login', () => {
  const lease = '1'.repeat(32)
  const commandsUsingOwnership = (key: string): Command[] => [
    { type: 'renewLease', token: secret(key), lease },
    set('k', 'v', { token: secret(key), ...inSession(1, 1) }),
    set('k', 'v', { token: secret(key), ...underKey('once') }),
  ]

  it("keeps a user's leases, sessions and idempotency keys from one login to the next (rule 39)", async () => {
    await using testStates = new TestStates()
    const { run, wait, state } = await setUp(testStates)
    const token = secret('1')
    await run(
      logIn('ann', '1', { forget: 1000 }),
      { type: 'grantLease', token, lease, ttl: 60_000 },
      openSession(1, token),
      ...commandsUsingOwnership('1'),
    )
    for (const key of ['2', '3']) {
      await wait(900)
      expect(await run(logIn('ann', key, { forget: 1000 }), ...commandsUsingOwnership(key))).toEqual([
        'ok',
        'ok',
        'replayed',
        'replayed',
      ])
    }
    await wait(1000)
    expect(await run(logIn('ann', '4'), ...commandsUsingOwnership('4'))).toEqual([
      'ok',
      'lease',
      'session-expired',
      'ok',
    ])
    expect(state.catalog.audit({}).entries.map(({ action }) => action)).toEqual(['token-create'])
  })

  it("refuses a new user's login once too many users are logged in, but lets a logged-in user log in again", async () => {
    await using testStates = new TestStates()
    const { run } = await setUp(testStates, { ruleLogins: 2, clusterLogins: 3 })
    await run(mint('pods'))
    const pod = (name: string) => logIn(name, name, { rule: 'pods' })
    expect(
      await run(
        logIn('ann', '1'),
        logIn('bob', '2'),
        logIn('eve', '3'),
        pod('a'),
        pod('b'),
        logIn('ann', '4'),
      ),
    ).toEqual(['ok', 'ok', 'logins of a rule', 'ok', 'logins of a cluster', 'ok'])
    expect(await run({ type: 'revokeToken', token: admin, name: 'bob' }, logIn('eve', '3'))).toEqual([
      'ok',
      'ok',
    ])
  })

  it('when a login would give a token too many secrets, drops the old secret that expires first', async () => {
    await using testStates = new TestStates()
    const { run, valid, state } = await setUp(testStates, { tokenSecrets: 3 })
    const rechecked: string[] = []
    state.follow({
      onChanges: () => undefined,
      onAccessEnded: ({ tokens = [] }) => {
        for (const { secrets = [] } of tokens) rechecked.push(...secrets.map(({ hash }) => hash))
      },
    })
    await run(
      logIn('ann', '1', { ttl: 3000 }),
      logIn('ann', '2', { ttl: 2000 }),
      logIn('ann', '3', { ttl: 1000 }),
    )
    expect(valid('1', '2', '3')).toEqual(['1', '3'])
    expect(rechecked).toContain(secret('2'))
  })
})

it("a backup and restore keeps a rotated token's old secret, but drops the tokens that logins have created", async () => {
  await using testStates = new TestStates()
  const { run, state } = await setUp(testStates)
  await run(logIn('ann', '1'), rotate('web', '2', 1000))
  const { value: part } = await decodeBackup(state.copies.backup()).next()
  const backedUp = part?.type === 'header' ? decodeHeader(part.bytes).tokens : []
  expect(backedUp.map(({ name, replaced }) => `${name} ${replaced}`).sort()).toEqual([
    'admin undefined',
    'web true',
    'web undefined',
  ])

  const restored = backedUp.map(({ expires, ...token }) => ({
    ...token,
    ...(expires && expiryAt(expires, noOffsets)),
  }))
  const present = new TokenTable([
    { name: 'bob', hash: 'b', principal: minter(''), login: true, mintedBy: 'web' },
  ])
  present.replaceContentWith(
    runToCompletion(mergeTokens(restored, present, { commandVersion: 9, limits: formatLimits, revision: 5 })),
  )
  expect([present.byName('web')?.secrets?.[0]?.hash, present.byName('bob')]).toEqual([
    secret('web'),
    undefined,
  ])
  const rows = [...present.takeDirtyRows()].map(({ key, value }) => [
    Buffer.from(key).toString('utf8', 1),
    value !== undefined,
  ])
  expect(Object.fromEntries(rows)).toEqual({
    b: false,
    [admin]: true,
    [secret('web')]: false,
    [secret('2')]: true,
  })
})

it("a restore that narrows a token's permissions revokes the child tokens that now exceed them (rule 39)", () => {
  const row = (name: string, prefix: string, more: Partial<TokenRow> = {}): TokenRow => ({
    name,
    hash: name,
    principal: minter(prefix),
    ...more,
  })
  const present = new TokenTable([
    row('web', ''),
    row('within', 'a/', { mintedBy: 'web', expires: 100 }),
    row('wider', '', { mintedBy: 'web', expires: 100, secrets: [{ hash: 'earlier', expires: 50 }] }),
    row('below', 'a/', { mintedBy: 'wider', expires: 100 }),
    row('later', 'a/', { mintedBy: 'web', expires: 101 }),
  ])
  const options = { commandVersion: 9, limits: formatLimits, revision: 5 }
  present.replaceContentWith(
    runToCompletion(mergeTokens([row('web', 'a/', { expires: 100 })], present, options)),
  )
  expect(present.list().map(({ name }) => name)).toEqual(['web', 'within'])
  const removed = [...present.takeDirtyRows()].filter(({ value }) => value === undefined)
  expect(removed.map(({ key }) => Buffer.from(key).toString('utf8', 1))).toEqual(
    expect.arrayContaining(['wider', 'below', 'later']),
  )
})
