// Tests updates, rotations and revocations of tokens through every protocol and the command line, on a node
// with two client threads.

import { rm } from 'node:fs/promises'
import { join } from 'node:path'
import { afterAll, beforeAll, describe, expect, it } from 'vitest'
import { grantText } from '../../src/cli/commands/tokens.ts'
import { type Client, connect, type NewGrant } from '../../src/sdk/index.ts'
import { createService } from '../../src/service/service.ts'
import { eventually } from '../../src/testing/eventually.ts'
import { ClientThreads } from '../../src/threads/threads.ts'
import { all } from '../store/history/model-comparison.ts'
import { trivetHere } from '../support/cli-in-process.ts'
import { temporaryDirectory } from '../support/cli-process.ts'
import { FakeNode, hashOf } from '../support/fake-node.ts'
import { ask, listeningLogger } from '../support/http-client.ts'
import { examplesFor } from '../support/manual-blocks.ts'
import { freePorts } from '../support/ports.ts'
import { RespClient } from '../support/resp-client.ts'
import { protocols, type Server, secretOf } from './protocols.ts'

const limits = { keyBytes: 4096, valueBytes: 1024 * 1024 }
const fastPolling = { pauseMs: 10 }
const cleanup = new AsyncDisposableStack()
let node: FakeNode
let server: Server
let admin: Client

const clientOf = (token: string) => cleanup.use(connect({ endpoints: [server.url], token, timeout: '30s' }))
const statusOf = async (token: string) => (await ask(server.url, 'GET', '/v1/me', { token })).status
const trivet = (...args: string[]) =>
  trivetHere(args, { env: { TRIVET_ENDPOINTS: server.url, TRIVET_TOKEN: secretOf('admin') }, typed: 'y\n' })

async function mint(by: Client, name: string, stores: readonly NewGrant[], more = {}): Promise<Client> {
  return clientOf((await by.mintToken({ name, stores, mint: true, secret: secretOf(name), ...more })).secret)
}

function logIn(minter: string, name: string, store: string) {
  const login = { minter, name, grants: [{ store, access: 'read-write' } as const], ttl: 900_000 }
  return server.service.admin.logIn(login, { deadline: performance.now() + 30_000 })
}

beforeAll(async () => {
  node = await FakeNode.start({
    stores: [{ name: 'default' }, { name: 'other' }, { name: 'past', history: 3_600_000 }],
    tokens: [{ name: 'admin', hash: hashOf(secretOf('admin')), principal: { type: 'admin' } }],
    valueBytes: limits.valueBytes,
  })
  cleanup.defer(() => node.close())
  const threads = new ClientThreads({
    node,
    threadCount: 2,
    logger: listeningLogger(),
    serverOptions: { limits, closeTimeoutMs: 200 },
  })
  cleanup.defer(() => threads.close())
  const host = '127.0.0.1'
  const redisPort = await freePorts(1)
  await threads.listen({ host, port: 0 }, { host, port: redisPort })
  server = { url: `http://${host}:${threads.port}`, redisPort, service: createService({ node, limits }) }
  admin = clientOf(secretOf('admin'))
})
afterAll(() => cleanup.disposeAsync())

