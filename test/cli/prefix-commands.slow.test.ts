// Tests the commands for many keys against a real node: copy, move, delete --prefix and keys --match.

import { hash, randomBytes } from 'node:crypto'
import { writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { afterAll, beforeAll, beforeEach, describe, expect, it, vi } from 'vitest'
import { type Client, connect, type Store } from '../../src/sdk/index.ts'
import { eventually } from '../../src/testing/eventually.ts'
import { type OpenApiFixture, startOpenApiFixture } from '../api/openapi-fixture.ts'
import { secrets } from '../support/bootstrap.ts'
import { trivetHere } from '../support/cli-in-process.ts'
import { trivet as spawnTrivet, temporaryDirectory } from '../support/cli-process.ts'

const realFetch = globalThis.fetch
let fixture: OpenApiFixture
let client: Client
let source: Store
let target: Store

beforeAll(async () => {
  fixture = await startOpenApiFixture({ isEmpty: true })
  client = connect({
    endpoints: [fixture.api.address.url],
    token: secrets.admin,
    timeout: '60s',
    fetch: realFetch,
  })
  source = client.store('default')
  target = client.store('carts')
})

beforeEach(async () => {
  await Promise.all([source, target].map((store) => store.deleteRange({ all: true })))
  await client.updateStore('carts', { ttl: '1h', history: '1h', maxKeys: null })
})

afterAll(async () => {
  await client.close()
  await fixture.close()
})

type Options = {
  readonly token?: string
  /** Intercepts the command's n-th transaction, counted from 1. */
  readonly intercept?: (n: number, send: () => Promise<Response>) => Promise<Response>
}

/** Runs the command in this process. */
async function trivet(line: string, { token = secrets.admin, intercept }: Options = {}) {
  let transactions = 0
  vi.stubGlobal('fetch', (url: string, init: RequestInit) => {
    const send = () => realFetch(url, init)
    return intercept && String(url).endsWith('/v1/transactions') ? intercept(++transactions, send) : send()
  })
  try {
    return await trivetHere(line.split(' '), {
      env: { TRIVET_TOKEN: token, TRIVET_ENDPOINTS: fixture.api.address.url },
    })
  } finally {
    vi.unstubAllGlobals()
  }
}

/** Lets another client act between the command's read and its first transaction. */
function meanwhile(act: () => Promise<unknown>): Options {
  return { intercept: async (n, send) => (n === 1 ? act().then(send) : send()) }
}

async function fill(store: Store, values: Readonly<Record<string, string>>): Promise<void> {
  await store.setMany(Object.entries(values), { atomic: false })
}

async function textsOf(store: Store): Promise<Record<string, string>> {
  return Object.fromEntries(await Array.fromAsync(store.entries(), (entry) => [entry.key, entry.text()]))
}

function numbered(prefix: string, count: number): Record<string, string> {
  return Object.fromEntries(Array.from({ length: count }, (_, n) => [`${prefix}${n}`, String(n)]))
}

describe.each(['copy', 'move'])('trivet %s', (verb) => {
  it('a copy or move preserves values, content types and expiries, even if the keys need several requests', async () => {
    for (let n = 0; n < 9; n++) await source.set(`a/large/${n}`, randomBytes(1024 * 1024))
    await source.setJson('a/../é', [1], { ttl: '5h' })
    await source.set('a/', '')
    const contents = (store: Store, prefix: string) =>
      Array.fromAsync(store.entries({ prefix }), ({ key, value, contentType, expires }) => {
        return [key.slice(prefix.length), hash('sha1', value), contentType, expires]
      })
    const before = await contents(source, 'a/')
    expect(await trivet(`${verb} --prefix a/ new/ --to-store carts`)).toMatchObject({ status: 0, stderr: '' })
    expect(await contents(target, 'new/')).toEqual(before)
    expect(await contents(source, 'a/')).toEqual(verb === 'copy' ? before : [])
  })

  it('a copy or move writes nothing in a dry run, or if a target key exists with different content', async () => {
    const keys = { 'a/1': 'x', 'a/2': 'x', 'a/3': 'x', 'b/2': 'x', 'b/3': 'y' }
    await fill(source, keys)
    const { revision } = await source.count()
    expect(await trivet(`${verb} --prefix a/ b/`)).toMatchObject({
      status: 4,
      stdout: 'skip      a/3 -> b/3  (the target exists and differs)\n',
      stderr: expect.stringContaining('pass --overwrite or --if-absent'),
    })
    const { status, stdout } = await trivet(`${verb} --prefix a/ b/ --overwrite --dry-run`)
    expect([status, ...stdout.split('\n', 3)]).toEqual([
      0,
      'create    a/1 -> b/1',
      'same      a/2 -> b/2',
      'overwrite a/3 -> b/3',
    ])
    expect((await source.count()).revision).toBe(revision)
  })

  it('keeps an existing target key with --if-absent, and replaces it with --overwrite', async () => {
    await fill(source, { a: 'new', b: 'old' })
    expect((await trivet(`${verb} a b --if-absent`)).status).toBe(0)
    expect(await textsOf(source)).toEqual({ a: 'new', b: 'old' })
    expect(JSON.parse((await trivet(`${verb} a b --overwrite --json`)).stdout)).toMatchObject({
      overwritten: 1,
    })
    expect(await source.getText('b')).toBe('new')
  })

  it('does not overwrite a target key that another client creates meanwhile', async () => {
    await fill(source, { 'a/1': 'x', 'a/2': 'x' })
    const { status } = await trivet(
      `${verb} --prefix a/ --to-store carts`,
      meanwhile(() => target.set('a/2', 'theirs')),
    )
    expect([status, await textsOf(target), await source.getText('a/2')]).toEqual([
      4,
      { 'a/1': 'x', 'a/2': 'theirs' },
      'x',
    ])
  })

  it('finishes an interrupted copy or move when the command is repeated', async () => {
    await fill(source, numbered('a/', 1100))
    const line = `${verb} --prefix a/ --to-store carts`
    const refusal = () => Response.json({ code: 'unauthenticated', detail: 'Revoked' }, { status: 401 })
    const interrupted = await trivet(line, { intercept: async (n, send) => (n < 3 ? send() : refusal()) })
    expect(interrupted).toMatchObject({ status: 1, stderr: expect.stringContaining('500 keys so far') })
    expect((await source.count()).count).toBe(verb === 'copy' ? 1100 : 600)
    expect((await trivet(line)).status).toBe(0)
    expect(await textsOf(target)).toEqual(numbered('a/', 1100))
  })

  it('a copy or move skips the keys of leases and locks', async () => {
    await using lease = await client.lease('1h')
    await source.set('a/leased', 'x', { lease })
    await fill(source, { 'a/1': 'x', 'a/job/.lock/1': 'x' })
    const { status, stdout } = await trivet(`${verb} --prefix a/ --to-store carts`)
    expect([status, await textsOf(target)]).toEqual([0, { 'a/1': 'x' }])
    expect(stdout).toContain('skipped 2 (belongs to a lease or lock)')
    expect((await trivet(`${verb} a/leased b`)).status).toBe(4)
  })

  it.each([
    '--prefix a/ --to-store carts',
    '--prefix  --all --to-store carts --overwrite',
    '--prefix a/job/.lock/ b/',
    '--prefix a/job/.lo b-',
    '--prefix plain/ a/job/.lock/ --overwrite',
    'TICKET b',
    'plain/ID TICKET --overwrite',
  ])('neither deletes, copies nor overwrites the keys of a held lock: %s', async (words) => {
    await using _lock = await source.lock('a/job', { ttl: '1h' })
    const lockEntries = () => Array.fromAsync(source.entries({ prefix: 'a/job/' }))
    const before = await lockEntries()
    const ticket = before[0]?.key ?? ''
    const id = ticket.slice('a/job/.lock/'.length)
    await source.set(`plain/${id}`, 'x')
    const { stdout } = await trivet(`${verb} ${words.replace('TICKET', ticket).replace('ID', id)}`)
    expect(stdout).toContain('(belongs to a lease or lock)')
    expect(await lockEntries()).toEqual(before)
    const keys = Object.keys(await textsOf(source)).concat(Object.keys(await textsOf(target)))
    expect(keys.filter((key) => !key.startsWith('plain/'))).toEqual(before.map(({ key }) => key))
  })

  it.each([
    ['a key that becomes too long', `a/ ${'b'.repeat(4094)}/`, 'the new key is too long'],
    ['a value that is too large', 'a/ --to-store small', 'too large for the target store'],
    ['a quota', 'a/ --to-store carts', "over the target store's quota"],
    [
      'a target inside the source',
      verb === 'move' ? 'a/ a --yes' : 'a/ a',
      'the target is inside the source prefix',
    ],
  ])(
    'a copy or move writes nothing if its initial check finds that even one key cannot be written: %s',
    async (_name, args, reason) => {
      await client.updateStore('carts', { maxKeys: 1 })
      await fill(source, { 'a/1': 'x', 'a//2': 'x'.repeat(11) })
      const { revision } = await source.count()
      expect(await trivet(`${verb} --prefix ${args}`)).toMatchObject({
        status: 4,
        stderr: expect.stringContaining(
          `1 key cannot be ${verb === 'copy' ? 'copied' : 'moved'} (${reason})`,
        ),
      })
      expect((await source.count()).revision).toBe(revision)
    },
  )

  it('refuses a missing source key, and a target that equals the source or lies inside its prefix', async () => {
    const statuses = []
    for (const args of ['a b', 'a', 'a a', '--prefix a/ a/old/'])
      statuses.push((await trivet(`${verb} ${args}`)).status)
    expect(statuses).toEqual([3, 2, 2, 2])
  })

  it('a copy or move works with a token that is limited to a prefix, and a dry run reports a target outside that prefix', async () => {
    await fill(target, { 'tenant/ä/1': 'x' })
    const token = secrets.tenant
    expect(
      (await trivet(`${verb} --store carts --prefix tenant/ä/ other/ --dry-run`, { token })).stderr,
    ).toBe(
      'access-denied: The token tenant has no grant to write "other/" in the store carts: it may write only keys that begin with "tenant/ä"',
    )
    expect((await trivet(`${verb} --store carts --prefix tenant/ä/ tenant/ä2/`, { token })).status).toBe(0)
  })
})

describe('trivet move, while others write', () => {
  const line = 'move --prefix a/ --to-store carts'

  it('moves the newest value of a key that changes meanwhile, and does not revive a deleted key', async () => {
    await fill(source, { 'a/1': 'old', 'a/2': 'old', 'a/3': 'old' })
    const { status } = await trivet(
      line,
      meanwhile(() => Promise.all([source.set('a/1', 'new'), source.delete('a/2')])),
    )
    expect([status, await textsOf(source), await textsOf(target)]).toEqual([
      0,
      {},
      { 'a/1': 'new', 'a/3': 'old' },
    ])
  })

  it('fails and leaves a key at the source if another client creates that key, or keeps changing it, during the move', async () => {
    await fill(source, { 'a/busy': '0', 'a/quiet': 'x' })
    const intercept: Options['intercept'] = (_n, send) =>
      fill(source, { 'a/busy': '1', 'a/0': 'new' }).then(send)
    expect(await trivet(line, { intercept })).toMatchObject({
      status: 4,
      stdout: expect.stringContaining('a/busy -> a/busy  (kept changing)'),
      stderr: expect.stringContaining('The source still has 2 keys'),
    })
    expect([await textsOf(source), await textsOf(target)]).toEqual([
      { 'a/0': 'new', 'a/busy': '1' },
      { 'a/quiet': 'x' },
    ])
  })

  it('succeeds if another client takes a lock under the source during the move', async () => {
    await source.set('a/1', 'x')
    await using locks = new AsyncDisposableStack()
    const takeLock = meanwhile(async () => locks.use(await source.lock('a/job')))
    expect(await trivet(line, takeLock)).toMatchObject({ status: 0, stderr: '' })
    expect(await textsOf(target)).toEqual({ 'a/1': 'x' })
  })

  it('moves a key with its new expiry if the TTL is extended meanwhile', async () => {
    await source.set('a/1', 'x', { ttl: '1h' })
    const expires = new Date(Date.now() + 1e8)
    expect(
      (
        await trivet(
          line,
          meanwhile(() => source.touch('a/1', { expires })),
        )
      ).status,
    ).toBe(0)
    expect((await target.getEntry('a/1'))?.expires).toEqual(expires)
  })

  it('still moves a key whose TTL another client removes during the move, just before the key would expire', async () => {
    let isRenewed = false
    // Retry with a longer TTL, because on a slow machine the key expires before the command has read it.
    for (let ttl = 200; !isRenewed; ttl *= 2) {
      const { expires } = await source.incrementDetailed('a/1', 1, { ttl })
      const renew = async () => {
        isRenewed = (await source.touch('a/1', { ttl: 'none' })) !== undefined
        const now = async () => Date.parse((await client.me()).time ?? '')
        await eventually(async () => expect(await now()).toBeGreaterThan(Number(expires)), { seconds: 60 })
      }
      expect((await trivet(line, meanwhile(renew))).status).toBe(0)
    }
    expect([await textsOf(source), await textsOf(target)]).toEqual([{}, { 'a/1': '1' }])
  })

  it('trivet move moves a key only once if the response to its request is lost', async () => {
    await fill(source, { 'a/1': 'x' })
    const intercept: Options['intercept'] = async (n, send) => {
      const response = await send()
      if (n === 1) throw new TypeError('fetch failed', { cause: { code: 'ECONNRESET' } })
      return response
    }
    expect(await trivet(line, { intercept })).toMatchObject({ status: 0, stdout: 'moved 1 key\n' })
    expect([await textsOf(source), await textsOf(target)]).toEqual([{}, { 'a/1': 'x' }])
  })
})

it('trivet move renames keys in a store that is at its quota', async () => {
  await fill(target, { 'a/old/1': 'x', 'a/old/2': 'x' })
  await client.updateStore('carts', { maxKeys: 2 })
  expect((await trivet('move --store carts --prefix a/old/ a/')).status).toBe(0)
  expect(await textsOf(target)).toEqual({ 'a/1': 'x', 'a/2': 'x' })
})

it('trivet import --dry-run accepts overwriting an existing key in a store that is at its key quota', async () => {
  await fill(target, { a: 'x' })
  await client.updateStore('carts', { maxKeys: 1 })
  const file = join(await temporaryDirectory(), 'keys.csv')
  await writeFile(file, 'key,value\na,y\n')
  expect(await trivet(`import ${file} --store carts --dry-run`)).toMatchObject({ status: 0 })
})

it('trivet delete --prefix deletes only after confirmation', async () => {
  await fill(source, { 'a/1': 'x', 'a/2': 'x', b: 'x' })
  const env = { TRIVET_ENDPOINTS: fixture.api.address.url, TRIVET_TOKEN: secrets.admin }
  expect(await spawnTrivet(['delete', '--prefix', 'a/'], { env, input: 'n\n' })).toMatchObject({
    status: 1,
    stderr: expect.stringContaining('Delete 2 keys with the prefix a/ in default?'),
  })
  expect((await trivet('delete --prefix a/ --dry-run')).stdout).toBe(
    'delete    a/1\ndelete    a/2\nwould delete 2 keys\n',
  )
  for (const args of ['--prefix= --yes', 'b --prefix a/', 'b --dry-run'])
    expect((await trivet(`delete ${args}`)).status).toBe(2)
  expect((await trivet('delete --prefix a/ --yes')).stdout).toMatch(/^deleted 2 keys, revision \d+\n$/)
  expect(await textsOf(source)).toEqual({ b: 'x' })
})

it('trivet keys applies --match and --limit across pages', async () => {
  await fill(source, { ...numbered('a/', 1100), 'é/*': 'x', 'é/x/y': 'x' })
  const keys = async (args: string) => (await trivet(`keys ${args}`)).stdout.trimEnd().split('\n')
  expect(await keys('--match *99[89]')).toEqual(['a/998', 'a/999'])
  expect(await keys('--match a/?99 --reverse --limit 2')).toEqual(['a/999', 'a/899'])
  expect(await keys('--limit 1001')).toHaveLength(1001)
  expect(await keys('--match é/\\*')).toEqual(['é/*'])
  expect(await keys('--match a/* --prefix é')).toEqual([''])
  expect(await keys('--match é/* --delimiter /')).toEqual(['é/'])
  expect(await keys('--match *00 --count')).toEqual(['10'])
  expect(JSON.parse((await keys('--limit 1 --json')).join())).toEqual({
    keys: [expect.objectContaining({ key: 'a/0' })],
    revision: expect.any(Number),
  })
  expect((await trivet('keys --store carts --match tenant/ä*', { token: secrets.tenant })).status).toBe(0)
})
