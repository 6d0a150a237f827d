// Tests which JWTs a login rule accepts, and how a node fetches the keys of an issuer. This test runs every
// issuer itself.

import { copyFile, mkdtemp, rm, writeFile } from 'node:fs/promises'
import type { RequestListener, ServerResponse } from 'node:http'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { setImmediate } from 'node:timers/promises'
import { gzipSync } from 'node:zlib'
import { type CryptoKey, exportSPKI, importJWK, SignJWT, UnsecuredJWT } from 'jose'
import { afterAll, beforeAll, describe, expect, it, onTestFinished } from 'vitest'
import { createApi } from '../../../src/api/server.ts'
import type { LoginRule } from '../../../src/node/config/config-logins.ts'
import { loginLimits } from '../../../src/protocol/login.ts'
import { systemClock } from '../../../src/runtime/clock.ts'
import { connect } from '../../../src/sdk/index.ts'
import { createService } from '../../../src/service/service.ts'
import { hashSecret } from '../../../src/service/tokens.ts'
import { eventually } from '../../../src/testing/eventually.ts'
import { ask, listeningLogger, RawClient } from '../../support/http-client.ts'
import {
  certificateFile,
  discoveryPath,
  inSeconds,
  keysPath,
  newKey,
  TestIssuer,
} from '../../support/jwt-issuer.ts'
import { SimulatedCluster } from '../../support/simulated-cluster.ts'

const wholeStoreGrants = [{ store: 'default', access: 'read-write' }] as const
const minute = 60_000
let cluster: SimulatedCluster

beforeAll(async () => {
  const principal = { type: 'component', grants: wholeStoreGrants, mint: true } as const
  const tokens = ['web', 'other'].map((name) => ({ name, hash: hashSecret(name), principal }))
  const admin = { name: 'admin', hash: hashSecret('admin'), principal: { type: 'admin' } } as const
  cluster = await SimulatedCluster.start({
    seed: 1,
    nodes: 1,
    bootstrapRecord: { tokens: [admin, ...tokens] },
  })
})

afterAll(() => cluster[Symbol.asyncDispose]())

async function startIssuer(options?: Parameters<typeof TestIssuer.start>[0]): Promise<TestIssuer> {
  const issuer = await TestIssuer.start(options)
  onTestFinished(() => issuer[Symbol.dispose]())
  return issuer
}

/**
 * Starts a server whose key caches and rate limits use a clock that only `time` advances. The first fetch of
 * keys times out only when the test calls `timeOut`.
 */
async function serve(...logins: readonly LoginRule[]) {
  const time = { ms: 0 }
  const fetches: AbortController[] = []
  const timeout = () => {
    const aborter = new AbortController()
    fetches.push(aborter)
    return aborter.signal
  }
  const start = performance.now()
  const clock = { ...systemClock(), sinceBoot: () => time.ms, monotonic: () => start + time.ms, timeout }
  const service = createService({
    node: cluster.node('n1'),
    limits: { keyBytes: 4096, valueBytes: 1024 },
    logins,
    clock,
  })
  const logger = listeningLogger()
  const api = await createApi({ service, logger, closeTimeoutMs: 200 })
  await api.listen({ host: '127.0.0.1', port: 0 })
  onTestFinished(() => api.close())
  const send = (method: string, path: string, token: string, timeout = '30s') =>
    ask(api.address.url, method, path, { token, headers: { 'trivet-timeout': timeout } })
  const post = (jwt: string, rule = 'web') => send('POST', `/v1/login/${rule}`, jwt)
  const wait = () => ({ deadline: clock.monotonic() + 30_000 })
  return {
    time,
    api,
    logger,
    service,
    send,
    post,
    timeOut: () => fetches[0]?.abort(),
    /** Returns `ok`, or the error code and the reason that the log would show. */
    tryLogin: async (jwt: string | Promise<string>, rule = 'web') =>
      service.logins.login(rule, await jwt, wait()).then(
        () => 'ok',
        ({ code, reason, detail }) => `${code}: ${reason ?? detail}`,
      ),
    tokenOf: async (jwt: Promise<string>, rule = 'web') => service.logins.login(rule, await jwt, wait()),
  }
}

