// A manual check with a real Keycloak and Chromium: the manual's rules must admit the users of one application,
// and refuse another application's JWTs and logout tokens. Run it as
// `node test/service/login/keycloak.ts KEYCLOAK_HOME [DIRECTORY]`.
//
// It uses the printed rules and the code of the recipe for browsers, and writes a screenshot for
// each user to DIRECTORY. CI does not run it, because Keycloak needs Java and minutes of CPU time. Use a
// fresh Keycloak, because Keycloak imports a realm only once.

import assert from 'node:assert/strict'
import { spawn } from 'node:child_process'
import { createHash, randomUUID } from 'node:crypto'
import { once } from 'node:events'
import { mkdir, writeFile } from 'node:fs/promises'
import { createServer } from 'node:http'
import { join } from 'node:path'
import { text as readText } from 'node:stream/consumers'
import { setTimeout as sleep } from 'node:timers/promises'
import { decodeJwt } from 'jose'
import { type Browser, chromium } from 'playwright-core'
import { rolldown } from 'rolldown'
import { parse } from 'yaml'
import { textOf } from '../../support/manual-blocks.ts'
import { freePorts } from '../../support/ports.ts'
import { clientOf, startProcessCluster } from '../../support/process-cluster.ts'
import { printedRules } from './printed-rules.ts'

const [home, screenshots = '.'] = process.argv.slice(2)
if (home === undefined) throw new Error('Usage: keycloak.ts KEYCLOAK_HOME [DIRECTORY]')

const root = join(import.meta.dirname, '../../..')
const port = await freePorts(2)
const origin = `http://127.0.0.1:${port}`
const provider = `http://127.0.0.1:${port + 1}`
const endpoints = `${provider}/realms/shop/protocol/openid-connect`
const password = randomUUID()
const verifier = randomUUID() + randomUUID()
const client = { client_id: 'shop', redirect_uri: `${origin}/` }

const recipeHeading = 'Browsers with a token per user'

/** Keycloak chooses the id. The client role puts `shop` into the audience of the wiki's access tokens. */
function userOf(name: string, group: string, realmRoles: readonly string[]): object {
  const roles = { realmRoles, clientRoles: { shop: ['buyer'] } }
  const profile = { firstName: name, lastName: name, email: `${name}@example.com` }
  const credentials = [{ type: 'password', value: password }]
  return { username: name, enabled: true, groups: [group], credentials, ...roles, ...profile }
}

async function startKeycloak(directory: string): Promise<AsyncDisposable> {
  const mapper = {
    name: 'groups',
    protocol: 'openid-connect',
    protocolMapper: 'oidc-group-membership-mapper',
    config: {
      'claim.name': 'groups',
      'full.path': 'true',
      'id.token.claim': 'true',
      'access.token.claim': 'true',
    },
  }
  const audienceMapper = {
    name: 'audience',
    protocol: 'openid-connect',
    protocolMapper: 'oidc-audience-mapper',
    config: { 'included.client.audience': 'shop', 'access.token.claim': 'true' },
  }
  const realm = {
    realm: 'shop',
    // The default of five minutes can pass on a busy machine.
    accessTokenLifespan: 3600,
    enabled: true,
    groups: [{ name: 'customers' }, { name: 'guests' }],
    roles: { realm: [{ name: 'writer' }], client: { shop: [{ name: 'buyer' }] } },
    users: [userOf('ann', '/customers', ['writer']), userOf('bob', '/guests', [])],
    clients: [
      {
        clientId: 'shop',
        publicClient: true,
        redirectUris: [client.redirect_uri],
        webOrigins: [origin],
        protocolMappers: [mapper, audienceMapper],
        attributes: { 'backchannel.logout.url': `${origin}/logout` },
      },
      { clientId: 'wiki', publicClient: true, directAccessGrantsEnabled: true, protocolMappers: [mapper] },
    ],
  }
  await mkdir(join(directory, 'data/import'), { recursive: true })
  await writeFile(join(directory, 'data/import/shop-realm.json'), JSON.stringify(realm))
  const args = ['start-dev', '--import-realm', '--http-host=127.0.0.1', `--http-port=${port + 1}`]
  // Keycloak looks for SSSD on the system's D-Bus. This address keeps that lookup within Keycloak's own
  // directory.
  const env = { ...process.env, DBUS_SYSTEM_BUS_ADDRESS: `unix:path=${join(directory, 'no-bus')}` }
  const child = spawn(join(directory, 'bin/kc.sh'), args, { env, stdio: ['ignore', 'inherit', 'inherit'] })
  const ended = once(child, 'exit')
  const isUp = (): Promise<boolean> =>
    fetch(`${endpoints}/certs`).then(
      ({ ok }) => ok,
      () => false,
    )
  while (!(await isUp())) {
    assert(child.exitCode === null && child.signalCode === null, 'Keycloak has ended')
    await sleep(1000)
  }
  return {
    [Symbol.asyncDispose]: async () => {
      child.kill()
      await ended
    },
  }
}

