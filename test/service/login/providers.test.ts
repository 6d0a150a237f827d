// Tests the example rules of the manual, each with JWTs in the shape that its provider documents. The keys
// come from a stand-in issuer on loopback.

import { describe, expect, it } from 'vitest'
import { readLogins } from '../../../src/node/config/config-logins.ts'
import { ConfigReader } from '../../../src/node/config/config-reader.ts'
import { systemClock } from '../../../src/runtime/clock.ts'
import { testRuleAgainstJwt } from '../../../src/service/login/explanation.ts'
import { warningsAboutLoginRules } from '../../../src/service/login/warnings.ts'
import { keysPath, TestIssuer } from '../../support/jwt-issuer.ts'
import { blocksOf } from '../../support/manual-blocks.ts'
import { printedRules } from './printed-rules.ts'

type Provider = {
  readonly admitted: { readonly iss: string; readonly sub: string; readonly [claim: string]: unknown }
  /**
   * Changes to the accepted claims that must cause a refusal, each with the claim that the refusal must name.
   */
  readonly refused: readonly (readonly [claim: string, changes: object])[]
}

const tenant = '11111111-2222-3333-4444-555555555555'
const uuid = '0b7e6c1a-52c4-4c0e-9a43-6f1d2f6a7b10'
const pod = (namespace: string): object => ({
  'kubernetes.io': {
    namespace,
    pod: { name: 'shop', uid: uuid },
    serviceaccount: { name: 'shop', uid: uuid },
  },
})

const providers: Readonly<Record<string, Provider>> = {
  Kubernetes: {
    admitted: {
      iss: 'https://kubernetes.default.svc',
      aud: ['trivet'],
      sub: 'system:serviceaccount:shop:shop',
      ...pod('shop'),
    },
    refused: [
      ['/kubernetes.io/namespace', { sub: 'system:serviceaccount:shop-dev:shop', ...pod('shop-dev') }],
      ['aud', { aud: ['https://kubernetes.default.svc'] }],
    ],
  },
  'GitHub Actions': {
    admitted: {
      iss: 'https://token.actions.githubusercontent.com',
      aud: 'trivet',
      sub: 'repo:shop/api:ref:refs/heads/main',
      repository: 'shop/api',
      repository_id: '4711',
      ref: 'refs/heads/main',
      event_name: 'push',
    },
    refused: [
      ['repository_id', { repository_id: '9000' }],
      ['event_name', { event_name: 'pull_request_target', sub: 'repo:shop/api:pull_request' }],
      ['ref', { ref: 'refs/tags/main' }],
      ['aud', { aud: 'https://github.com/shop' }],
    ],
  },
  GitLab: {
    admitted: {
      iss: 'https://gitlab.com',
      aud: 'trivet',
      sub: 'project_path:shop/api:ref_type:branch:ref:main',
      project_id: '4711',
      project_path: 'shop/api',
      ref: 'main',
      ref_type: 'branch',
      ref_protected: 'true',
    },
    refused: [
      ['project_id', { project_id: '9000', job_project_id: '4711' }],
      ['ref', { ref: 'release' }],
      ['ref_type', { ref_type: 'tag' }],
      ['ref_protected', { ref_protected: 'false' }],
    ],
  },
  Keycloak: {
    admitted: {
      iss: 'https://id.example.com/realms/shop',
      aud: 'shop',
      azp: 'shop',
      typ: 'ID',
      sub: uuid,
      groups: ['/news', '/customers'],
    },
    refused: [
      ['groups', { groups: ['/former/customers'] }],
      ['groups', { groups: undefined }],
      ['azp', { typ: 'Bearer', aud: ['shop', 'account'], azp: 'wiki' }],
      ['events', { typ: 'Logout', events: { 'http://schemas.openid.net/event/backchannel-logout': {} } }],
      ['aud', { typ: 'Bearer', aud: 'account' }],
      ['iss', { iss: 'https://id.example.com/realms/master' }],
    ],
  },
  Auth0: {
    admitted: {
      iss: 'https://shop.eu.auth0.com/',
      aud: ['https://trivet.example.com', 'https://shop.eu.auth0.com/userinfo'],
      azp: '4711client',
      sub: 'auth0|5dbc8ddb',
      scope: 'openid write:carts',
      permissions: ['read:carts', 'write:carts'],
    },
    refused: [
      ['azp', { azp: '9000client' }],
      ['permissions', { permissions: [] }],
      ['aud', { aud: 'the-client-of-an-id-token' }],
    ],
  },
  'Entra ID': {
    admitted: {
      iss: `https://login.microsoftonline.com/${tenant}/v2.0`,
      aud: 'aaaaaaaa-bbbb-cccc-dddd-eeeeeeeeeeee',
      sub: 'Xq3_k-9ZrT0bLw2uVh7sN1cYd5eFg8HiJkMoPa4Q6Rs',
      azp: 'aaaaaaaa-bbbb-cccc-dddd-eeeeeeeeeeee',
      tid: tenant,
      ver: '2.0',
      roles: ['Carts.Write'],
    },
    refused: [
      ['azp', { azp: uuid }],
      ['roles', { roles: undefined, scp: 'Carts.Write' }],
      ['iss', { iss: `https://login.microsoftonline.com/${uuid}/v2.0`, tid: uuid }],
      ['iss', { iss: `https://sts.windows.net/${tenant}/`, ver: '1.0' }],
    ],
  },
  Google: {
    admitted: {
      iss: 'https://accounts.google.com',
      aud: '4711-shop.apps.googleusercontent.com',
      azp: '4711-shop.apps.googleusercontent.com',
      sub: '108234567890123456789',
      email: 'ann@example.com',
      email_verified: true,
      hd: 'example.com',
    },
    refused: [
      ['azp', { azp: '4711-wiki.apps.googleusercontent.com' }],
      ['hd', { hd: undefined }],
      ['hd', { hd: 'example.org' }],
      ['aud', { aud: '9000-other.apps.googleusercontent.com' }],
    ],
  },
  Cognito: {
    admitted: {
      iss: 'https://cognito-idp.eu-west-1.amazonaws.com/eu-west-1_Shop',
      aud: undefined,
      client_id: '4711client',
      sub: uuid,
      token_use: 'access',
      'cognito:groups': ['customers'],
    },
    refused: [
      ['cognito:groups', { 'cognito:groups': undefined }],
      ['client_id', { client_id: '9000client' }],
      ['client_id', { client_id: undefined, aud: '4711client', token_use: 'id' }],
    ],
  },
}

