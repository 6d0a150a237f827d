// A subject's token must have the name that 0.4.0 gives it. The state finds the subject's identity by that
// name, so old and new nodes then renew the same token, with its leases and idempotency keys.

import { expect, it } from 'vitest'
import { readLogins } from '../../../src/node/config/config-logins.ts'
import { ConfigReader } from '../../../src/node/config/config-reader.ts'
import { checkConditions } from '../../../src/service/login/claims.ts'
import { subjectTokenOf } from '../../../src/service/login/subject.ts'

const iss = 'https://id.example.com'
const text = `
- { name: users, issuer: "${iss}", audience: trivet, stores: [{ store: default, prefix: "users/{sub}/" }, carts], require: { /role: writer } }
- { name: deploy, issuer: "${iss}", audience: trivet, stores: [{ store: default, access: read }], require: { id: 7 } }`

// The code of 0.4.0 has computed these names. Never regenerate them.
it.each([
  ['auth0|ann', 'users:auth0|ann~J92TFRAcLStgoqZgi8vYUQ'],
  ['ä {sub:encoded}%2F', 'users:___sub:encoded__2F~4_J3aSa2rnFPzdnBU5Cylw'],
  [
    'repo:shop/api:ref:refs/heads/a-branch-with-a-long-name',
    'deploy:repo:shop_api:ref:refs_heads_a-br~QXGvGhYqTYdkkWbFk4B89A',
  ],
])(
  "a login derives the same token name from a JWT's subject as release 0.4.0 does: %s gives %s",
  (sub, name) => {
    const reader = new ConfigReader('cluster.yml', text, {})
    const rule = readLogins(reader, reader.root, {}).find((one) => name.startsWith(one.name))
    expect([reader.errors, reader.keysUnknownToPreviousRelease]).toEqual([[], []])
    if (rule === undefined) throw new Error('The rule is missing')
    const claims = { iss, sub, aud: 'trivet', '/role': 'writer', id: 7 }
    checkConditions(rule, claims)
    expect(subjectTokenOf(rule, claims).name).toBe(name)
  },
)
