// Tests which JWTs a login rule accepts, how a refusal is explained, and the limit on logins per second.

import { type CryptoKey, exportSPKI, importJWK, SignJWT, UnsecuredJWT } from 'jose'
import { afterAll, beforeAll, describe, expect, it } from 'vitest'
import { loginLimits } from '../../../src/protocol/login.ts'
import { connect } from '../../../src/sdk/index.ts'
import { inSeconds, keysPath } from '../../support/jwt-issuer.ts'
import { minute, serve, startIssuer, startNode, stopNode, wholeStoreGrants } from './login-server.ts'

beforeAll(startNode)
afterAll(stopNode)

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
