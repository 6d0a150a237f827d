// Tests the limits of tokens with quotas, which the random logs do not reach.

import { hash } from 'node:crypto'
import { expect, it } from 'vitest'
import type { Command, TokenUpdate } from '../../../src/store/model/commands.ts'
import { commandVersion } from '../../../src/store/model/features.ts'
import type { Grant } from '../../../src/store/model/tokens.ts'
import type { UserQuota } from '../../../src/store/model/user-quota.ts'
import { withMinterQuota } from '../../../src/store/tables/minter-quotas.ts'
import { TokenTable } from '../../../src/store/tables/tokens.ts'
import { bootstrapRecord, del, memory, set, TestStates, tokens } from '../../support/state-fixtures.ts'

const quota = { maxKeys: 10, maxBytes: 1000 }
const hashOf = (name: string) => (name === 'admin' ? tokens.admin.hash : hash('sha256', name, 'base64url'))
const grantsOf = (count: number): Grant[] =>
  Array.from({ length: count }, (_, n) => ({ store: 'default', access: 'read-write', prefix: `${n}/` }))
const principalOf = (grantCount: number) =>
  ({ type: 'component', grants: grantsOf(grantCount), mint: true }) as const

function mint(by: string, name: string, grantCount: number, more: { quota?: UserQuota } = {}): Command {
  const minted = { name, hash: hashOf(name), principal: principalOf(grantCount), ...more }
  return { type: 'mintToken', token: hashOf(by), minted }
}

function update(name: string, changes: TokenUpdate): Command {
  return { type: 'updateToken', token: hashOf('admin'), name, ...changes }
}

async function setUp(testStates: TestStates, version = commandVersion) {
  const machine = await testStates.open(await memory(), {
    bootstrapRecord: { ...bootstrapRecord, commandVersion: version },
  })
  return async (...commands: readonly Command[]) =>
    (await machine.run(...commands)).map((outcome) => (outcome.type === 'refused' ? outcome.field : 'ok'))
}

it('allows a token with a quota four grants that may write, however it gets them', async () => {
  await using testStates = new TestStates()
  const run = await setUp(testStates)
  expect(await run(mint('admin', 'four', 4, { quota }), mint('admin', 'five', 5))).toEqual(['ok', 'ok'])
  expect(
    await run(
      mint('admin', 'other', 5, { quota }),
      update('four', { addStores: grantsOf(5) }),
      update('four', { principal: principalOf(5) }),
      update('five', { quota }),
    ),
  ).toEqual(Array(4).fill('grants with a quota'))
  expect(await run(update('four', { addStores: [{ store: 'other', access: 'read' }] }))).toEqual(['ok'])
})

it('stops the growth of a token whose minters later get too many grants with a quota', async () => {
  await using testStates = new TestStates()
  const run = await setUp(testStates)
  const tooMany = 'grants with a quota of minters'
  const asLast = { token: hashOf('d') }
  await run(mint('admin', 'a', 4), mint('a', 'b', 4, { quota }), mint('b', 'c', 4, { quota }))
  expect(
    await run(mint('c', 'd', 4, { quota }), mint('d', 'e', 1, { quota }), set('0/a', 'v', asLast)),
  ).toEqual(['ok', tooMany, 'ok'])
  expect(
    await run(update('a', { quota }), set('0/b', 'v', asLast), set('0/a', 'w', asLast), del('0/a', asLast)),
  ).toEqual(['ok', tooMany, 'ok', 'ok'])
  expect(await run(update('d', { quota: null }), set('0/b', 'v', asLast))).toEqual(['ok', 'ok'])
})

it('adds grants up to the limit of a token', async () => {
  await using testStates = new TestStates()
  const run = await setUp(testStates)
  const oneMore = update('wide', { addStores: [{ store: 'other', access: 'read' }] })
  expect(await run(mint('admin', 'wide', 1), update('wide', { addStores: grantsOf(1000) }), oneMore)).toEqual(
    ['ok', 'ok', 'grants of a token'],
  )
})

it('does not let a long chain of minters evade a quota, and leaves a team without quotas alone', async () => {
  await using testStates = new TestStates()
  const run = await setUp(testStates)
  await run(mint('admin', 'm0', 1), ...Array.from({ length: 17 }, (_, n) => mint(`m${n}`, `m${n + 1}`, 1)))
  const writeAs = (name: string, key: string) => set(key, 'v', { token: hashOf(name) })
  expect(await run(mint('admin', 'other', 1, { quota }), writeAs('m17', '0/a'))).toEqual(['ok', 'ok'])
  await run(update('m0', { quota: { ...quota, maxKeys: 1 } }))
  expect(await run(writeAs('m16', '0/b'), writeAs('m17', '0/b'))).toEqual([
    'keys of a minter',
    'minters under a quota',
  ])
  expect(await run(update('m0', { quota: null }), writeAs('m17', '0/b'))).toEqual(['ok', 'ok'])
})

it("counts all of a login's grants as 0.8.0 does, also after its minter has split them", async () => {
  await using testStates = new TestStates()
  const run = await setUp(testStates, 11)
  const grants = [{ store: 'default', access: 'read-write' }] as const
  const principal = { type: 'component', grants, mint: true } as const
  const login = { name: 'ann', hash: hashOf('ann'), grants, ttl: 60_000, forget: 60_000 }
  const writeAsAnn = (key: string) => set(key, 'v', { token: login.hash })
  await run(
    mint('admin', 'rule', 1),
    update('rule', { principal }),
    { type: 'logIn', token: hashOf('rule'), ...login, quota: { ...quota, maxKeys: 1 } },
    update('rule', { principal: principalOf(13) }),
  )
  expect(await run(writeAsAnn('12/a'), writeAsAnn('12/b'))).toEqual(['ok', 'keys of a user'])
})

it("gives readers the same token until its minter's quota changes", () => {
  const minter = { name: 'tenant', hash: hashOf('tenant'), principal: principalOf(1), quota }
  const worker = { name: 'worker', hash: hashOf('worker'), principal: principalOf(1), mintedBy: 'tenant' }
  const read = (maxKeys: number) =>
    withMinterQuota(worker, new TokenTable([{ ...minter, quota: { ...quota, maxKeys } }, worker]))
  expect(read(10)).toBe(read(10))
  expect(read(5).minterQuota?.maxKeys).toBe(5)
})