describe('a token update', () => {
  it("new grants apply in every protocol, also to the token's previous secret and to the child tokens that it has created", async () => {
    const team = await mint(admin, 'team', ['default'])
    await mint(await mint(team, 'child', ['default']), 'grandchild', [{ store: 'default', prefix: 'a' }])
    // The protocols send the replaced secret of `team`, but an embedded store uses the new secret.
    await admin.rotateToken('team', { overlap: '1h' })
    const accesses = [
      'get default a/1',
      'set default a/1',
      'get default b/1',
      'set default b/1',
      'set other a/1',
    ]
    const expectAllowed = async (expected: Record<string, string>) => {
      for (const name of ['REST', 'batch', 'transaction', 'SDK', 'embedded', 'Redis', 'Redis script']) {
        const found: Record<string, string> = {}
        for (const as of Object.keys(expected)) {
          const results = accesses.map(async (access) => {
            const [op, store = '', key = ''] = access.split(' ')
            const result = await protocols[name]?.(server, {
              op: op as 'get' | 'set',
              as,
              store,
              key,
              bytes: 1,
            })
            return result?.includes('ok') ? 'y' : result?.includes('access-denied') ? '-' : result
          })
          found[as] = (await Promise.all(results)).join('')
        }
        expect(found, name).toEqual(expected)
      }
    }
    await expectAllowed({ team: 'yyyy-', child: 'yyyy-', grandchild: 'yy---' })
    await admin.updateToken('team', {
      stores: [{ store: 'default', access: 'read' }, { store: 'default', prefix: 'b/' }, 'other'],
      mint: true,
    })
    await expectAllowed({ team: 'y-yyy', child: 'y-yy-', grandchild: 'y----' })
    await team.updateToken('child', { stores: ['other'] })
    await expectAllowed({ team: 'y-yyy', child: '----y', grandchild: '-----' })
  })

  it('ends the open watches of a token, and of its child tokens and logged-in users, when the token loses access to the prefix', async () => {
    await mint(await mint(admin, 'wide', ['default']), 'below', ['default'])
    const secrets = [secretOf('wide'), secretOf('below'), (await logIn('wide', 'wide:ann', 'default')).secret]
    await admin.rotateToken('wide', { overlap: '1h' })
    const watch = (token: string, prefix: string) =>
      fetch(`${server.url}/v1/stores/default/watch?prefix=${prefix}`, {
        headers: { authorization: `Bearer ${token}` },
      })
    const lost = await Promise.all(secrets.map((token) => watch(token, 'lost/')))
    const kept = await Promise.all(secrets.map((token) => watch(token, 'kept/')))
    const redis = new RespClient(server.redisPort)
    await redis.send(`AUTH default ${secretOf('below')}`)
    expect(await redis.send('SET lost/1 v')).toBe('+OK')

    await admin.updateToken('wide', { stores: [{ store: 'default', prefix: 'kept/' }], mint: true })
    await admin.store('default').setMany([
      ['lost/2', 'v'],
      ['kept/2', 'v'],
    ])
    expect([await redis.send('GET lost/1'), await redis.send('GET kept/2')]).toEqual([
      expect.stringContaining('NOPERM'),
      '$v',
    ])
    redis.socket.destroy()
    for (const text of await Promise.all(lost.map((one) => one.text())))
      expect([text.includes('revoked'), text.includes('lost/2')]).toEqual([true, false])
    for (const { body } of kept) {
      let text = ''
      for await (const chunk of body ?? []) {
        text += Buffer.from(chunk)
        if (text.includes('kept/2')) break
      }
      expect(text).toContain('kept/2')
    }
  })

  it('enforces a token update at once on a node that has not applied it yet (rule 20)', async () => {
    await mint(admin, 'lagging', ['default'])
    const redis = new RespClient(server.redisPort)
    await redis.send(`AUTH default ${secretOf('lagging')}`)
    let prefix = ''
    const sendAfterUpdate = (...request: string[]) => {
      const principal = {
        type: 'component',
        grants: [{ store: 'default', access: 'read-write', prefix }],
      } as const
      node.behind = () =>
        node.apply({ type: 'updateToken', token: hashOf(secretOf('admin')), name: 'lagging', principal })
      return redis.send(request)
    }
    prefix = 'x/'
    expect(await sendAfterUpdate('EVAL_RO', 'return redis.call("GET", "w/1")', '0')).toContain('no grant')
    prefix = 'y/'
    expect(await sendAfterUpdate('SET', 'y/1', 'v')).toBe('+OK')
    prefix = 'z/'
    expect(await sendAfterUpdate('APPEND', 'z/1', 'v')).toBe(':1')
    redis.socket.destroy()
  })

  it('a Redis client with CLIENT TRACKING also gets invalidations for keys that its token has newly gained access to', async () => {
    await mint(admin, 'caching', [{ store: 'default', prefix: 'old/' }])
    const redis = new RespClient(server.redisPort)
    await redis.pipeline([`HELLO 3 AUTH default ${secretOf('caching')}`])
    await redis.send('CLIENT TRACKING on')
    await redis.send('GET old/1')
    await admin.updateToken('caching', { stores: ['default'] })
    await eventually(() => expect(JSON.stringify(redis.messages)).toContain('invalidate'), fastPolling)
    await redis.send('GET new/1')
    await admin.store('default').set('new/1', 'v')
    await eventually(() => expect(JSON.stringify(redis.messages)).toContain('new/1'), fastPolling)
    redis.socket.destroy()
  })

  it('refuses to give a token more grants or a longer TTL than the token that minted it has', async () => {
    const parent = await mint(admin, 'parent', ['default'], { ttl: '10d' })
    await mint(parent, 'kid', ['default'])
    await admin.mintToken({ name: 'of-app', app: 'com.example', user: 'ann' })
    await logIn('parent', 'parent:ann', 'default')
    for (const [call, message] of [
      [() => admin.updateToken('kid', { stores: ['other'] }), 'within the grants of its minter'],
      [() => parent.updateToken('kid', { admin: true }), 'within the grants of its minter'],
      [() => parent.rotateToken('kid', { ttl: '11d' }), 'must not outlive its minter'],
      [() => admin.updateToken('kid', { ttl: 'none' }), 'must not outlive its minter'],
      [
        () => parent.mintToken({ name: 'late', stores: ['default'], ttl: '11d' }),
        'must not outlive its minter',
      ],
      [() => parent.updateToken('parent', { ttl: '90d' }), 'has not minted parent'],
      [() => admin.updateToken('admin', { ttl: '1d' }), 'the last admin token'],
      [() => admin.updateToken('admin', { monitor: true }), 'the last admin token'],
      [() => admin.updateToken('of-app', { admin: true }), 'only its TTL can change'],
      [() => admin.updateToken('parent:ann', { stores: ['default'], mint: true }), 'belongs to a login'],
      [() => admin.rotateToken('parent:ann'), 'belongs to a login'],
      [() => admin.updateToken('nobody', { ttl: '1d' }), 'There is no token nobody'],
      [() => admin.updateToken('kid', {} as never), 'An update must have ttl'],
    ] as const)
      await expect(call()).rejects.toThrow(message)

    const { expires } = await admin.updateToken('parent', { ttl: '1d' })
    expect((await parent.tokens()).map((one) => [one.name, one.login, one.expires])).toEqual([
      ['kid', undefined, expires?.toISOString()],
      ['parent:ann', true, expires?.toISOString()],
    ])
  })
})