describe('a login with a JWT', () => {
  it("returns a 15-minute secret for a valid JWT, and logs the subject and the name of the user's token", async () => {
    const issuer = await startIssuer()
    const { post, send, logger } = await serve(issuer.rule('web'))
    const jwt = await issuer.sign({ sub: 'auth0|4711' })
    const { status, json, headers } = await post(jwt)
    expect([status, headers['cache-control']]).toEqual([200, 'no-store'])
    const ttlMs = Date.parse(String(json['expires'])) - Date.parse(String(json['time']))
    expect(Math.round(ttlMs / minute)).toBe(15)
    const name = expect.stringMatching(/^web:auth0\|4711~[\w-]{22}$/)
    expect((await send('GET', '/v1/me', String(json['secret']))).json).toMatchObject({
      principal: { name },
      grants: [{ prefix: 'users/auth0|4711/' }],
    })
    expect((await post(jwt)).json['secret']).toBe(json['secret'])
    expect(logger.lines).toEqual([
      { level: 'info', message: 'a subject has logged in', fields: { token: name, subject: 'auth0|4711' } },
    ])
  })

  it('responds 401 to a bad JWT, and logs the reason at most ten times a second', async () => {
    const issuer = await startIssuer()
    const { post, logger } = await serve(issuer.rule('web'))
    const jwt = await issuer.sign({ aud: 'shop' })
    const bad = await post(jwt)
    const noRule = await post(jwt, 'nothing')
    expect([bad.status, noRule.text]).toEqual([401, bad.text])
    expect(logger.lines.map(({ fields }) => fields)).toMatchObject([
      { request: bad.headers['trivet-request'], detail: expect.stringMatching(/aud .*"shop"/) },
      { detail: 'this node has no such rule' },
    ])
    await Promise.all(Array.from({ length: 60 }, () => post(jwt)))
    expect(logger.lines.length).toBeLessThan(60)
    expect(JSON.stringify(logger.lines)).not.toContain(jwt.split('.')[2])
  })

  it.each(['RS256', 'PS256', 'ES384', 'EdDSA'])(
    'accepts each supported signature algorithm: %s',
    async (alg) => {
      const issuer = await startIssuer({ alg })
      expect(await (await serve(issuer.rule('web'))).tryLogin(issuer.sign())).toBe('ok')
    },
  )

  it("accepts a JWT only if the issuer's own key has signed it", async () => {
    const issuer = await startIssuer()
    const forger = await startIssuer()
    const { tryLogin } = await serve(issuer.rule('web'))
    const claims = { iss: issuer.url, aud: 'trivet', sub: 'ann', exp: inSeconds(60) }
    expect(await tryLogin(new UnsecuredJWT(claims).encode())).toMatch('the algorithm "none" is not allowed')
    const jwk = issuer.keys[0]?.jwk ?? {}
    for (const secret of [JSON.stringify(jwk), await exportSPKI((await importJWK(jwk)) as CryptoKey)]) {
      const jwt = new SignJWT(claims)
        .setProtectedHeader({ alg: 'HS256', kid: 'first' })
        .sign(Buffer.from(secret))
      expect(await tryLogin(jwt)).toMatch('the algorithm "HS256" is not allowed')
    }
    for (const text of ['trv_secret', 'a.b.c', '..', 'e30.e30.', 'e30.a.b.c.d'])
      expect(await tryLogin(text)).toMatch(/^unauthenticated/)
    expect(issuer.requests).toEqual([])
    const keysUrl = forger.url + keysPath
    for (const header of [
      { kid: undefined },
      {},
      { jwk: forger.keys[0]?.jwk },
      { jku: keysUrl },
      { x5u: keysUrl },
    ])
      expect(await tryLogin(forger.sign(claims, { header }))).toMatch('unauthenticated: the signature')
    expect(await tryLogin(forger.sign(claims, { header: { kid: keysUrl } }))).toMatch('no key')
    expect(await tryLogin(issuer.sign({}, { header: { b64: false } }))).toMatch('must be encoded')
    expect(await tryLogin(issuer.sign({}, { header: { kid: [] } }))).toMatch('is no text')
    expect(forger.requests).toEqual([])
  })

  it('refuses a JWT with the wrong issuer, audience or validity period', async () => {
    const issuer = await startIssuer()
    const another = await startIssuer()
    const { tryLogin } = await serve(issuer.rule('web'))
    const table: readonly (readonly [object, string])[] = [
      [{ iss: another.url }, 'the claim iss'],
      [{ iss: `${issuer.url}/` }, 'the claim iss'],
      [{ iss: undefined }, 'the claim iss'],
      [{ aud: undefined }, 'the claim aud'],
      [{ aud: 'trivet2' }, 'the claim aud'],
      [{ aud: ['a', 'b'] }, 'the claim aud'],
      [{ aud: [] }, 'the claim aud'],
      [{ aud: ['a', 'trivet'] }, 'ok'],
      [{ exp: undefined }, 'the claim exp'],
      [{ exp: String(inSeconds(60)) }, 'the claim exp'],
      [{ exp: inSeconds(-31) }, 'the claim exp'],
      [{ nbf: inSeconds(120) }, 'the claim nbf'],
      [{ nbf: null }, 'the claim nbf'],
      [{ iat: 'now' }, 'the claim iat'],
      // The next two JWTs come from an issuer whose clock is slightly wrong.
      [{ exp: inSeconds(-2) }, 'ok'],
      [{ nbf: inSeconds(25), iat: inSeconds(25) }, 'ok'],
      [{ padding: 'x'.repeat(12_000) }, 'ok'],
      [{ padding: 'x'.repeat(12_300) }, 'the JWT has more than 16384 bytes'],
    ]
    for (const [claims, expected] of table)
      expect(await tryLogin(issuer.sign(claims))).toMatch(
        expected === 'ok' ? /^ok$/ : `unauthenticated: ${expected}`,
      )
    expect(another.requests).toEqual([])
  })

  it('requires claims to match exactly, so a JWT of another CI repository is refused', async () => {
    const issuer = await startIssuer()
    const require = [
      ['repository_id', ['4711', '9007199254740992']],
      ['ref', ['main', 'next']],
      ['protected', ['true']],
    ] as const
    const { tryLogin } = await serve(issuer.rule('web', { require, grants: wholeStoreGrants }))
    const job = {
      sub: 'repo:shop/api:ref:refs/heads/main',
      repository_id: '4711',
      ref: 'main',
      protected: true,
    }
    for (const claims of [{}, { ref: 'next' }, { repository_id: 4711 }, { protected: 'true' }])
      expect(await tryLogin(issuer.sign({ ...job, ...claims }))).toBe('ok')
    for (const repository_id of [
      '4712',
      '47110',
      ' 4711',
      ['4711'],
      { id: '4711' },
      2 ** 53,
      null,
      undefined,
    ])
      expect(await tryLogin(issuer.sign({ ...job, repository_id }))).toMatch(
        'unauthenticated: the claim repository_id',
      )
    expect(await tryLogin(issuer.sign({ ...job, ref: 'Main' }))).toMatch('the claim ref')
    expect(await tryLogin(issuer.sign({ ...job, protected: false }))).toMatch('the claim protected')
  })
})

