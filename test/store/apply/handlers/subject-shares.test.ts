// Tests how much of its team's limits one subject of a login rule can use (rule 39).

import { hash } from 'node:crypto'
import { expect, it } from 'vitest'
import { canGrowState } from '../../../../src/store/commands/commands.ts'
import type { Command } from '../../../../src/store/model/commands.ts'
import { formatLimits, type Limits } from '../../../../src/store/model/limits.ts'
import type { Outcome } from '../../../../src/store/model/outcomes.ts'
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
const grants = [{ store: 'default', access: 'read-write' }] as const
const secret = (text: string): string => hash('sha256', text, 'base64url')
const leaseId = (n: number): string => String(n).padStart(32, '0')

/**
 * With these limits, a share of one tenth allows 2 leases, 3 leased keys with 8 bytes of keys and 100 bytes
 * of values, 2 sessions and 2 idempotency keys.
 */
const limits: Limits = {
  ...formatLimits,
  teamSessionBytes: 11_500,
  teamIdempotencyKeys: 20,
  leases: {
    ...formatLimits.leases,
    'leases of a token': 20,
    'leased keys of a token': 30,
    'leased key bytes of a token': 80,
    'leased value bytes of a token': 1000,
  },
}

function mint(name: string, token = admin): Command {
  return {
    type: 'mintToken',
    token,
    minted: { name, hash: secret(name), principal: { type: 'component', grants, mint: true } },
  }
}

/**
 * Builds a login with this secret. The subject's name is the secret without its last digit, so `ann2` logs in
 * as `ann`.
 */
function logIn(key: string, more: object = { share: 100 }): Command {
  const name = key.replace(/\d$/, '')
  return { type: 'logIn', token: secret('users'), name, hash: secret(key), grants, ttl: 60_000, ...more }
}

function grantLease(by: string, n: number): Command {
  return { type: 'grantLease', token: secret(by), lease: leaseId(n), ttl: 3_600_000 }
}

function write(
  by: string,
  key: string,
  { bytes = 0, ...more }: { readonly bytes?: number; readonly [name: string]: unknown },
): Command {
  return { ...set(key, 'v'.repeat(bytes), { token: secret(by) }), ...more } as Command
}

function leasedTo(n: number): { readonly ttl: { readonly lease: string } } {
  return { ttl: { lease: leaseId(n) } }
}

function summaryOf(outcome: Outcome): string {
  return outcome.type === 'refused' ? (outcome.field ?? outcome.code) : 'ok'
}

async function setUp(testStates: TestStates) {
  const options = {
    bootstrapRecord: { ...bootstrapRecord, tokens: [tokens.admin], commandVersion: 9 },
    limits,
  }
  let level = await memory()
  let machine = await testStates.open(level, options)
  await machine.run(mint('users'))
  return {
    state: () => machine.state,
    run: async (...commands: readonly Command[]) => (await machine.run(...commands)).map(summaryOf),
    wait: (ms: number) => machine.runAt(machine.state.time + ms),
    restart: async () => {
      await machine.state.close()
      level = await level.restart()
      machine = machine.on((await testStates.open(level, options)).state)
    },
  }
}

it("refuses leases and leased keys beyond a logged-in user's own limits, without affecting other users", async () => {
  await using testStates = new TestStates()
  const { run } = await setUp(testStates)
  await run(logIn('ann1'), logIn('bob1'), grantLease('ann1', 1), grantLease('ann1', 2), grantLease('bob1', 9))
  await run(write('ann1', 'a1', { ...leasedTo(1), bytes: 100 }), write('ann1', 'a2', leasedTo(2)))
  expect(
    await run(
      grantLease('ann1', 3),
      write('ann1', 'a3', { ...leasedTo(2), bytes: 1 }),
      write('ann1', 'a3456', leasedTo(2)),
      write('ann1', 'a345', leasedTo(2)),
      write('ann1', 'a', leasedTo(2)),
      write('bob1', 'b1', { ...leasedTo(9), bytes: 100 }),
    ),
  ).toEqual([
    'leases of a subject',
    'leased value bytes of a subject',
    'leased key bytes of a subject',
    'ok',
    'leased keys of a subject',
    'ok',
  ])
  const revoke: Command = { type: 'revokeLease', token: secret('ann1'), lease: leaseId(1) }
  expect(
    await run(revoke, grantLease('ann1', 3), write('ann1', 'a', { ...leasedTo(3), bytes: 100 })),
  ).toEqual(['ok', 'ok', 'ok'])
})

