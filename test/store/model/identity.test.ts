// Tests the identities and teams of tokens, and the limits of the tables in memory.

import { hash } from 'node:crypto'
import { describe, expect, it } from 'vitest'
import { realClock } from '../../../src/runtime/clock.ts'
import { runToCompletion } from '../../../src/runtime/yielding.ts'
import { mergeTokens } from '../../../src/store/apply/handlers/restored-tokens.ts'
import type { Command } from '../../../src/store/model/commands.ts'
import { identityOf, teamOf } from '../../../src/store/model/identity.ts'
import { formatLimits, type Limits } from '../../../src/store/model/limits.ts'
import type { Outcome } from '../../../src/store/model/outcomes.ts'
import type { Principal, Token } from '../../../src/store/model/tokens.ts'
import type { StateMachineOptions } from '../../../src/store/state-machine.ts'
import { TokenTable } from '../../../src/store/tables/tokens.ts'
import {
  bootstrapRecord,
  del,
  inSession,
  memory,
  openSession,
  set,
  TestStates,
  tokens,
  underKey,
} from '../../support/state-fixtures.ts'

const admin = tokens.admin.hash
const secret = (text: string) => hash('sha256', text, 'base64url')
const writer = (prefix = ''): Principal => ({
  type: 'component',
  grants: [{ store: 'default', access: 'read-write', prefix }],
  mint: true,
})
const mint = (name: string, by = admin, principal = writer(), key = name): Command => ({
  type: 'mintToken',
  token: by,
  minted: { name, hash: secret(key), principal },
})
const rotate = (name: string, key: string, overlap: number, by = admin): Command => ({
  type: 'rotateToken',
  token: by,
  name,
  hash: secret(key),
  overlap,
})
const revoke = (name: string): Command => ({ type: 'revokeToken', token: admin, name })
const leaseId = (n: number) => n.toString(16).padStart(32, '0')
const grant = (n: number, key: string): Command => ({
  type: 'grantLease',
  token: secret(key),
  lease: leaseId(n),
  ttl: 60_000,
})
const write = (key: string, requestId: object): Command => ({
  ...set('k', 'v', { token: secret(key) }),
  ...requestId,
})
const summaryOf = (outcome: Outcome) =>
  outcome.type === 'refused' ? (outcome.field ?? outcome.code) : outcome.replayed ? 'replayed' : 'ok'

/**
 * Opens a state for a test. Tests call `restart` to show that the stored rows alone lead to the same
 * decisions.
 */
async function setUp(
  testStates: TestStates,
  limits: Partial<Limits> = {},
  commandVersion = 8,
  more: Partial<StateMachineOptions> = {},
) {
  const level = await memory()
  const options = {
    bootstrapRecord: { ...bootstrapRecord, tokens: [tokens.admin], commandVersion },
    limits: { ...formatLimits, ...limits },
    ...more,
  }
  let machine = await testStates.open(level, options)
  return {
    state: () => machine.state,
    run: async (...commands: readonly Command[]) => (await machine.run(...commands)).map(summaryOf),
    wait: (ms: number) => machine.runAt(machine.state.time + ms),
    async restart() {
      await machine.state.flush()
      machine = machine.on((await testStates.open(level, options)).state)
    },
  }
}