describe('the conditions of a rule', () => {
  it('a `contains` condition matches a JWT claim that is a list or is nested, but a `require` condition needs an exact top-level value', async () => {
    const issuer = await startIssuer()
    const { tryLogin, service } = await serve()
    const table: readonly (readonly [string, object, string])[] = [
      ['groups', { groups: ['all', 'staff'] }, 'contains'],
      ['groups', { groups: 'staff' }, 'contains require'],
      ['groups', { groups: ['ex-staff', 'Staff', ['staff'], { staff: true }] }, ''],
      ['groups', { groups: 'all staff' }, ''],
      ['groups', { groups: { 0: 'staff' } }, ''],
      ['groups', {}, ''],
      ['a.b', { a: { b: 'staff' } }, ''],
      ['https://a/b', { 'https://a/b': ['staff'] }, 'contains'],
      ['/a/b', { a: { b: ['staff'] } }, 'contains'],
      ['/a/b', { a: { b: 'staff' } }, 'contains'],
      ['/a/b', { '/a/b': 'staff', a: null }, 'require'],
      ['/a~1b/~01', { 'a/b': { '~1': 'staff' } }, 'contains'],
      ['/a/0', { a: [1] }, 'contains'],
      ['/a/0', { a: '1' }, ''],
      ['/a/length', { a: ['other'] }, ''],
      ['/constructor/length', {}, ''],
    ]
    for (const [claim, claims, accepting] of table) {
      for (const key of ['contains', 'require']) {
        service.logins.setRules([issuer.rule('web', { [key]: [[claim, ['1', 'staff']]] })])
        expect(await tryLogin(issuer.sign(claims)), `${key} ${claim} ${JSON.stringify(claims)}`).toMatch(
          accepting.includes(key) ? /^ok$/ : `unauthenticated: the claim ${claim}`,
        )
      }
    }
  })

  it('a JWT is refused if it fails any one condition of its login rule, including an audience in a custom claim', async () => {
    const issuer = await startIssuer()
    const contains = [
      ['groups', ['staff']],
      ['roles', ['writer']],
    ] as const
    const require = [['use', ['access']]] as const
    const { tryLogin } = await serve(issuer.rule('web', { audienceClaim: 'client_id', contains, require }))
    const all = { client_id: 'trivet', groups: ['staff'], roles: ['writer'], use: 'access' }
    expect(await tryLogin(issuer.sign({ ...all, aud: undefined }))).toBe('ok')
    for (const claim of Object.keys(all))
      expect(await tryLogin(issuer.sign({ ...all, [claim]: undefined }))).toMatch(`the claim ${claim}`)
    expect(await tryLogin(issuer.sign({ ...all, use: ['access'] }))).toMatch('"contains"')
  })
})

