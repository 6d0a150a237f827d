// Tests every case of Mattermost's key-value API, byte for byte, on three nodes. Consecutive requests go to
// different nodes.

import { createHash } from 'node:crypto'
import { afterAll, beforeAll, describe, expect, it } from 'vitest'
import type { MattermostSettings } from '../../../src/api/mattermost/mattermost-api.ts'
import type { Command } from '../../../src/store/model/commands.ts'
import type { Principal, Token } from '../../../src/store/model/tokens.ts'
import { type Answered, type Asked, ask, RawClient } from '../../support/http-client.ts'
import { type RestCluster, startRestCluster } from '../../support/rest-cluster.ts'

const base = '/plugins/com.mattermost.apps/api/v1/kv'

const admin = 'the-secret-of-the-admin-0123456789'
const cart = 'the-secret-of-a-component-01234567'

/** The users and bots to whom the apps' tokens belong. */
const holders = {
  ann: { app: 'todo', user: 'ann' },
  annAgain: { app: 'todo', user: 'ann' },
  annBriefly: { app: 'todo', user: 'ann' },
  bob: { app: 'todo', user: 'bob' },
  bot: { app: 'todo', bot: 'ann' },
  annElsewhere: { app: 'polls', user: 'ann' },
} as const

type Holder = keyof typeof holders

type Minted = Extract<Command, { type: 'mintToken' }>['minted']

/**
 * The holders whose tokens are minted when the test starts. The other app's token is an initial token of the
 * cluster.
 */
const initialHolders = (Object.keys(holders) as Holder[]).filter(
  (holder) => holder !== 'annBriefly' && holder !== 'annElsewhere',
)

function secretOf(holder: Holder): string {
  return `the-mattermost-token-of-${holder}`
}

function hashOf(secret: string): string {
  return createHash('sha256').update(secret).digest('base64url')
}

function initialToken(name: string, secret: string, principal: Principal): Token {
  return { name, hash: hashOf(secret), principal }
}

function principalOf(holder: Holder): Principal {
  const { app, ...who } = holders[holder]
  return {
    type: 'app',
    app,
    holder: 'user' in who ? { type: 'user', id: who.user } : { type: 'bot', id: who.bot },
  }
}

const errorHeaders = {
  'content-type': 'text/plain; charset=utf-8',
  'x-content-type-options': 'nosniff',
} as const

/** Three nodes that know the tokens of all holders. Requests go to the nodes round-robin. */
class Site {
  readonly nodes: RestCluster

  private constructor(nodes: RestCluster) {
    this.nodes = nodes
  }

  static async start(seed: number, mattermost?: MattermostSettings, threads?: number): Promise<Site> {
    const site = new Site(
      await startRestCluster({
        seed,
        bootstrapRecord: {
          valueBytes: 65_536,
          tokens: [
            initialToken('admin', admin, { type: 'admin' }),
            initialToken('cart', cart, {
              type: 'component',
              grants: [{ store: 'default', access: 'read-write' }],
            }),
            initialToken('ann-elsewhere', secretOf('annElsewhere'), principalOf('annElsewhere')),
          ],
        },
        api: { mattermost, ...(threads === undefined ? {} : { threads }) },
      }),
    )
    for (const holder of initialHolders) await site.mint(holder)
    return site
  }

  /** Mints a holder's token. `ttl` is its TTL in milliseconds; by default the token does not expire. */
  async mint(holder: Holder, ttl?: number): Promise<void> {
    const principal = principalOf(holder)
    const name = holder.replace(/[A-Z]/g, (letter) => `-${letter.toLowerCase()}`)
    const minted = { name, hash: hashOf(secretOf(holder)), principal }
    await this.executeAsAdmin({ type: 'mintToken', minted: ttl === undefined ? minted : { ...minted, ttl } })
  }

  /** Executes a command as the admin, and throws if it is refused. */
  async executeAsAdmin(
    command:
      | { type: 'mintToken'; minted: Minted }
      | { type: 'revokeToken'; name: string }
      | { type: 'removeApp'; app: string },
  ): Promise<void> {
    const deadline = performance.now() + 10_000
    const { outcome } = await this.nodes.cluster
      .node('n1')
      .execute({ ...command, token: hashOf(admin) }, { deadline })
    if (outcome.type === 'refused') throw new Error(`${command.type}: ${outcome.code}`)
  }