describe('token ownership', () => {
  const commandsUsingOwnership = (key: string): Command[] => [
    { type: 'renewLease', token: secret(key), lease: leaseId(1) },
    { ...set('leased', 'v', { token: secret(key) }), ttl: { lease: leaseId(1) } } as Command,
    write(key, inSession(1, 1)),
    write(key, underKey('once')),
  ]

  it.each([
    [8, ['lease', 'lease', 'session-expired', 'ok']],
    [7, ['ok', 'ok', 'replayed', 'replayed']],
  ])(
    'a token keeps its leases and sessions when its secret is rotated (rule 39): command version %i',
    async (version, expected) => {
      await using testStates = new TestStates()
      const { run, restart } = await setUp(testStates, {}, version)
      await run(
        mint('worker'),
        grant(1, 'worker'),
        openSession(1, secret('worker')),
        ...commandsUsingOwnership('worker'),
      )
      await run(rotate('worker', 'rotated', 0))
      await restart()
      expect(await run(...commandsUsingOwnership('rotated'))).toEqual(['ok', 'ok', 'replayed', 'replayed'])
      await run(revoke('worker'), mint('worker', admin, writer(), 'other'))
      expect(await run(...commandsUsingOwnership('other'))).toEqual(expected)
    },
  )

  it('treats a restored token and an existing token with the same name but different secrets as different owners (rule 39)', () => {
    const token = (name: string, key: string, more = {}): Token => ({
      name,
      hash: secret(key),
      principal: writer(),
      ...more,
    })
    const table = new TokenTable([
      token('worker', 'own'),
      token('minter', 'same'),
      token('child', 'child', { mintedBy: 'minter' }),
    ])
    const chain = [token('a', 'a', { mintedBy: 'worker' }), token('b', 'b', { mintedBy: 'a' })]
    table.replaceContentWith(
      runToCompletion(
        mergeTokens([token('worker', 'restored'), token('minter', 'same'), ...chain], table, {
          commandVersion: 8,
          limits: formatLimits,
          revision: 9,
        }),
      ),
    )
    expect(table.list().map((one) => [one.name, identityOf(one), teamOf(one), one.mintedBy])).toEqual([
      ['a', 'a\n9', 'worker\n9', 'worker'],
      ['b', 'b\n9', 'worker\n9', 'a'],
      ['child', 'child', 'minter', 'minter'],
      ['minter', 'minter', 'minter', undefined],
      ['worker', 'worker\n9', 'worker\n9', undefined],
      ['worker-2', 'worker', 'worker', undefined],
    ])
  })

  it("removing an app revokes the app's token, but keeps an unrelated token with the same name (rule 21)", () => {
    const app = { type: 'app', app: 'a', holder: { type: 'user', id: 'ann' } } as const
    const table = new TokenTable([
      { name: 'x', hash: 'of the app', principal: app },
      { name: 'x', hash: 'of the admin', principal: { type: 'admin' } },
    ])
    table.stageChanges(runToCompletion(table.removalsOfApp('a')))
    runToCompletion(table.applyStagedChanges())
    expect([table.hasName('x'), table.list().map(({ hash }) => hash)]).toEqual([true, ['of the admin']])
  })

  it("refuses to reuse a removed token's name while tokens that the removed token created still exist (rule 39)", async () => {
    await using testStates = new TestStates()
    const orphan = { name: 'orphan', hash: secret('orphan'), principal: writer(), mintedBy: 'gone' }
    const { run } = await setUp(testStates, {}, 8, {
      bootstrapRecord: { ...bootstrapRecord, tokens: [tokens.admin, orphan], commandVersion: 8 },
    })
    expect(await run(mint('gone'), revoke('orphan'), mint('gone'))).toEqual(['token-exists', 'ok', 'ok'])
  })
})

describe('a team: a token and all tokens that it has created, directly or indirectly', () => {
  const teams = [
    mint('root'),
    mint('child', secret('root')),
    mint('leaf', secret('child')),
    mint('other'),
    mint('third'),
  ]

  it('all tokens of a team share one limit on leases, and so do all users of an app (rule 39)', async () => {
    await using testStates = new TestStates()
    const { run, restart } = await setUp(testStates, {
      leases: { ...formatLimits.leases, 'leases of a token': 2 },
    })
    const users = ['ann', 'bob'].map((id) =>
      mint(id, admin, { type: 'app', app: 'todo', holder: { type: 'user', id } }),
    )
    await run(...teams, ...users, grant(1, 'root'), grant(2, 'child'), grant(3, 'ann'), grant(4, 'ann'))
    await restart()
    expect(await run(grant(5, 'leaf'), grant(6, 'bob'), grant(7, 'other'))).toEqual([
      'leases of a token',
      'leases of a token',
      'ok',
    ])
  })

  it.each([
    ['idempotency keys', (key: string, n: number) => write(key, underKey(`${n}`))],
    ['bytes of sessions', (key: string, n: number) => openSession(n, secret(key))],
  ])(
    'all tokens of a team share one limit on sessions and one on idempotency keys (rule 39): %s',
    async (what, useShare) => {
      await using testStates = new TestStates()
      const { run, restart, wait } = await setUp(testStates, {
        teamIdempotencyKeys: 2,
        clusterIdempotencyKeys: 3,
        teamSessionBytes: 1024,
        clusterSessionBytes: 1536,
      })
      await run(...teams, useShare('root', 1), useShare('child', 2))
      await restart()
      expect(await run(useShare('leaf', 3), useShare('other', 4), useShare('third', 5))).toEqual([
        `${what} of a team`,
        'ok',
        `${what} of a cluster`,
      ])
      expect(await run(openSession(6), { ...set('k', 'v'), ...underKey('6') })).toEqual(['ok', 'ok'])
      await wait(10 * 60_000)
      expect(await run(useShare('leaf', 7), useShare('leaf', 8))).toEqual(['ok', 'ok'])
    },
  )

  it("acknowledging earlier writes frees space under the team's limit on session memory", async () => {
    await using testStates = new TestStates()
    const { run } = await setUp(testStates, { teamSessionBytes: 512 + 100 })
    await run(mint('root'), openSession(1, secret('root')))
    const writes = [inSession(1, 1), inSession(1, 2), inSession(1, 2, 1)].map((requestId) =>
      write('root', requestId),
    )
    expect(await run(...writes)).toEqual(['ok', 'bytes of sessions of a team', 'ok'])
  })

  it.each([
    [{ tokens: 3, clusterTokens: 4 }, 'tokens of a team', 'tokens'],
    [
      { teamGrantBytes: 3 * 71, clusterGrantBytes: 4 * 71 },
      'bytes of grants of a team',
      'bytes of grants of a cluster',
    ],
  ])(
    'a team that has reached its own limit on tokens does not stop another team from creating a token (rule 39): %o',
    async (limits, ofTeam, ofCluster) => {
      await using testStates = new TestStates()
      const { run } = await setUp(testStates, 'tokens' in limits ? { ...limits, clusterTokens: 5 } : limits)
      await run(...teams.slice(0, 3))
      expect(await run(mint('more', secret('leaf')), ...teams.slice(3))).toEqual([ofTeam, 'ok', ofCluster])
      expect(await run(revoke('child'), mint('third'))).toEqual(['ok', 'ok'])
    },
  )
})