/**
 * Returns the page to which Keycloak redirects after the sign-in. The page stands in for the provider's
 * library, and shows what the recipe prints or throws.
 */
function pageFor(node: string): string {
  const recipe = textOf('docs/recipes.md', recipeHeading, 'ts')
  const grant = JSON.stringify({ ...client, grant_type: 'authorization_code', code_verifier: verifier })
  return `<!doctype html><title>Shop</title><pre style="white-space: pre-wrap"></pre>
<script type="importmap">{ "imports": { "trivet/sdk": "/sdk.js" } }</script>
<script type="module">
const code = new URLSearchParams(location.search).get('code')
const body = new URLSearchParams({ ...${grant}, code })
globalThis.tokens = await (await fetch('${endpoints}/token', { method: 'POST', body })).json()
globalThis.auth = { getIdToken: () => tokens.id_token }
console.log = (line) => document.querySelector('pre').append(line + '\\n')
const recipe = new Blob([${JSON.stringify(recipe.replace('http://127.0.0.1:7001', node))}], { type: 'text/javascript' })
await import(URL.createObjectURL(recipe)).then(() => console.log('done'), (error) => console.log(error.code + ': ' + error.message))
document.title = 'Ended'
</script>`
}

type Tokens = { readonly id_token: string; readonly access_token: string }

/** Signs in to the shop, lets the recipe run, and signs out, upon which Keycloak sends a logout token. */
async function visitShop(browser: Browser, user: string): Promise<Tokens> {
  const page = await browser.newPage({ viewport: { width: 700, height: 500 } })
  page.setDefaultTimeout(180_000)
  const challenge = createHash('sha256').update(verifier).digest('base64url')
  const query = {
    ...client,
    response_type: 'code',
    scope: 'openid',
    code_challenge: challenge,
    code_challenge_method: 'S256',
  }
  await page.goto(`${endpoints}/auth?${new URLSearchParams(query)}`)
  await page.locator('#username').fill(user)
  await page.locator('#password').fill(password)
  await page.screenshot({ path: join(screenshots, `${user}-signs-in.png`) })
  await page.locator('#kc-login').click()
  await page.waitForFunction('document.title === "Ended"')
  await page.screenshot({ path: join(screenshots, `${user}.png`) })
  const printed = await page.locator('pre').innerText()
  process.stdout.write(`The recipe prints for ${user}: ${JSON.stringify(printed)}\n`)
  assert.match(printed, /^access-denied\ndone/)
  const tokens = await page.evaluate<Tokens>('tokens')
  await page.goto(`${endpoints}/logout?id_token_hint=${tokens.id_token}`)
  return tokens
}

async function signInToWiki(username: string): Promise<Tokens> {
  const body = new URLSearchParams({
    client_id: 'wiki',
    grant_type: 'password',
    scope: 'openid',
    username,
    password,
  })
  return (await (await fetch(`${endpoints}/token`, { method: 'POST', body })).json()) as Tokens
}

