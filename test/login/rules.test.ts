// The rules of logins in `cluster.yml`. Reading them connects to nothing.

import { expect, it } from 'vitest'
import { readLogins } from '../../src/node/config/config-logins.ts'
import { ConfigReader } from '../../src/node/config/config-reader.ts'

function read(text: string, env = {}) {
  const reader = new ConfigReader('cluster.yml', text, env)
  const rules = readLogins(reader, { ...reader.root, path: 'logins' }, env)
  expect(reader.foundingErrors).toEqual([])
  return { rules, errors: reader.errors }
}

const web = {
  name: 'web',
  issuer: 'https://127.0.0.1:9',
  audience: 'shop',
  stores: [{ store: 'default', prefix: 'users/{sub}/' }],
}
const withPrefix = (prefix: string) => ({ stores: [{ store: 'default', prefix }] })

it('reads claims as texts, and fills in the defaults', () => {
  const text =
    '- { name: pods, issuer: kubernetes, audience: a, require: { id: 007, ref: [a, b] }, stores: [carts], forget: 1h }'
  expect(read(text, { KUBERNETES_SERVICE_HOST: '::1', KUBERNETES_SERVICE_PORT: '9' })).toEqual({
    errors: [],
    rules: [
      {
        name: 'pods',
        issuer: {
          type: 'kubernetes',
          apiServer: 'https://[::1]:9',
          account: expect.stringMatching(/serviceaccount$/),
        },
        audience: 'a',
        require: [
          ['id', ['007']],
          ['ref', ['a', 'b']],
        ],
        grants: [{ store: 'carts', access: 'read-write' }],
        ttl: 900_000,
        forget: 3_600_000,
      },
    ],
  })
})

it.each(['http://127.0.0.1:9', 'http://localhost:9/realms/a', 'http://[::1]:9/'])(
  'takes the issuer %s',
  (issuer) => {
    expect(read(JSON.stringify([{ ...web, issuer }])).errors).toEqual([])
  },
)

it.each<[object, string]>([
  [{ issuer: undefined }, 'issuer: expected kubernetes, or an https URL'],
  [{ issuer: 'http://id.invalid' }, 'http only on loopback'],
  [{ issuer: 'http://127.0.0.1.invalid' }, 'http only on loopback'],
  [{ issuer: 'http://127.0.0.1@id.invalid' }, 'without a user'],
  [{ issuer: 'https://id.invalid?a' }, 'or query'],
  [{ audience: undefined }, 'audience: expected a text'],
  [{ audience: '' }, 'audience: expected a text'],
  [{ name: 'x'.repeat(25) }, 'at most 24 characters'],
  [{ stores: [] }, 'expected 1 to 100 grants'],
  [{ stores: Array(101).fill(web.stores[0]) }, 'expected 1 to 100 grants'],
  [{ stores: [...web.stores, 'carts'] }, 'require: expected claims that say who may log in'],
  [{ stores: ['carts'], require: {} }, 'who may log in'],
  [{ stores: ['carts'], require: { aud: 'shop' } }, 'who may log in'],
  [{ require: { ref: [] } }, 'at least one value'],
  [{ require: { ref: null } }, 'require.ref: expected a text'],
  [{ require: { ref: { a: 'b' } } }, 'found a map'],
  [withPrefix('users/{sub}'), 'a slash right after it'],
  [withPrefix('users/{sub}-a/'), 'a slash right after it'],
  [withPrefix('{sub}/{email}/'), 'no other placeholder'],
  [withPrefix(`${'x'.repeat(3841)}{sub}/`), 'with the longest subject'],
  [{ ttl: '2h' }, 'ttl: expected a duration from 1s to 1h'],
  [{ forget: '14m' }, 'forget: expected a duration from 15m'],
])('refuses %j', (fields, error) => {
  expect(read(JSON.stringify([{ ...web, ...fields }])).errors).toEqual([expect.stringContaining(error)])
})

it('refuses a name twice, and more than 100 rules', () => {
  expect(read(JSON.stringify([web, web])).errors).toEqual([expect.stringContaining('found web again')])
  const many = Array.from({ length: 101 }, (_, at) => ({ ...web, name: `r${at}` }))
  expect(read(JSON.stringify(many)).errors).toEqual([expect.stringContaining('at most 100 rules')])
})