describe('the endpoint that explains a login', () => {
  it('tells only an admin why a JWT would be accepted or refused, and creates no token', async () => {
    const issuer = await startIssuer()
    const contains = [['groups', ['staff']]] as const
    const { api, post, tokenOf, tryLogin } = await serve(issuer.rule('web', { contains }))
    await using admin = connect({ endpoints: [api.address.url], token: 'admin', timeout: '30s' })
    const member = issuer.sign({ sub: 'explained', groups: ['staff'] })
    const before = await admin.tokens()
    const explanation = await admin.explainLogin('web', await member)
    expect(await admin.tokens()).toEqual(before)
    const { name, subject, grants, secret } = await tokenOf(member)
    expect(explanation).toEqual({ verdict: 'admitted', subject, token: name, grants })

    const unauthorized = await issuer.sign({ groups: ['a\n\u001b[2J\u009b\u202e'] })
    const { reason } = await admin.explainLogin('web', unauthorized)
    expect(reason).toMatch(/^[ -~]*groups[ -~]*staff[ -~]*$/)
    expect(await tryLogin(unauthorized)).toBe(`unauthenticated: ${reason}`)
    expect((await post(unauthorized)).text).toBe((await post(unauthorized, 'nothing')).text)
    for (const token of ['web', secret]) {
      await using other = connect({ endpoints: [api.address.url], token, timeout: '30s' })
      await expect(other.explainLogin('web', unauthorized)).rejects.toMatchObject({ code: 'access-denied' })
    }
  })

  it("gives the reason if the login rule is missing, its parent token is unusable, or the issuer's keys cannot be fetched", async () => {
    const issuer = await startIssuer()
    const broken = await startIssuer()
    broken.discovery = { issuer: 'another' }
    const grants = [{ store: 'carts', access: 'read' }] as const
    const { api } = await serve(issuer.rule('alone'), issuer.rule('web', { grants }), broken.rule('other'))
    await using admin = connect({ endpoints: [api.address.url], token: 'admin', timeout: '30s' })
    const table = [
      ['nothing', 'refused', 'no such rule'],
      ['alone', 'refused', 'token create alone'],
      ['web', 'refused', 'grants more'],
      ['other', 'undecided', 'must name the issuer'],
    ] as const
    for (const [rule, verdict, reason] of table)
      expect(await admin.explainLogin(rule, await issuer.sign())).toEqual({
        verdict,
        reason: expect.stringContaining(reason),
      })
  })
})