function ruleOf(name: string, yaml: string): { readonly name: string } {
  return { ...parse(yaml).logins[0], name, issuer: `${provider}/realms/shop` }
}

const recipeRule = textOf('docs/recipes.md', recipeHeading, 'yaml')
const groupRule = printedRules().get('Keycloak') ?? ''
const logins = [
  ruleOf('users', recipeRule),
  ruleOf('setup', textOf('docs/security.md', 'Set up a login', 'yaml')),
  ruleOf('group', groupRule),
  ruleOf('role', groupRule.replace(/contains: .*/, 'contains: { /realm_access/roles: writer }')),
  // This rule shows that only `azp` keeps the wiki out.
  ruleOf('no-azp', recipeRule.replace(/require: .*/, '')),
]

await using _keycloak = await startKeycloak(home)
const settings = { logins, http: { cors: { origins: [origin] } } }
await using cluster = await startProcessCluster({ nodes: 1, threads: 2, settings, seconds: 180 })
await using admin = clientOf(cluster)
await admin.createStore({ name: 'shop', history: '1h' })
for (const { name } of logins)
  await admin.mintToken({ name, stores: [{ store: 'shop', prefix: 'users/' }], mint: true })

const bundle = await rolldown({ input: join(root, 'src/sdk/index.ts'), platform: 'browser' })
const [sdk] = (await bundle.generate({ codeSplitting: false })).output
const html = pageFor(cluster.url('n1'))
const logoutTokens: string[] = []
await using _server = createServer(async (request, response) => {
  const { url } = request
  if (url === '/logout')
    logoutTokens.push(...new URLSearchParams(await readText(request)).getAll('logout_token'))
  if (url === '/sdk.js') response.writeHead(200, { 'Content-Type': 'text/javascript' }).end(sdk.code)
  else response.writeHead(200, { 'Content-Type': 'text/html' }).end(html)
}).listen(port, '127.0.0.1')
await using browser = await chromium.launch({
  executablePath: process.env['TRIVET_CHROMIUM'] ?? '/usr/bin/chromium',
  args: ['--no-sandbox', '--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1'],
})

const ann = await visitShop(browser, 'ann')
const bob = await visitShop(browser, 'bob')
const wiki = await signInToWiki('ann')
const [logoutToken = assert.fail('Keycloak has sent no logout token')] = logoutTokens

for (const [title, jwt, expected] of [
  ["Ann's ID token", ann.id_token, 'users setup group no-azp'],
  ["Ann's access token", ann.access_token, 'users setup group role no-azp'],
  ["Bob's ID token", bob.id_token, 'users no-azp'],
  ["Bob's access token", bob.access_token, 'users no-azp'],
  ["Ann's ID token for the wiki", wiki.id_token, ''],
  ["Ann's access token for the wiki", wiki.access_token, 'no-azp'],
  ["Ann's logout token", logoutToken, ''],
] as const) {
  const admitting: string[] = []
  for (const { name } of logins) {
    const headers = { authorization: `Bearer ${jwt}` }
    const { ok, status } = await fetch(`${cluster.url('n1')}/v1/login/${name}`, { method: 'POST', headers })
    if (ok) admitting.push(name)
    else assert.equal(status, 401)
    process.stdout.write(
      `${title}, ${name}: ${status} ${JSON.stringify(await admin.explainLogin(name, jwt))}\n`,
    )
  }
  assert.equal(admitting.join(' '), expected, title)
}

const { sub } = decodeJwt(ann.id_token)
const changes = await Array.fromAsync(admin.store('shop').history({ prefix: 'users/', by: `users:${sub}` }))
assert.deepEqual(
  changes.map(({ key }) => key),
  [`users/${sub}/cart`],
)
assert.deepEqual(await admin.store('shop').getJson(`users/${sub}/cart`), ['pear'])