it("refuses sessions and idempotency keys beyond a logged-in user's own limits", async () => {
  await using testStates = new TestStates()
  const { run, wait } = await setUp(testStates)
  const sessions = (by: string, first: number) => [0, 1, 2].map((n) => openSession(first + n, secret(by)))
  const keys = (by: string) => ['x', 'y', 'z'].map((key) => write(by, 'k', underKey(key)))
  const untilFull = [
    'ok',
    'ok',
    'bytes of sessions of a subject',
    'ok',
    'ok',
    'idempotency keys of a subject',
  ]
  await run(logIn('ann1'), logIn('bob1'))
  expect(await run(...sessions('ann1', 0), ...keys('ann1'))).toEqual(untilFull)
  expect(await run(...sessions('bob1', 3), ...keys('bob1'))).toEqual(untilFull)
  // A session's outcomes count against the share too, until the client acknowledges them.
  const writes = [inSession(0, 1), inSession(0, 2), inSession(0, 2, 1)].map((id) => write('ann1', 'k', id))
  expect(await run(...writes)).toEqual(['ok', 'bytes of sessions of a subject', 'ok'])
  await wait(limits.sessionMs)
  await run(logIn('ann2'))
  expect(await run(...sessions('ann2', 6), ...keys('ann2'))).toEqual(untilFull)
})

it('a per-user limit also counts the leases, sessions and idempotency keys that the user had before the limit was set', async () => {
  await using testStates = new TestStates()
  const { run, wait, restart, state } = await setUp(testStates)
  const useShare = (by: string, n: number) => [
    grantLease(by, n),
    openSession(n, secret(by)),
    write(by, 'k', underKey(`${n}`)),
  ]
  const full = ['leases of a subject', 'bytes of sessions of a subject', 'idempotency keys of a subject']
  await run(logIn('ann1', {}), ...useShare('ann1', 1), ...useShare('ann1', 2))
  expect(state().commandVersion).toBe(9)
  await run(logIn('ann2'))
  await restart()
  expect(await run(...useShare('ann1', 3))).toEqual(full)
  await run({ type: 'revokeToken', token: admin, name: 'ann' }, logIn('ann3', { share: 100, forget: 1000 }))
  expect(await run(...useShare('ann3', 3))).toEqual(full)
  await wait(1000)
  await run(logIn('ann4'))
  expect(await run(...useShare('ann4', 3))).toEqual(full)
  await run(logIn('ann5', {}))
  expect(await run(...useShare('ann5', 3))).toEqual(['ok', 'ok', 'ok'])
})

it('refuses to grow a leased value beyond the byte limit of the user who owns the lease, even for another writer', async () => {
  await using testStates = new TestStates()
  const { run } = await setUp(testStates)
  await run(mint('shop'), mint('ann', secret('shop')), grantLease('ann', 7), grantLease('ann', 8))
  await run({ type: 'revokeToken', token: admin, name: 'ann' }, logIn('ann1'), logIn('twin1'))
  expect(await run(grantLease('ann1', 1), write('ann1', 'a', leasedTo(1)))).toEqual(['ok', 'ok'])
  const grow = (by: string) => write(by, 'a', { ttl: 'keep', bytes: 101 })
  expect(await run(grow('shop'), { type: 'revokeToken', token: admin, name: 'ann' }, grow('twin1'))).toEqual([
    'leased value bytes of a subject',
    'ok',
    'leased value bytes of a subject',
  ])
})

it("a user's limit on leased bytes does not apply to a key whose lease belongs to a service instead of the user", async () => {
  await using testStates = new TestStates()
  const { run } = await setUp(testStates)
  await run(mint('worker', secret('users')), grantLease('worker', 1), write('worker', 'a', leasedTo(1)))
  expect(await run(logIn('ann1'), write('ann1', 'a', { ttl: 'keep', bytes: 101 }))).toEqual(['ok', 'ok'])
})

it('classifies the command that expires logins as safe on a full disk, because it cannot grow the state', () => {
  expect(canGrowState({ type: 'expireLogins', token: secret('users'), names: ['ann'], forget: 1000 })).toBe(
    false,
  )
})

it('a token can shorten the TTL of the login tokens that it has issued, but not the TTL of any other token', async () => {
  await using testStates = new TestStates()
  const { run, state } = await setUp(testStates)
  await run(mint('pods'), mint('worker', secret('users')), logIn('pod1', { token: secret('pods') }))
  await run(logIn('ann1', {}), logIn('bob1', { forget: 500 }))
  const expire = (token: string): Command => ({
    type: 'expireLogins',
    token,
    names: ['ann', 'bob', 'pod', 'worker', 'admin'],
    forget: 1000,
  })
  expect(await run(...[admin, secret('ann1'), secret('worker'), secret('users')].map(expire))).toEqual([
    'access-denied',
    'access-denied',
    'access-denied',
    'ok',
  ])
  const { catalog, time } = state()
  const left = catalog
    .tokens()
    .flatMap(({ name, expires }) => (expires === undefined ? [] : [[name, expires - time]]))
  expect(left).toEqual([
    ['ann', 1000],
    ['bob', expect.toSatisfy((ms: number) => ms <= 500)],
  ])
  expect(catalog.token(secret('ann1'))?.expires).toBe(time + 1000)
})