  /**
   * Sends a request to the next node, below the base path. By default it uses the token of the user ann of
   * the app todo.
   */
  as(method: string, path: string, asked: Asked = {}): Promise<Answered> {
    return ask(this.nodes.next(), method, base + path, { token: secretOf('ann'), ...asked })
  }

  async set(path: string, body: string | Uint8Array, holder: Holder = 'ann'): Promise<string> {
    const answer = await this.as('POST', path, { body, token: secretOf(holder) })
    expect(answer).toMatchObject({ status: 200, headers: { 'content-type': 'application/json' } })
    expect(answer.headers['server-timing']).toMatch(/^forward;dur=/)
    return answer.text
  }

  async get(path: string, holder: Holder = 'ann'): Promise<string> {
    const answer = await this.as('GET', path, { token: secretOf(holder) })
    expect(answer).toMatchObject({ status: 200, headers: { 'content-type': 'application/json' } })
    return answer.text
  }

  /** Sends a request to the store `self` through `/v1`, by default with ann's token. */
  self(method: string, path: string, asked: Asked = {}): Promise<Answered> {
    return ask(this.nodes.next(), method, `/v1/stores/self${path}`, { token: secretOf('ann'), ...asked })
  }
}

function expectText(answer: Answered, status: number, text: string): void {
  expect(answer).toMatchObject({ status, text: `${text}\n`, headers: errorHeaders })
  expect(answer.headers['content-length']).toBe(String(Buffer.byteLength(text) + 1))
}

function modes(): [string, MattermostSettings | undefined, number?][] {
  return [
    ["following Mattermost's documentation", undefined],
    ["following Mattermost's code", { strict: true, valueBytes: 8192 }],
    ['without client threads', undefined, 0],
  ]
}