describe('a login, given the subject of a JWT', () => {
  it('percent-encodes the subject for {sub:encoded}, so that a subject with a slash gets its own key prefix', async () => {
    const issuer = await startIssuer()
    const grants = [{ ...wholeStoreGrants[0], prefix: 'users/{sub:encoded}/' }]
    const { tokenOf, tryLogin } = await serve(issuer.rule('web', { grants }))
    const table = { a: 'a', 'a/b': 'a%2Fb', 'a%2Fb': 'a%252Fb', '../a': '..%2Fa', '{sub}': '%7Bsub%7D' }
    for (const [sub, encoded] of Object.entries(table))
      expect((await tokenOf(issuer.sign({ sub }))).grants[0]?.prefix).toBe(`users/${encoded}/`)
    for (const sub of ['.', '..', '.lock'])
      expect(await tryLogin(issuer.sign({ sub }))).toMatch('could leave its prefix')
  })

  it('refuses a subject that is not a valid string, or that could leave its key prefix', async () => {
    const issuer = await startIssuer()
    const { tryLogin } = await serve(issuer.rule('web'))
    for (const sub of [
      '',
      undefined,
      null,
      7,
      ['ann'],
      {},
      'x'.repeat(256),
      'é'.repeat(128),
      'a\nb',
      'a\0',
      '\ud800',
    ])
      expect(await tryLogin(issuer.sign({ sub }))).toMatch(
        'unauthenticated: sub must be a text of 1 to 255 bytes',
      )
    for (const sub of ['ann/cart', '/', '.', '..', '.lock'])
      expect(await tryLogin(issuer.sign({ sub }))).toMatch('could leave its prefix')
  })

  it('gives each subject its own token and prefix, however long or unusual the subject is', async () => {
    const issuer = await startIssuer()
    const { tokenOf } = await serve(issuer.rule('web'), issuer.rule('other', { grants: wholeStoreGrants }))
    const subjects = [
      'ann',
      'anna',
      'Ann',
      'ä',
      'ö',
      '😀',
      'a b',
      '$&',
      "$'",
      '{sub}',
      '{sub:encoded}',
      'x'.repeat(254),
      'x'.repeat(255),
    ]
    const tokens = await Promise.all(subjects.map((sub) => tokenOf(issuer.sign({ sub }))))
    expect(new Set(tokens.map(({ name }) => name)).size).toBe(subjects.length)
    expect(tokens.map(({ grants }) => grants[0]?.prefix)).toEqual(subjects.map((sub) => `users/${sub}/`))
    // These subjects get equal grants, and the readable parts of their token names are equal too.
    const alike = ['ä', 'Ä', 'x'.repeat(254), 'x'.repeat(255)]
    const others = await Promise.all(alike.map((sub) => tokenOf(issuer.sign({ sub }), 'other')))
    expect(new Set(others.map(({ name }) => name)).size).toBe(alike.length)
  })

  it('gives a user a different token if the issuer or the grants change, but not if the grants are only reordered', async () => {
    const issuer = await startIssuer()
    const another = await startIssuer()
    const grants = ['a/{sub}/', 'b/{sub}/'].map((prefix) => ({ ...wholeStoreGrants[0], prefix }))
    const { tokenOf, service } = await serve()
    const nameAt = async (at: TestIssuer, granted: typeof grants) => {
      service.logins.setRules([at.rule('web', { grants: granted })])
      return (await tokenOf(at.sign())).name
    }
    const first = await nameAt(issuer, grants)
    expect(await nameAt(issuer, grants.toReversed())).toBe(first)
    expect(await nameAt(issuer, grants.slice(1))).not.toBe(first)
    expect(issuer.requests).toHaveLength(2)
    expect(await nameAt(another, grants)).not.toBe(first)
  })
})