describe('a change of single grants', () => {
  const grantsOf = async (name: string) =>
    (await admin.tokens()).find((token) => token.name === name)?.grants.map(grantText)
  const update = (flags: string) => trivet('token', 'update', ...flags.split(' '))

  it('does not bring back a grant that another admin has removed, and keeps the right to mint', async () => {
    const shop = await mint(admin, 'shop', ['default', 'other'])
    await mint(shop, 'clerk', ['default', 'other'])
    await Promise.all([
      admin.updateToken('shop', { removeStores: ['other'] }),
      update('shop --add-store past:read --prefix p/'),
    ])
    expect(await grantsOf('shop')).toEqual(['default', 'past:read "p/"'])
    expect(await grantsOf('clerk')).toEqual(['default'])
    expect((await shop.me()).principal.mint).toBe(true)
    await update('shop --remove-store default --add-store default:read --no-mint')
    expect(await grantsOf('shop')).toEqual(['past:read "p/"', 'default:read'])
    expect((await shop.me()).principal.mint).toBeUndefined()
    expect((await admin.audit({ action: 'token-update', limit: 1 })).entries[0]?.details).toEqual({
      name: 'shop',
      added: 'default:read',
      removed: 'default:any',
      mint: false,
    })
  })

  it('removes all grants within a store or prefix, or exactly the grant that names its access', async () => {
    const within = (prefix: string) => ({ store: 'default', prefix })
    await mint(admin, 'mixed', [
      'default',
      within('a/1'),
      { ...within('a/2'), access: 'read' },
      within('b/'),
      within('c/'),
    ])
    await admin.updateToken('mixed', { removeStores: [{ store: 'default', access: 'read-write' }] })
    await update('mixed --remove-store default --prefix a/')
    expect(await grantsOf('mixed')).toEqual(['default "b/"', 'default "c/"'])
    await update('mixed --remove-store default')
    expect(await grantsOf('mixed')).toEqual([])
  })

  it('refuses a removal that leaves the access, and a grant that the token cannot have', async () => {
    const owner = await mint(admin, 'owner', ['default', { store: 'default', prefix: 'a/' }])
    await mint(owner, 'owned', ['default'])
    const add = { addStores: ['other'] }
    for (const [call, message] of [
      [() => admin.updateToken('owner', { ...add, removeStores: ['defualt'] }), 'lacks a grant'],
      [
        () => admin.updateToken('owner', { removeStores: [{ store: 'default', prefix: 'a/' }] }),
        'a wider grant',
      ],
      [
        // @ts-expect-error: the types refuse it too
        () => admin.updateToken('owner', { addStores: [{ store: 'other', prefix: undefined }] }),
        'is undefined',
      ],
      [() => admin.updateToken('owner', { ...add, stores: ['default'] }), 'replaces all permissions'],
      [() => admin.updateToken('admin', add), 'no service token'],
      [() => owner.updateToken('owned', add), 'within the grants of its minter'],
      [() => owner.updateToken('owner', add), 'has not minted owner'],
    ] as const)
      await expect(call()).rejects.toThrow(message)
    expect(await grantsOf('owner')).toEqual(['default', 'default "a/"'])
  })
})