describe.each(modes())('the key-value API for Mattermost apps (%s)', (_, settings, threads) => {
  let site: Site

  beforeAll(async () => {
    site = await Site.start(41, settings, threads)
  })
  afterAll(() => site.nodes[Symbol.asyncDispose]())

  it('returns the stored JSON byte for byte', async () => {
    const text = ' {"b" : 1.0,\n"a":[1e2, "\\u00e9é"],"b":2 } '
    await site.set('/exact', text)
    expect(await site.get('/exact')).toBe(text)
    const answer = await site.as('GET', '/exact')
    expect(answer.headers['content-type']).toBe('application/json')
    expect(answer.headers['content-length']).toBe(String(Buffer.byteLength(text)))
  })

  it('returns an empty object for a missing key, never 404', async () => {
    expect(await site.get('/missing')).toBe('{}')
    expect(await site.get('/my/missing')).toBe('{}')
  })

  it.each(['"text"', '""', '0', '-1.5e3', 'true', 'null', '[]', '[[1,{"a":[]}],2]', '{}'])(
    'the Mattermost API stores any kind of JSON value, and returns it unchanged: %s',
    async (text) => {
      expect(await site.set('/any', text)).toBe('{"changed":true}\n')
      expect(await site.get('/any')).toBe(text)
    },
  )

  it('treats PUT like POST', async () => {
    const put = await site.as('PUT', '/put', { body: '1' })
    expect(put).toMatchObject({ status: 200, text: '{"changed":true}\n' })
    expect(await site.get('/put')).toBe('1')
  })

  it('answers a delete with an empty 200, whether or not the key exists', async () => {
    await site.set('/deleted', '1')
    for (let time = 0; time < 2; time += 1) {
      const answer = await site.as('DELETE', '/deleted')
      expect(answer).toMatchObject({ status: 200, text: '', headers: { 'content-length': '0' } })
      expect(answer.headers['content-type']).toBeUndefined()
      expect(await site.get('/deleted')).toBe('{}')
    }
  })

  it('refuses a request without a valid token', async () => {
    for (const [method, body] of [['GET'], ['POST', '1'], ['PUT', '1'], ['DELETE']] as const) {
      for (const token of [undefined, 'a-token-that-nobody-registered']) {
        const answer = await site.as(method, '/key', { token, body })
        expectText(answer, 401, 'user ID is required: unauthorized')
      }
    }
  })

  it('refuses a token that was revoked, on every node at once', async () => {
    await site.set('/revoked', '1', 'annAgain')
    await site.executeAsAdmin({ type: 'revokeToken', name: 'ann-again' })
    try {
      for (const method of ['GET', 'DELETE', 'GET']) {
        const answer = await site.as(method, '/revoked', { token: secretOf('annAgain') })
        expectText(answer, 401, 'user ID is required: unauthorized')
      }
      // The data survives the revocation, because it belongs to the holder and not to the token.
      expect(await site.get('/revoked', 'ann')).toBe('1')
    } finally {
      await site.mint('annAgain')
    }
  })

  it('refuses a token that has expired', async () => {
    await site.set('/expiring', '1')
    await site.mint('annBriefly', 300)
    const asked = { token: secretOf('annBriefly') }
    const deadline = performance.now() + 10_000
    let answer = await site.as('GET', '/expiring', asked)
    expect(answer).toMatchObject({ status: 200, text: '1' })
    while (answer.status === 200 && performance.now() < deadline) {
      answer = await site.as('GET', '/expiring', asked)
    }
    expectText(answer, 401, 'user ID is required: unauthorized')
    expectText(await site.as('DELETE', '/expiring', asked), 401, 'user ID is required: unauthorized')
  })

  it('refuses an admin token and a service token, because they belong to no app', async () => {
    for (const token of [admin, cart]) {
      for (const [method, body] of [['GET'], ['POST', '1'], ['DELETE']] as const) {
        const answer = await site.as(method, '/key', { token, body })
        expectText(answer, 401, 'not an app session: unauthorized')
      }
    }
  })

  it.each([
    ['an empty body', ''],
    ['only spaces', '  '],
    ['a word', 'hello'],
    ['half of an object', '{"a":1'],
    ['two JSON texts', '1 2'],
    ['a byte order mark', '\ufeff1'],
    ['invalid UTF-8', Buffer.from('"\xff"', 'latin1')],
  ])('the Mattermost API refuses a value that is not valid JSON: %s', async (_what, body) => {
    await site.set('/valid', '1')
    expectText(await site.as('POST', '/valid', { body }), 400, 'payload is not valid json: invalid input')
    expect(await site.get('/valid')).toBe('1')
  })

  it('the Mattermost API accepts a value of 8192 bytes, and refuses a larger value before it checks the token', async () => {
    const max = JSON.stringify('x'.repeat(8190))
    expect(await site.set('/large', max)).toBe('{"changed":true}\n')
    expect(await site.get('/large')).toBe(max)
    const body = `${max} `
    expectText(await site.as('POST', '/large', { body }), 500, 'size limit of 8Kb exceeded')
    expectText(await site.as('PUT', '/large', { body, token: undefined }), 500, 'size limit of 8Kb exceeded')
    const raw = await RawClient.connect(Number(new URL(site.nodes.next()).port))
    raw.say(
      `POST ${base}/large HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: chunked\r\n\r\n2001\r\n${body}\r\n0\r\n\r\n`,
    )
    await raw.until(({ answers }) => answers.length === 1)
    expect(raw.answers[0]).toMatchObject({ status: 500, text: 'size limit of 8Kb exceeded\n' })
    raw.close()
    expect(await site.get('/large')).toBe(max)
  })

  it.each(['', '/', '/key/', '//key', '/a/b/c', '/a%2Fb%2Fc', '/%2E', '/%2e%2e', '/a/..'])(
    'the Mattermost API responds 404 to a path that names no key: %j',
    async (path) => {
      for (const method of ['GET', 'POST', 'DELETE', 'PATCH']) {
        expectText(await site.as(method, path), 404, '404 page not found')
      }
      const head = await site.as('HEAD', path)
      expect(head).toMatchObject({ status: 404, text: '' })
    },
  )

  it.each(['HEAD', 'PATCH', 'OPTIONS', 'TRACE', 'PROPFIND'])(
    'the Mattermost API responds 405 to an unsupported method: %s',
    async (method) => {
      const answer = await site.as(method, '/key', { token: undefined })
      expect(answer).toMatchObject({ status: 405, text: '', headers: { allow: 'GET, POST, PUT, DELETE' } })
      expect(answer.headers['content-type']).toBeUndefined()
    },
  )

  it('treats an encoded slash in the path as the separator between prefix and key', async () => {
    await site.set('/ab%2Fkey', '"encoded"')
    expect(await site.get('/ab/key')).toBe('"encoded"')
  })

  it('refuses a path that is not UTF-8', async () => {
    expectText(await site.as('GET', '/%ff'), 400, 'path is not percent-encoded UTF-8: invalid input')
    expectText(await site.as('GET', '/%4'), 400, 'path is not percent-encoded UTF-8: invalid input')
  })

  it('ignores the Content-Type of a request', async () => {
    const types = [undefined, 'text/plain;charset=UTF-8', 'application/x-www-form-urlencoded', 'nonsense', '']
    for (const [index, type] of types.entries()) {
      const headers = type === undefined ? {} : { 'content-type': type }
      const answer = await site.as('POST', '/typed', { body: `{"n":${index}}`, headers })
      expect(answer).toMatchObject({ status: 200, text: '{"changed":true}\n' })
    }
    const headers = { 'content-type': 'application/json' }
    expect(await site.as('GET', '/typed', { headers })).toMatchObject({ status: 200, text: '{"n":4}' })
    expect(await site.as('DELETE', '/typed', { headers })).toMatchObject({ status: 200, text: '' })
  })

  it('finds the token in a Bearer header, a token header, the cookie or the query', async () => {
    const secret = secretOf('ann')
    await site.set('/found', '"ann"')
    const places = [
      { headers: { authorization: `BEARER ${secret}` } },
      { headers: { authorization: `bearer ${secret}` } },
      { headers: { authorization: `token ${secret}` } },
      { headers: { cookie: `a=b; MMAUTHTOKEN=${secret}` } },
      { query: `?access_token=${secret}` },
    ]
    for (const { headers = {}, query = '' } of places) {
      const answer = await site.as('GET', `/found${query}`, { token: undefined, headers })
      expect(answer).toMatchObject({ status: 200, text: '"ann"' })
    }
  })

  it('ignores headers that claim an identity, such as Mattermost-User-Id', async () => {
    const headers = {
      'mattermost-user-id': 'bob',
      'mattermost-session-id': 'session',
      'mattermost-plugin-id': 'com.mattermost.apps',
      'mattermost-app-id': 'polls',
    }
    await site.set('/claimed', '"bob"', 'bob')
    expectText(
      await site.as('GET', '/claimed', { token: undefined, headers }),
      401,
      'user ID is required: unauthorized',
    )
    expect(await site.as('GET', '/claimed', { headers })).toMatchObject({ status: 200, text: '{}' })
  })

  it('gives each user, bot and app separate keys, which all tokens of that user or bot share', async () => {
    const all = initialHolders.filter((holder) => holder !== 'annAgain')
    for (const holder of all) await site.set('/whose', JSON.stringify(holder), holder)
    for (const holder of all) expect(await site.get('/whose', holder)).toBe(JSON.stringify(holder))
    expect(await site.get('/whose', 'annAgain')).toBe('"ann"')
    await site.as('DELETE', '/whose', { token: secretOf('bob') })
    expect(await site.get('/whose', 'bob')).toBe('{}')
    expect(await site.get('/whose', 'bot')).toBe('"bot"')
  })

  it('key prefixes are case-sensitive, and a prefix with trailing spaces equals the prefix without them', async () => {
    await site.set('/k', '"none"')
    await site.set('/A/k', '"A"')
    await site.set('/a/k', '"a"')
    await site.set('/AB/k', '"AB"')
    await site.set('/K', '"upper"')
    expect(await site.get('/k')).toBe('"none"')
    expect(await site.get('/A/k')).toBe('"A"')
    expect(await site.get('/A%20/k')).toBe('"A"')
    expect(await site.get('/a/k')).toBe('"a"')
    expect(await site.get('/AB/k')).toBe('"AB"')
    expect(await site.get('/%20%20/k')).toBe('"none"')
    expect(await site.get('/%20/k')).toBe('"none"')
    expect(await site.get('/K')).toBe('"upper"')
    expect(await site.get('/B/k')).toBe('{}')
  })

  it('an app token reaches its keys through /v1 as the store "self", and can open no other store', async () => {
    const asked = { token: secretOf('ann') }
    const self = { name: 'self', maxValueBytes: 65_536 }
    expect((await site.self('GET', '')).json).toEqual(self)
    expect((await ask(site.nodes.next(), 'GET', '/v1/stores', asked)).json).toEqual({ stores: [self] })
  })

  it('the Mattermost API and the store "self" on /v1 share the same keys', async () => {
    await site.set('/shared', '{"a":1}')
    await site.set('/ns/shared', '2')
    const read = await site.self('GET', '/keys/ns/shared')
    expect(read).toMatchObject({ status: 200, text: '2', headers: { 'content-type': 'application/json' } })
    const listed = await site.self('GET', '/keys?prefix=ns/')
    expect(listed.json['keys']).toMatchObject([{ key: 'ns/shared' }])
    const bytes = Buffer.from([0xff, 0, 1, 0x22])
    await site.self('PUT', '/keys/binary', { body: bytes, headers: { 'content-type': 'text/html' } })
    const answer = await site.as('GET', '/binary')
    expect(answer.body).toEqual(bytes)
    // A browser must not run a stored page in the node's origin.
    expect(answer.headers).toMatchObject({
      'content-type': 'application/json',
      'x-content-type-options': 'nosniff',
    })
  })

  it('refuses a prefix and key that exceed 4,096 bytes together', async () => {
    const longest = 'k'.repeat(4093)
    await site.set(`/ab/${longest}`, '1')
    expect(await site.get(`/ab/${longest}`)).toBe('1')
    expectText(
      await site.as('GET', `/ab/${longest}k`),
      400,
      'prefix and key have at most 4096 bytes, these have 4097: invalid input',
    )
  })

  it('keeps the connection usable after every kind of response', async () => {
    const raw = await RawClient.connect(Number(new URL(site.nodes.next()).port))
    const head = (method: string, path: string) =>
      `${method} ${base}${path} HTTP/1.1\r\nHost: x\r\nAuthorization: BEARER ${secretOf('ann')}\r\n`
    const requests = [
      `${head('POST', '/again')}Content-Length: 1\r\n\r\n7`,
      `${head('POST', '/again')}Content-Length: 1\r\n\r\nx`,
      `${head('GET', '/a/b/c')}\r\n`,
      `${head('PATCH', '/again')}Content-Length: 1\r\n\r\n7`,
      `${head('GET', '/again')}\r\n`,
    ]
    for (const [index, request] of requests.entries()) {
      raw.say(request)
      await raw.until(({ answers }) => answers.length === index + 1)
    }
    expect(raw.answers.map(({ status, text }) => [status, text])).toEqual([
      [200, '{"changed":true}\n'],
      [400, 'payload is not valid json: invalid input\n'],
      [404, '404 page not found\n'],
      [405, ''],
      [200, '7'],
    ])
    raw.close()
  })
})

