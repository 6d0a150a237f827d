// Tracks the cluster's contents for the request generator: the data with which each round begins, and the
// changes that a request has made.

import type { SettingsDescription } from '../../../src/protocol/settings.ts'
import type { MixedCluster } from './cluster.ts'
import { limits, mebibyte } from './draw.ts'
import type { Role } from './request.ts'

/**
 * The value of `out/secret` at the start of a round. Its length is a multiple of three, so it has only one
 * base64 form.
 */
export const secretValue = '"confidential!"'

const stores = ['default', 'small']

export const principals: Readonly<Record<Role, object>> = {
  admin: { admin: true },
  reader: { stores: stores.map((store) => ({ store, access: 'read' })) },
  prefix: { stores: stores.map((store) => ({ store, prefix: 'in/' })) },
  app: { app: 'todo', user: 'ann' },
  revoked: { admin: true },
}

export const tokenName = (role: string) => `generator-${role}`
export const secretOf = (name: string) => `the-secret-of-${name}`

/**
 * The cluster's contents: one line of text for each key, store, token and member, mapped to its expiry time.
 */
export type Contents = ReadonlyMap<string, number>

type Row = SettingsDescription & {
  readonly name: string
  readonly id: string
  readonly key: string
  readonly expires?: string
}

async function list(
  cluster: MixedCluster,
  path: string,
  field: string,
  secret = cluster.real.token,
): Promise<readonly Row[]> {
  const rows: Row[] = []
  for (let next = path; ;) {
    const page = await cluster.admin<Record<string, Row[]> & { cursor?: string }>('GET', next, { secret })
    rows.push(...(page[field] ?? []))
    if (page.cursor === undefined) return rows
    next = `${path}&cursor=${page.cursor}`
  }
}

export async function createContents(cluster: MixedCluster): Promise<void> {
  await cluster.admin('POST', '/v1/stores', {
    body: {
      name: 'small',
      ttl: '1d',
      maxValueBytes: limits.smallValue,
      maxKeys: limits.smallKeys,
      maxBytes: limits.key,
    },
  })
  await cluster.admin('PATCH', '/v1/stores/default', { body: { history: '1h', historyBytes: 32 * mebibyte } })
  for (const [role, principal] of Object.entries(principals)) {
    const name = tokenName(role)
    await cluster.admin('POST', '/v1/tokens', { body: { name, secret: secretOf(name), ...principal } })
  }
}

/** Removes everything that generated requests have created, and writes the initial keys. */
export async function resetContents(cluster: MixedCluster): Promise<void> {
  const kept = [...stores, ...cluster.real.ids, 'admin', 'todo', ...Object.keys(principals).map(tokenName)]
  for (const field of ['stores', 'tokens', 'apps', 'members']) {
    const path = field === 'members' ? '/v1/cluster' : `/v1/${field}`
    for (const { id, name = id } of await list(cluster, path, field)) {
      // Skips the names `.` and `..`, which `fetch` cannot put into a path.
      if (kept.includes(name) || /^\.+$/.test(name)) continue
      await cluster.admin(
        'DELETE',
        `${path}${field === 'members' ? '/members' : ''}/${encodeURIComponent(name)}`,
      )
    }
  }
  for (const store of stores) await cluster.admin('DELETE', `/v1/stores/${store}/keys?all=true`)
  // The deletes above spare locks.
  await cluster.admin('DELETE', '/v1/stores/small/keys?prefix=in/job/.lock/')
  await cluster.admin('DELETE', '/v1/stores/self/keys?all=true', { secret: secretOf(tokenName('app')) })
  const large = ['in/large', 'in/large/1', 'in/large/2', 'in/large/3'].map((key) => [
    key,
    'x'.repeat(mebibyte),
  ])
  const entries = [['in/text', 'text'], ['in/number', '7'], ['out/secret', secretValue], ...large]
  await cluster.admin('POST', '/v1/batch', {
    body: { operations: entries.map(([key, text]) => ({ op: 'set', store: 'default', key, text })) },
  })
}

export async function readContents(cluster: MixedCluster): Promise<Contents> {
  const contents = new Map<string, number>()
  const add = (name: string, row: Row) =>
    contents.set(`${name} ${JSON.stringify(row)}`, Date.parse(row.expires ?? ''))
  const addKeys = async (store: string, secret?: string) => {
    for (const row of await list(cluster, `/v1/stores/${store}/keys?limit=10000`, 'keys', secret))
      add(`key ${store} ${row.key}`, row)
  }
  const [all, tokens] = await Promise.all([
    list(cluster, '/v1/stores', 'stores'),
    list(cluster, '/v1/tokens', 'tokens'),
    addKeys('self', secretOf(tokenName('app'))),
  ])
  const [members] = await Promise.all([
    list(cluster, '/v1/cluster', 'members'),
    ...all.map(({ name }) => addKeys(name)),
  ])
  for (const row of tokens) add('token', row)
  for (const { name, ttl, history, maxKeys, maxBytes } of all)
    contents.set(`store ${[name, ttl, history, maxKeys, maxBytes]}`, Number.NaN)
  for (const { id } of members) contents.set(`member ${id}`, Number.NaN)
  return contents
}

/** The lines that were added, and those that were removed before their expiry. */
export function changes(before: Contents, after: Contents): string[] {
  // The cluster's time may be a little ahead of this clock.
  const now = Date.now() + 2000
  const gone = [...before].filter(([line, expires]) => !after.has(line) && !(expires <= now))
  return [...gone.map(([line]) => line), ...[...after.keys()].filter((line) => !before.has(line))]
}