describe('the command line', () => {
  it('updates and rotates a token, and prints its expiry', async () => {
    const first = (await trivet('token', 'create', 'cart', '--store', 'default', '--ttl', '1d')).stdout.trim()
    const rotated = await trivet('token', 'rotate', 'cart', '--overlap', '1h', '--ttl', '90d')
    const { expires = '' } = await clientOf(rotated.stdout.trim()).me()
    expect(Date.parse(expires) - Date.now()).toBeGreaterThan(89 * 86_400_000)
    expect(rotated.stderr).toBe(`cart expires at ${expires}\n`)
    expect((await trivet('token', 'update', 'cart', '--store', 'other:read', '--prefix', 'c/')).stdout).toBe(
      `cart is updated\ncart expires at ${expires}\n`,
    )
    expect((await trivet('token', 'update', 'cart', '--ttl', 'none')).stdout).toContain(
      'cart does not expire',
    )
    expect((await trivet('token', 'list')).stdout).toMatch(
      /^cart +service +other:read "c\/" +-\ncart +earlier secret +other:read/m,
    )
    expect(await statusOf(first)).toBe(200)
    for (const flags of [
      [],
      ['--prefix', 'a'],
      ['--admin', '--monitor'],
      ['--store', 'a', '--add-store', 'b'],
      ['--admin', '--quota', '1,1'],
    ])
      expect((await trivet('token', 'update', 'cart', ...flags)).status).toBe(2)
    expect(
      (await admin.audit({ action: 'token-update', limit: 2 })).entries.map(({ details }) => details),
    ).toEqual([
      { name: 'cart', ttl: 'none' },
      { name: 'cart', type: 'component', grants: 'other:read:c/' },
    ])
  })

  it('the documented commands for a leaked token revoke the token and revert its writes', async () => {
    const store = admin.store('past')
    const { revision } = await store.set('price', '1')
    const leaked = await mint(admin, 'leaked', ['past'])
    const secrets = [secretOf('leaked'), secretOf('made'), secretOf('made-again')]
    secrets.push((await admin.rotateToken('leaked', { overlap: '7d' })).secret)
    const created = await mint(leaked, 'made', ['past'])
    await (await mint(created, 'made-again', ['past'])).store('past').set('price', '0')
    secrets.push(
      (await leaked.rotateToken('made', { overlap: '7d' })).secret,
      (await logIn('leaked', 'leaked:eve', 'past')).secret,
    )
    await clientOf(secrets.at(-1) ?? '')
      .store('past')
      .set('large', Buffer.alloc(limits.valueBytes))
    await leaked.store('past').set('own', 'v')
    await store.set('bystander', 'v')
    const authors = async (options: object) =>
      (await all(store.history({ order: 'oldest', ...options }))).map(({ by }) => by)
    expect(await authors({ by: 'leaked' })).toEqual(['leaked'])
    expect(await authors({ by: 'made', includeMinted: true })).toEqual(['made-again'])
    await expect(store.revert({ all: true, to: revision, includeMinted: true })).rejects.toThrow(
      'requires by',
    )

    const lines = examplesFor(import.meta.filename).flatMap(({ text }) => text.trimEnd().split('\n'))
    const directory = await temporaryDirectory()
    cleanup.defer(() => rm(directory, { recursive: true }))
    const words: Record<string, string> = {
      NAME: 'leaked',
      FILE: join(directory, 'new'),
      STORE: 'past',
      REVISION: String(revision),
    }
    let output = ''
    for (const line of lines.map((command) => command.replace(/^trivet /, ''))) {
      const { status, stdout, stderr } = await trivet(...line.split(' ').map((word) => words[word] ?? word))
      expect(status, `${line}: ${stderr}`).toBe(0)
      if (line.startsWith('history')) output = stdout
      if (line.startsWith('token rotate'))
        expect([await statusOf(secretOf('leaked')), await statusOf(secrets[3] ?? '')]).toEqual([401, 401])
    }
    expect(await Promise.all(secrets.map(statusOf))).toEqual(secrets.map(() => 401))
    expect(output).toMatch(/leaked +own.*leaked:eve +large.*made-again +price/s)
    expect([await all(store.getKeys()), await store.getText('price')]).toEqual([['bystander', 'price'], '1'])
  })
})