describe("the Mattermost API in its default mode, which follows Mattermost's documentation", () => {
  let site: Site

  beforeAll(async () => {
    site = await Site.start(42, { strict: false, valueBytes: 10_240 })
  })
  afterAll(() => site.nodes[Symbol.asyncDispose]())

  it('a set reports changed: false if the key already has exactly the same bytes', async () => {
    expect(await site.set('/same', '{"a":1}')).toBe('{"changed":true}\n')
    expect(await site.set('/same', '{"a":1}')).toBe('{"changed":false}\n')
    expect(await site.set('/same', '{"a": 1}')).toBe('{"changed":true}\n')
    await site.as('DELETE', '/same')
    expect(await site.set('/same', '{"a": 1}')).toBe('{"changed":true}\n')
  })

  it('a set of the same bytes over a text/plain value reports no change, but makes the content type JSON', async () => {
    await site.self('PUT', '/keys/retyped', { body: '[1]', headers: { 'content-type': 'text/plain' } })
    expect(await site.set('/retyped', '[1]')).toBe('{"changed":false}\n')
    const read = await site.self('GET', '/keys/retyped')
    expect(read.headers['content-type']).toBe('application/json')
  })

  it('a key prefix of more than two bytes is accepted, and has its own keys', async () => {
    await site.set('/my-app/key', '"mine"')
    expect(await site.get('/my-app/key')).toBe('"mine"')
    expect(await site.get('/my/key')).toBe('{}')
    expect(await site.get('/key')).toBe('{}')
  })

  it('the value size limit is configurable', async () => {
    const max = JSON.stringify('x'.repeat(10_238))
    expect(await site.set('/sized', max)).toBe('{"changed":true}\n')
    expectText(await site.as('POST', '/sized', { body: `${max} ` }), 500, 'size limit of 10Kb exceeded')
  })

  it('removing an app deletes only the keys and tokens of its users, on every node', async () => {
    await site.set('/kept', '"polls"', 'annElsewhere')
    for (const holder of ['ann', 'bob', 'bot'] as const) await site.set('/kept', '1', holder)
    await site.executeAsAdmin({ type: 'removeApp', app: 'todo' })
    for (const holder of ['ann', 'bob', 'bot'] as const) {
      const answer = await site.as('GET', '/kept', { token: secretOf(holder) })
      expectText(answer, 401, 'user ID is required: unauthorized')
    }
    expect(await site.get('/kept', 'annElsewhere')).toBe('"polls"')
    // An app that is installed again starts without keys.
    for (const holder of ['ann', 'bob', 'bot'] as const) {
      await site.mint(holder)
      expect(await site.get('/kept', holder)).toBe('{}')
    }
  })

  it('a request waits for a leader election, and gets 503 if no leader is elected in time', async () => {
    const { cluster } = site.nodes
    const leader = await cluster.leader()
    const others = cluster.ids.filter((id) => id !== leader)
    await site.set('/waited', '1')
    cluster.partition([leader], others)
    const apis = site.nodes.apis.filter((_api, at) => cluster.ids[at] !== leader)
    for (const api of apis) {
      const answer = await ask(api.address.url, 'POST', `${base}/waited`, {
        token: secretOf('ann'),
        body: '2',
      })
      expect(answer.status).toBe(200)
    }
    const alone = site.nodes.apis[cluster.ids.indexOf(leader)]?.address.url ?? ''
    const headers = { 'trivet-timeout': '300ms' }
    for (const method of ['GET', 'DELETE']) {
      const answer = await ask(alone, method, `${base}/waited`, { token: secretOf('ann'), headers })
      expect([503, 504]).toContain(answer.status)
      expect(answer.headers).toMatchObject(errorHeaders)
      expect(answer.text).toMatch(/^[A-Z].*[^\n]\n$/)
    }
    cluster.network.heal()
    await cluster.ready()
    expect(await site.get('/waited')).toBe('2')
  })
})