describe('a node that fetches the signing keys of a JWT issuer', () => {
  const failing: RequestListener = (_, response) => response.writeHead(500).end()

  it("caches an issuer's keys, and refetches them for unknown key ids at most every ten seconds", async () => {
    const issuer = await startIssuer()
    const { tryLogin, time } = await serve(issuer.rule('web'), issuer.rule('other'))
    const many = (header: (at: number) => object) =>
      Promise.all(
        Array.from({ length: 20 }, (_, at) =>
          tryLogin(issuer.sign({}, { header: header(at) }), at % 2 ? 'web' : 'other'),
        ),
      )
    expect(new Set(await many(() => ({})))).toEqual(new Set(['ok']))
    for (const [ms, requests] of [
      [9999, 2],
      [10_000, 4],
      [19_999, 4],
    ] as const) {
      time.ms = ms
      expect(await many((at) => ({ kid: `unknown-${at}` }))).not.toContain('ok')
      expect(issuer.requests).toHaveLength(requests)
    }
  })

  it("accepts an issuer's new key after ten seconds, and stops accepting a withdrawn key within five minutes", async () => {
    const issuer = await startIssuer()
    const { tryLogin, time } = await serve(issuer.rule('web'))
    const old = await issuer.sign()
    expect(await tryLogin(old)).toBe('ok')
    const second = await newKey('second')
    issuer.keys = [second, ...issuer.keys]
    time.ms += 10_000
    expect([await tryLogin(issuer.sign()), await tryLogin(old)]).toEqual(['ok', 'ok'])
    issuer.keys = [second]
    time.ms += 5 * minute
    expect(await tryLogin(old)).toMatch('unauthenticated: the issuer has no key')
  })

  it.each([
    ['a new id', 'second', 'not-ready'],
    ['no id', undefined, 'not-ready'],
    ['the id of the old key', 'first', 'unauthenticated'],
  ])(
    "accepts a JWT signed with the issuer's new key after ten seconds, whatever id the new key has: %s",
    async (_, kid, meanwhile) => {
      const issuer = await startIssuer()
      const { tryLogin, time } = await serve(issuer.rule('web'))
      await tryLogin(issuer.sign())
      issuer.keys = [await newKey(kid ?? 'unnamed')]
      const jwt = await issuer.sign({}, { header: { kid } })
      expect((await tryLogin(jwt)).split(':')[0]).toBe(meanwhile)
      expect(await tryLogin(issuer.sign({ iss: 'another' }, { header: { kid } }))).toMatch(/^unauthenticated/)
      time.ms += 10_000
      expect(await tryLogin(jwt)).toBe('ok')
    },
  )

  it("a flood of JWTs with made-up key ids does not block a valid login while the node fetches the issuer's keys", async () => {
    const issuer = await startIssuer()
    const { tryLogin, time } = await serve(issuer.rule('web'))
    const good = await issuer.sign()
    const madeUp = await issuer.sign({}, { header: { kid: 'made-up' } })
    await tryLogin(good)
    time.ms += 10_000
    const blocked = Promise.withResolvers<ServerResponse>()
    issuer.handlers = { [keysPath]: (_, response) => blocked.resolve(response) }
    const first = tryLogin(madeUp)
    const response = await blocked.promise
    const later: Promise<string>[] = []
    while (later.length < loginLimits.waiting) {
      later.push(...Array.from({ length: 200 }, () => tryLogin(madeUp)))
      await setImmediate()
    }
    expect(await tryLogin(good)).toBe('ok')
    response.end(JSON.stringify({ keys: issuer.keys.map(({ jwk }) => jwk) }))
    expect(await first).toMatch(/^unauthenticated/)
    expect([...new Set(await Promise.all(later))]).toEqual([expect.stringMatching(/^not-ready/)])
    expect(issuer.requests).toHaveLength(4)

    // The JWTs with made-up key ids no longer wait, so a new key can trigger a fetch.
    issuer.handlers = {}
    issuer.keys = [await newKey('next')]
    time.ms += 10_000
    expect(await tryLogin(issuer.sign())).toBe('ok')
  })

  it('refuses a JWT whose iss claim names another issuer, even if both issuers share their signing keys', async () => {
    const issuer = await startIssuer()
    const keys = issuer.url + keysPath
    const { tryLogin } = await serve(
      ...['web', 'other'].map((iss) => issuer.rule(iss, { issuer: { type: 'keys', iss, keys } })),
    )
    expect(await tryLogin(issuer.sign({ iss: 'web' }), 'other')).toMatch('the claim iss')
    expect(await tryLogin(issuer.sign({ iss: 'other' }), 'other')).toBe('ok')
  })

  it("if more than five of an issuer's keys share a key id, only JWTs signed with the first five are accepted", async () => {
    const issuer = await startIssuer()
    issuer.keys = await Promise.all(Array.from({ length: 6 }, () => newKey('same')))
    const { tryLogin } = await serve(issuer.rule('web'))
    const results = await Promise.all(issuer.keys.map((key) => tryLogin(issuer.sign({}, { key }))))
    expect(results.map((one) => one.split(':')[0])).toEqual([...Array(5).fill('ok'), 'unauthenticated'])
  })

  it('a login rule can name the URL of the signing keys, and the same subject gets a different token for each URL', async () => {
    const issuer = await startIssuer()
    const another = await startIssuer()
    const keys = JSON.stringify({ keys: issuer.keys.map(({ jwk }) => jwk) })
    issuer.handlers = {
      [keysPath]: ({ headers }, response) =>
        response.end(headers['accept-encoding'] === 'identity' ? keys : gzipSync(keys)),
    }
    const { tryLogin, tokenOf, service } = await serve()
    const names = new Set<string>()
    for (const at of [issuer, another]) {
      service.logins.setRules([
        at.rule('web', { issuer: { type: 'keys', iss: 'tenant', keys: at.url + keysPath } }),
      ])
      names.add((await tokenOf(at.sign({ iss: 'tenant' }))).name)
      expect(await tryLogin(at.sign())).toMatch('the claim iss')
      expect(at.requests.map(({ path }) => path)).toEqual([keysPath])
    }
    expect(names.size).toBe(2)
  })

  it('uses cached keys for an hour while the issuer fails, and does not ask the issuer for every login', async () => {
    const issuer = await startIssuer()
    const { tryLogin, time } = await serve(issuer.rule('web'))
    const jwt = await issuer.sign()
    await tryLogin(jwt)
    issuer.handlers = { [discoveryPath]: failing }
    time.ms = 59 * minute
    for (let count = 0; count < 5; count++) expect(await tryLogin(jwt)).toBe('ok')
    expect(await tryLogin(issuer.sign({}, { header: { kid: 'new' } }))).toMatch(
      /^not-ready: .* the status is 500/,
    )
    expect(issuer.requests).toHaveLength(3)
    time.ms = 60 * minute
    for (let count = 0; count < 5; count++) expect(await tryLogin(jwt)).toMatch(/^not-ready/)
    expect(issuer.requests).toHaveLength(4)
    issuer.handlers = {}
    time.ms += 10_000
    expect(await tryLogin(jwt)).toBe('ok')
  })

  it('refuses signing keys from a redirect, from another plain HTTP address, or from an invalid or oversized document', async () => {
    const issuer = await startIssuer()
    const elsewhere = await startIssuer()
    const untrusted = await startIssuer({ tls: true })
    const { tryLogin, time, post } = await serve(issuer.rule('web'))
    elsewhere.keys = untrusted.keys = issuer.keys
    const redirect: RequestListener = ({ url }, response) =>
      response.writeHead(302, { location: elsewhere.url + url }).end()
    const endless: RequestListener = (_, response) => {
      const more = () => response.write(' '.repeat(65_536), (error) => error ?? more())
      more()
    }
    const upgrade: RequestListener = ({ socket }) =>
      socket.write('HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\r\n')
    const keys = (text: string) => ({
      handlers: { [keysPath]: ((_, response) => response.end(text)) as RequestListener },
    })
    const table: readonly (readonly [Partial<TestIssuer>, string])[] = [
      [{ handlers: { [discoveryPath]: redirect } }, 'the status is 302'],
      [{ handlers: { [keysPath]: redirect } }, 'the status is 302'],
      [{ handlers: { [discoveryPath]: endless } }, 'more than 262144 bytes'],
      [{ handlers: { [keysPath]: endless } }, 'more than 262144 bytes'],
      [{ handlers: { [keysPath]: ({ socket }) => socket.destroy() } }, 'cannot be fetched'],
      [{ handlers: { [keysPath]: upgrade } }, 'closed without an answer'],
      [{ discovery: { issuer: elsewhere.url } }, 'must name the issuer'],
      [{ discovery: { jwks_uri: elsewhere.url + keysPath } }, 'must name an https URL'],
      [{ discovery: { jwks_uri: undefined } }, 'must name an https URL'],
      [{ discovery: { jwks_uri: untrusted.url + keysPath } }, 'certificate'],
      [keys('<html>'), 'cannot be fetched'],
      [keys('null'), 'a list of at most 100 keys'],
      [keys('{"keys":[null]}'), 'malformed'],
      [keys(JSON.stringify({ keys: Array(101).fill(issuer.keys[0]?.jwk) })), 'a list of at most 100 keys'],
    ]
    for (const [fields, reason] of table) {
      Object.assign(issuer, { handlers: {}, discovery: {} }, fields)
      time.ms += 10_000
      expect(await tryLogin(issuer.sign())).toMatch(new RegExp(`^not-ready: .*${reason}`))
    }
    expect([elsewhere.requests, untrusted.requests]).toEqual([[], []])
    const { status, text } = await post(await issuer.sign())
    expect([status, text.includes(issuer.url)]).toEqual([503, false])
  })

  it.each<[string, RequestListener]>([
    ['sends nothing', () => {}],
    ['stops halfway', (_, response) => response.write('{')],
  ])(
    'a node keeps serving other requests, and limits the waiting logins, while an issuer hangs: %s',
    async (_, hang) => {
      const slow = await startIssuer()
      const quick = await startIssuer()
      const { tryLogin, send, timeOut, api, logger } = await serve(slow.rule('web'), quick.rule('other'))
      slow.handlers = { [keysPath]: hang }
      const jwt = await slow.sign()
      const leaving = await RawClient.connect(api.address.port)
      leaving.say(`POST /v1/login/web HTTP/1.1\r\nHost: a\r\nAuthorization: Bearer ${jwt}\r\n\r\n`)
      await eventually('the fetch', () => slow.requests.length === 2)
      leaving.close()
      expect((await send('POST', '/v1/login/web', jwt, '10ms')).json['code']).toBe('deadline-exceeded')
      const waiting = Array.from({ length: loginLimits.waiting - 2 }, () => tryLogin(jwt))
      expect(await tryLogin(jwt)).toMatch('overloaded: At most 1000 logins')
      expect(await tryLogin(quick.sign(), 'other')).toBe('ok')
      expect((await send('PUT', '/v1/stores/default/keys/k', 'web')).status).toBeLessThan(300)
      timeOut()
      expect([...new Set(await Promise.all(waiting))]).toEqual([
        expect.stringMatching(/^not-ready: .*did not arrive/),
      ])
      expect(logger.lines.filter(({ level }) => level === 'error')).toEqual([])
    },
  )

  it("refuses a login whose rule was removed while the issuer's keys were fetched", async () => {
    const issuer = await startIssuer()
    const { tryLogin, service } = await serve(issuer.rule('web'))
    issuer.handlers = {
      [keysPath]: (_, response) => {
        service.logins.setRules([])
        response.end(JSON.stringify({ keys: issuer.keys.map(({ jwk }) => jwk) }))
      },
    }
    expect(await tryLogin(issuer.sign())).toBe('unauthenticated: this node has no such rule')
  })
})