describe("a token's quota", () => {
  const quota = { maxKeys: 2, maxBytes: 1024 }
  const under = (prefix: string) => [{ store: 'past', prefix }]
  const write = (client: Client, key: string) => client.store('past').set(key, 'v')

  it('binds the token and its minted tokens together, in every protocol', async () => {
    const tenant = await mint(admin, 'tenant', under('t/'), { quota })
    const first = await mint(tenant, 'first', under('t/1/'), { quota })
    await mint(await mint(tenant, 'between', under('t/')), 'second', under('t/2/'))
    await write(first, 't/1/a')
    await write(tenant, 't/a')
    for (const name of ['REST', 'batch', 'transaction', 'SDK', 'embedded', 'Redis', 'Redis script'])
      for (const as of ['tenant', 'second']) {
        const result = await protocols[name]?.(server, {
          op: 'set',
          as,
          store: 'past',
          key: 't/2/a',
          bytes: 1,
        })
        expect(String(result), `${name} as ${as}`).toMatch(/quota/)
      }
    await expect(write(tenant, 't/b')).rejects.toMatchObject({
      detail: expect.stringContaining("this token's quota of 2 keys"),
      actual: 2,
    })
    await expect(write(first, 't/1/b')).rejects.toMatchObject({
      detail: expect.stringContaining('shares with its minter'),
      limit: 2,
      actual: undefined,
    })
    await tenant.store('past').delete('t/a')
    await write(first, 't/1/b')
  })

  it('stays through a rotation and new grants, and a change holds for minted tokens and logins at once', async () => {
    await trivet(
      'token',
      'create',
      'firm',
      '--store',
      'past',
      '--prefix',
      'f/',
      '--mint',
      '--quota',
      '2,1KiB',
    )
    const firm = clientOf((await admin.rotateToken('firm')).secret)
    await admin.updateToken('firm', { stores: under('g/'), mint: true })
    const staff = await mint(firm, 'staff', under('g/'), { quota })
    expect(await staff.me()).toMatchObject({ quota, minterQuota: quota })
    await write(staff, 'g/a')
    await trivet('token', 'update', 'firm', '--quota', '1,1KiB')
    await expect(write(staff, 'g/b')).rejects.toThrow('quota of 1 keys')
    expect((await staff.me()).minterQuota?.maxKeys).toBe(1)
    expect((await trivet('token', 'list')).stdout).toMatch(
      /^staff .* 2 keys, 1.0 KiB; shares 1 keys, 1.0 KiB$/m,
    )
    await firm.rotateToken('staff', { overlap: '1h', ttl: '1d' })
    await trivet('token', 'update', 'firm', '--quota', 'none')
    await write(staff, 'g/b')
    await expect(write(staff, 'g/c')).rejects.toThrow('quota of 2 keys')
    expect(
      (await admin.audit({ action: 'token-update', limit: 2 })).entries.map(({ details }) => details),
    ).toEqual([
      { name: 'firm', quota: 'none' },
      { name: 'firm', quota: '1 keys and 1024 bytes' },
    ])
    await admin.updateToken('firm', { stores: ['past'], mint: true, quota })
    await expect(write(clientOf((await logIn('firm', 'firm:ann', 'past')).secret), 'g/c')).rejects.toThrow(
      'shares with its minter',
    )
  })

  it("is refused if it exceeds the minter's, or if the token cannot have one", async () => {
    const boss = await mint(admin, 'boss', ['default'], { quota })
    const deputy = await mint(boss, 'deputy', ['default'])
    const five = ['a', 'b', 'c', 'd', 'e']
    for (const [call, message] of [
      [
        () => mint(boss, 'big', ['default'], { quota: { ...quota, maxKeys: 3 } }),
        'larger quota than its minter',
      ],
      [
        () => mint(deputy, 'big', ['default'], { quota: { ...quota, maxBytes: 1025 } }),
        'larger quota than its minter',
      ],
      [() => boss.updateToken('deputy', { quota: { ...quota, maxKeys: 3 } }), 'larger quota than its minter'],
      [() => boss.updateToken('boss', { quota: null }), 'has not minted boss'],
      [() => mint(admin, 'big', five, { quota }), 'at most 4 grants that may write'],
      [() => mint(admin, 'big', ['default'], { quota: { ...quota, maxKeys: 50_001 } }), 'from 1 to 50000'],
      [() => mint(admin, 'big', ['default'], { quota: { maxKeys: 1 } }), 'quota.maxBytes'],
      [() => admin.mintToken({ name: 'big', admin: true, quota }), 'quota requires stores'],
      [() => admin.updateToken('admin', { quota }), 'takes no quota'],
    ] as const)
      await expect(call()).rejects.toThrow(message)
  })
})