const printed = printedRules()

it('has test JWTs for every provider in the manual', () => {
  expect([...printed.keys()].sort()).toEqual(Object.keys(providers).sort())
})

it('every rule for users in the manual names the application that has asked for the JWT', () => {
  const rules = ['docs/security.md', 'docs/recipes.md']
    .flatMap((page) => blocksOf(page))
    .filter(({ language, text }) => language === 'yaml' && text.includes('{sub}'))
  expect(rules).not.toEqual([])
  for (const { text } of rules) expect(text).toMatch(/require: .*azp: |audienceClaim: client_id/)
})

describe.each(Object.entries(providers))('the rule for %s', (name, { admitted, refused }) => {
  it("the documented login rule accepts its provider's JWT without a warning, and refuses altered claims", async () => {
    const reader = new ConfigReader('security.md', printed.get(name)?.replace('logins:', '') ?? '', {})
    const [rule] = readLogins(reader, reader.root, {})
    if (rule === undefined || reader.errors.length > 0) throw new Error(reader.errors.join('\n'))
    // The issuer is replaced by a plain key set, because the test must not read the token of a pod that it
    // may run in.
    const iss = rule.issuer.type === 'openid' ? rule.issuer.url : admitted.iss
    using issuer = await TestIssuer.start()
    const local = { ...rule, issuer: { type: 'keys', iss, keys: issuer.url + keysPath } } as const
    expect(await warningsAboutLoginRules([local])).toEqual([])
    const explain = async (changes: object) =>
      testRuleAgainstJwt(local, await issuer.sign({ ...admitted, ...changes }), systemClock())
    expect(await explain({})).toMatchObject({ verdict: 'admitted', subject: admitted.sub })
    for (const [claim, changes] of refused)
      expect(await explain(changes)).toEqual({
        verdict: 'refused',
        reason: expect.stringContaining(`claim ${claim} `),
      })
  })
})