it("fetches Kubernetes' signing keys only from the API server, using the pod's token and CA", async () => {
  const server = await startIssuer({ tls: true })
  const elsewhere = await startIssuer({ tls: true })
  const serviceAccountDirectory = await mkdtemp(join(tmpdir(), 'trivet-account-'))
  onTestFinished(() => rm(serviceAccountDirectory, { recursive: true }))
  await writeFile(join(serviceAccountDirectory, 'token'), 'of-the-pod\n')
  await copyFile(certificateFile, join(serviceAccountDirectory, 'ca.crt'))
  server.discovery = { issuer: elsewhere.url, jwks_uri: elsewhere.url + keysPath }
  const issuer = { type: 'kubernetes', apiServer: server.url, serviceAccountDirectory, account: '' } as const
  const { tryLogin } = await serve(
    server.rule('web', { issuer }),
    server.rule('other', { issuer, audience: elsewhere.url }),
    server.rule('outside', { issuer: { ...issuer, apiServer: undefined } }),
  )
  expect(await tryLogin(server.sign({ iss: elsewhere.url, aud: ['trivet'] }))).toBe('ok')
  const ordinary = await server.sign({ iss: elsewhere.url, aud: [elsewhere.url] })
  expect(await tryLogin(ordinary)).toMatch('the claim aud')
  expect(await tryLogin(ordinary, 'other')).toMatch('audience is that of the API server')
  expect(await tryLogin(ordinary, 'outside')).toMatch('this node runs in no pod')
  expect(server.requests).toEqual(
    [discoveryPath, keysPath].map((path) => ({ path, authorization: 'Bearer of-the-pod' })),
  )
  expect(elsewhere.requests).toEqual([])
})