it("at the cluster's limit on tokens, still allows a rotation without overlap and one more admin token (rule 39)", async () => {
  await using testStates = new TestStates()
  const { run } = await setUp(testStates, { clusterTokens: 20 })
  const root = secret('root')
  await run(mint('root'), ...Array.from({ length: 18 }, (_, at) => mint(`t${at}`, root)))
  expect(
    await run(
      mint('more', root),
      rotate('t0', 'a', 1000, root),
      rotate('t1', 'b', 1000, root),
      rotate('t1', 'c', 0, root),
    ),
  ).toEqual(['tokens', 'ok', 'tokens', 'ok'])
  expect(
    await run(mint('second', admin, { type: 'admin' }), mint('third', admin, { type: 'admin' })),
  ).toEqual(['ok', 'tokens'])
})

it.each(['wide', 'deep', 'app'])(
  'readers never see a partly applied revocation of 200 tokens, although it yields to the event loop: %s (rule 22)',
  async (shape) => {
    await using testStates = new TestStates()
    const count = 200
    let now = 0
    let observe = (): void => {}
    const clock = { ...realClock, monotonic: () => now++, turn: async () => observe() }
    const { run, state, restart } = await setUp(testStates, {}, 8, { clock })
    const minted = Array.from({ length: count }, (_, at) =>
      shape === 'app'
        ? mint(`t${at}`, admin, { type: 'app', app: 'todo', holder: { type: 'user', id: `${at}` } })
        : mint(`t${at}`, at === 0 ? admin : secret(`t${shape === 'wide' ? 0 : at - 1}`)),
    )
    await run(...minted)
    const seen: string[] = []
    observe = () =>
      seen.push(
        `${state().catalog.tokens().length} ${[0, count - 1].map((at) => state().catalog.token(secret(`t${at}`)) !== undefined)}`,
      )
    await run(shape === 'app' ? { type: 'removeApp', token: admin, app: 'todo' } : revoke('t0'))
    const pauses = Map.groupBy(seen, (one) => one)
    expect([...pauses.keys()]).toEqual([`${count + 1} true,true`, '1 false,false'])
    for (const { length } of pauses.values()) expect(length).toBeGreaterThan(count / 10)
    await restart()
    expect(state().catalog.tokens()).toEqual([tokens.admin])
  },
)

it('lists tokens in pages that add up to the whole list', async () => {
  await using testStates = new TestStates()
  const { run, state } = await setUp(testStates)
  await run(mint('b'), mint('a'), rotate('a', 'one', 5000), rotate('a', 'two', 9000), mint('c'))
  const pages: (readonly Token[])[] = []
  while (pages.at(-1)?.length !== 0)
    pages.push(state().catalog.tokens({ after: pages.at(-1)?.at(-1), maxBytes: 1000 }))
  expect(pages.map(({ length }) => length)).toEqual([2, 2, 2, 0])
  expect(pages.flat()).toEqual(state().catalog.tokens())
})

describe('a store at its quota', () => {
  const expiring = (key: string) => ({ ...set(key, ''), ttl: 15_000 }) as Command
  const lock = (n: number) => expiring(`cleanup/.lock/${n}`)
  const quota = (changes: object): Command => ({
    type: 'updateStore',
    token: admin,
    name: 'default',
    changes,
  })

  it.each([
    ['maxKeys', 3],
    ['maxKeys', 1],
    ['maxBytes', 6],
    ['maxBytes', 1],
  ])(
    'a full store refuses ordinary new keys, but still lets clients acquire a few locks (rule 33): %s is %i',
    async (field, limit) => {
      await using testStates = new TestStates()
      const { run, restart } = await setUp(testStates, { lockKeys: 2, lockBytes: 30 })
      await run(set('a', '1'), set('b', '2'), set('c', '3'), quota({ [field]: limit }))
      await restart()
      expect(await run(expiring('d'), set('lasting/.lock/1', ''))).toEqual([field, field])
      expect(await run(lock(1), lock(2), lock(3), del('a'), set('a', '1'))).toEqual([
        'ok',
        'ok',
        field,
        'ok',
        field,
      ])
    },
  )

  it('under the rules of an older release, a full store refuses even the key of a lock', async () => {
    await using testStates = new TestStates()
    const { run } = await setUp(testStates, {}, 7)
    expect(await run(set('a', '1'), quota({ maxKeys: 1 }), lock(1))).toEqual(['ok', 'ok', 'maxKeys'])
  })
})