describe("the Mattermost API in strict mode, which imitates Mattermost's server", () => {
  let site: Site

  beforeAll(async () => {
    site = await Site.start(43, { strict: true, valueBytes: 8192 })
  })
  afterAll(() => site.nodes[Symbol.asyncDispose]())

  it('in strict mode, the Mattermost API reports a change even if a set stores the same value again', async () => {
    expect(await site.set('/same', '1')).toBe('{"changed":true}\n')
    expect(await site.set('/same', '1')).toBe('{"changed":true}\n')
  })

  it('in strict mode, the Mattermost API refuses a key prefix of more than two bytes', async () => {
    const sentence = 'prefix "ABC" is longer than the limit of 2 ASCII characters'
    expectText(await site.as('GET', '/ABC/key'), 500, sentence)
    expectText(await site.as('POST', '/ABC/key', { body: '1' }), 500, sentence)
    expectText(await site.as('DELETE', '/ABC/key'), 500, sentence)
    // The checks of the JSON and the token come before the check of the prefix, so their errors win.
    expectText(
      await site.as('POST', '/ABC/key', { body: 'x' }),
      400,
      'payload is not valid json: invalid input',
    )
    expectText(await site.as('GET', '/ABC/key', { token: admin }), 401, 'not an app session: unauthorized')
  })
})
