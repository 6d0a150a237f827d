// The manual's recipe for browsers on three nodes with two threads each: `node bench/user-quota.ts`.
//
// Writes with and without a quota are timed. Then one user floods all nodes while another user writes.

import assert from 'node:assert/strict'
import { execSync } from 'node:child_process'
import { parse } from 'yaml'
import { connect, type Store, TrivetError } from '../src/sdk/index.ts'
import { mainFile } from '../test/support/executable.ts'
import { TestIssuer } from '../test/support/jwt-issuer.ts'
import { blocksOf } from '../test/support/manual-blocks.ts'
import { clientOf, startProcessCluster } from '../test/support/process-cluster.ts'
import { cpuSeconds } from './systems/proc.ts'

const recipe = blocksOf('docs/recipes.md').filter(
  ({ section }) => section === 'Browsers with a token per user',
)
const printed = (part: string) => recipe.find(({ text }) => text.includes(part))?.text ?? assert.fail(part)
const print = (line: string) => process.stdout.write(`${line}\n`)

using issuer = await TestIssuer.start()
const rule = { ...parse(printed('logins:')).logins[0], issuer: issuer.url }
const { quota, ...unlimitedRule } = {
  ...rule,
  name: 'free',
  stores: [{ store: 'free', prefix: 'users/{sub}/' }],
}
await using cluster = await startProcessCluster({ threads: 2, settings: { logins: [rule, unlimitedRule] } })
const commands = printed('store create')
execSync(
  `set -e; trivet() { "${process.execPath}" "${mainFile}" "$@"; }\n${commands}\n${commands.replace(/shop|users(?= )/g, 'free')}`,
  {
    env: { ...process.env, TRIVET_ENDPOINTS: cluster.urls.join(), TRIVET_TOKEN: cluster.token },
  },
)
await using admin = clientOf(cluster)
await using clients = new AsyncDisposableStack()

function logIn(sub: string, endpoints: readonly string[], name = 'users') {
  const login = { rule: name, jwt: () => issuer.sign({ sub, aud: rule.audience }) }
  return clients.use(connect({ endpoints, login, discover: false }))
}

async function flood(sub: string, valueBytes: number): Promise<void> {
  const counts: Record<string, number> = {}
  const end = performance.now() + 5000
  let writeCount = 0
  let slowestMs = 0
  const repeat = async (who: string, write: (n: number) => Promise<unknown>) => {
    while (performance.now() < end) {
      const start = performance.now()
      const outcome = await write(writeCount++).then(
        () => 'ok',
        (error) => (error instanceof TrivetError ? error.code : String(error)),
      )
      if (who === 'ann') slowestMs = Math.max(slowestMs, Math.round(performance.now() - start))
      counts[`${who} ${outcome}`] = (counts[`${who} ${outcome}`] ?? 0) + 1
    }
  }
  const prefix = `users/${sub}/`
  const value = 'v'.repeat(valueBytes)
  const ann = logIn('ann', cluster.urls).store('shop')
  const writers = [...cluster.urls, ...cluster.urls].flatMap((url) => {
    const store = logIn(sub, [url]).store('shop')
    const write = (n: number) =>
      n % 8 === 0
        ? store.setMany([
            [prefix + n, value],
            [`${prefix}${n}+`, value],
          ])
        : store.set(prefix + n, value)
    return Array.from({ length: 32 }, () => repeat(sub, write))
  })
  await Promise.all([...writers, repeat('ann', (n) => ann.set(`users/ann/${n % 500}`, 'v'))])
  const keys = await Array.fromAsync(admin.store('shop').getKeys({ prefix }))
  const bytes = keys.reduce((sum, key) => sum + key.length + valueBytes, 0)
  print(
    `values of ${valueBytes} B: ${keys.length} keys, ${bytes} bytes; ${JSON.stringify(counts)}; Ann's slowest write: ${slowestMs} ms`,
  )
}

async function cpuOfNodes(): Promise<number> {
  const seconds = await Promise.all(cluster.ids.map((id) => cpuSeconds(cluster.pid(id) ?? 0)))
  return seconds.reduce((sum, part) => sum + part)
}

async function timeWrites(store: Store): Promise<string> {
  const [cpu, start] = [await cpuOfNodes(), performance.now()]
  const [writers, rounds] = [100, 100]
  const writer = async (_: unknown, key: number) => {
    for (let n = 0; n < rounds; n++) await store.set(`users/bob/${key}`, 'v'.repeat(n))
  }
  await Promise.all(Array.from({ length: writers }, writer))
  const rate = Math.round((1000 * writers * rounds) / (performance.now() - start))
  return `${rate} writes/s, ${Math.round((1e6 * ((await cpuOfNodes()) - cpu)) / (writers * rounds))} µs of CPU`
}

print(`quota: ${JSON.stringify(quota)}`)
const limited = logIn('bob', cluster.urls).store('shop')
const unlimited = logIn('bob', cluster.urls, 'free').store('free')
for (let round = 0; round < 4; round++)
  print(`with a quota: ${await timeWrites(limited)}; without: ${await timeWrites(unlimited)}`)
await flood('mallory', 10)
await flood('trudy', 60_000)