it("a watch opened with a rotated secret ends when a second rotation cuts that secret's grace period short", async () => {
  await mint(admin, 'brief', ['default'])
  await admin.rotateToken('brief', { overlap: '7d' })
  const headers = { authorization: `Bearer ${secretOf('brief')}` }
  const stream = await fetch(`${server.url}/v1/stores/default/watch`, { headers })
  await admin.rotateToken('brief', { overlap: '1ms' })
  await eventually(async () => expect(await statusOf(secretOf('brief'))).toBe(401), fastPolling)
  await node.apply({ type: 'expire', records: [], tokens: [hashOf(secretOf('brief'))] })
  expect(await stream.text()).toContain('revoked')
})

it("watch events name a logged-in user, but the metrics label that user's requests only with the login rule", async () => {
  await mint(admin, 'rule', ['other'])
  const { revision } = await admin.store('other').set('before', 'v')
  const store = clientOf((await logIn('rule', 'rule:ann', 'other')).secret).store('other')
  await store.set('mine', 'v')
  for await (const event of store.watch({ from: revision })) {
    expect(event).toMatchObject({ key: 'mine', by: 'rule:ann' })
    break
  }
  const { text } = await ask(server.url, 'GET', '/metrics', { token: secretOf('admin') })
  expect([text.includes('token="rule"'), text.includes('rule:ann')]).toEqual([true, false])
})