it('the limit on logins per second counts distinct users, so forged or repeated JWTs cannot use it up', async () => {
  const issuer = await startIssuer()
  const forger = await startIssuer()
  const { tryLogin, time } = await serve(issuer.rule('web'), issuer.rule('other'))
  const counts = async (jwtOf: (at: number) => string | Promise<string>) => {
    const results = await Promise.all(
      Array.from({ length: loginLimits.perSecond + 10 }, (_, at) => tryLogin(jwtOf(at))),
    )
    return Object.fromEntries(
      Array.from(
        Map.groupBy(results, (one) => one.split(':')[0]),
        ([code, all]) => [code, all.length],
      ),
    )
  }
  const own = await issuer.sign()
  const forged = await forger.sign({ iss: issuer.url })
  expect(await counts(() => forged)).toEqual({ unauthenticated: 510 })
  expect(await counts(() => own)).toEqual({ ok: 510 })
  expect(await counts((at) => issuer.sign({ sub: `user-${at}` }))).toEqual({ ok: 499, overloaded: 11 })
  expect(await tryLogin(issuer.sign(), 'other')).toBe('ok')
  time.ms = 999
  expect([await tryLogin(own), await tryLogin(issuer.sign({ sub: 'late' }))]).toEqual([
    'ok',
    expect.stringMatching(/^overloaded/),
  ])
  time.ms = 1001
  expect(await tryLogin(issuer.sign({ sub: 'late' }))).toBe('ok')
})
