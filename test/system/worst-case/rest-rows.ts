// The rows of the worst-case table that use HTTP: the most expensive accepted form of each request.

import assert from 'node:assert/strict'
import { basePath } from '../../../src/api/mattermost/target.ts'
import { maxExpiredLogins } from '../../../src/store/model/bounds.ts'
import { eventually } from '../../../src/testing/eventually.ts'
import { TestIssuer } from '../../support/jwt-issuer.ts'
import {
  each,
  type FullState,
  largeValues,
  type Row,
  secretOf,
  smallKey,
  times,
  transaction,
} from './full-state.ts'
import { Refusal } from './refusal.ts'

const all = ['rows', 'bytes', 'visits'] as const
const reader = secretOf('reader')
const stream = { accept: 'application/x-ndjson' }

const mebibyte = 1024 * 1024

/**
 * The retained bytes per deleted key. A key of 300 bytes is in several rows, which all wait for one batch.
 * `rangeKeyBytes` bounds the total.
 */
const perDeletedKey = 5000

/**
 * A small request is sent this many times, so that a scan of a table stands out from the request's fixed
 * cost.
 */
const repeats = 8

/** More repeats, for a table whose scan would still be small compared with the fixed cost. */
const manyRepeats = 32

/** Creates a row of GET requests. */
function get(
  paths: (state: FullState) => string | readonly string[],
  grows: Row['grows'] = [],
  headers = {},
): Row {
  const prepare = (state: FullState) => async () => {
    for (const path of [paths(state)].flat()) await state.node.send(`GET ${path}`, { headers })
  }
  return { grows, prepare }
}

/** Creates a row of one POST request. Its body is built before the measurement. */
function post(path: string, body: (state: FullState) => object, token?: string): Row {
  const prepare = (state: FullState) => {
    const asked = {
      token,
      body: Buffer.from(JSON.stringify(body(state))),
      headers: { 'content-type': 'application/json' },
    }
    return () => state.node.send(`POST ${path}`, asked)
  }
  return { prepare }
}

/** A transaction that only reads enters the log only if it has an idempotency key. */
function readThroughLog(transactionOf: (state: FullState) => object): Row {
  const prepare = (state: FullState) => {
    const body = Buffer.from(JSON.stringify(transactionOf(state)))
    return () => {
      const headers = { 'content-type': 'application/json', 'idempotency-key': state.newName() }
      return state.node.send('POST /v1/transactions', { token: reader, body, headers })
    }
  }
  return { prepare }
}

function repeated(call: (state: FullState, n: number) => Promise<unknown>, count = repeats): Row {
  return { prepare: (state) => () => each(count, 1, (n) => call(state, n)) }
}

/** Creates a row whose request must be refused with this status. */
function refused(status: number, row: Row): Row {
  const prepare = async (state: FullState) => {
    const send = await row.prepare(state)
    return async () => {
      const error = await send().then(
        () => new Refusal('The request was accepted'),
        (error: Error) => error,
      )
      if (!error.message.includes(`: ${status} `)) throw error
    }
  }
  return { ...row, prepare }
}

function amongIdleWatchers({ prepare }: Row): Row {
  return {
    prepare: async (state) => {
      await state.watch(
        state.sizes.idleWatchers,
        (n) => `scratch/watch?${n % 2 ? 'key' : 'prefix'}=idle/${n}/`,
      )
      return prepare(state)
    },
  }
}

/** Operations that cycle through the large keys, as many as one request may contain. */
function onLarge({ sizes }: FullState, fields: object, count = sizes.operations): object[] {
  return times(count, (n) => ({ store: 'large', key: `v/${n % sizes.largeKeys}`, ...fields }))
}

async function watchUntil({ node }: FullState, query: string, lastKey: string): Promise<void> {
  let tail = ''
  let progress = 0
  for await (const text of await node.open(`GET /v1/stores/small/watch?values=true&${query}`)) {
    tail = tail.slice(-lastKey.length) + text
    if (tail.includes(lastKey)) return
    // Gives up after a few progress events, because another row may have deleted the last key.
    if (tail.includes('event: progress') && ++progress > 2) break
  }
  throw new Refusal(`The watch has ended with ${tail.slice(-200)}`)
}

async function untilEmpty({ node }: FullState, store: string): Promise<void> {
  const isEmpty = async () =>
    (await node.json<{ keys: number }>(`GET /v1/stores/${store}`)).keys === 0 || undefined
  await eventually('the keys to expire', isEmpty, 60)
}

/** Creates a lease with the maximum number of keys, and returns its id. */
async function fullLease(state: FullState, ttl: string): Promise<string> {
  const lease = await state.grantLease(ttl)
  await state.setKeys(state.sizes.leaseKeys, (n) => ({
    store: 'scratch',
    key: `${lease}/${n}`.padEnd(300, 'k'),
    text: 'v',
    lease,
  }))
  return lease
}

const keyRows = {
  'get a large value': get(() => '/v1/stores/large/keys/v/0', ['bytes']),
  'head of a large value': repeated(({ node }) =>
    node.send('HEAD /v1/stores/large/keys/v/0', { token: reader }),
  ),
  'replace and delete a large value': {
    prepare: async (state) => {
      const body = Buffer.alloc(state.sizes.valueBytes, 'v')
      const put = () =>
        state.node.send('PUT /v1/stores/scratch/keys/one', {
          body,
          headers: { 'idempotency-key': state.newName() },
        })
      await put()
      return () => put().then(() => state.node.send('DELETE /v1/stores/scratch/keys/one'))
    },
    grows: ['bytes'],
  },
  increment: repeated(({ node }) => node.send('POST /v1/stores/scratch/keys/counter/increment')),
  'batch of gets': {
    ...post(
      '/v1/batch',
      (state) => ({ operations: onLarge(state, { op: 'get' }, state.sizes.largeKeys) }),
      reader,
    ),
    grows: ['bytes'],
    retains: largeValues,
  },
  'batch of heads': post('/v1/batch', (state) => ({ operations: onLarge(state, { op: 'head' }) }), reader),
  'batch of sets': post('/v1/batch', ({ sizes }) => ({
    operations: times(sizes.operations, (n) => ({
      op: 'set',
      store: 'scratch',
      key: `${n}`.padEnd(4096, 'k'),
      text: 'v'.repeat(4000),
    })),
  })),
  'batch of transactions and ranges': post('/v1/batch', ({ sizes }) => ({
    ordered: true,
    operations: times(sizes.operations, (n) => {
      const store = 'scratch'
      const prefix = `${n >> 1}/`.padStart(1000, 'k')
      const onSuccess = times(7, (part) => ({ op: 'set', store, key: `${prefix}${part}`, text: 'v' }))
      return n % 2 === 0
        ? { op: 'transaction', ...transaction({ onSuccess }) }
        : { op: 'deleteRange', store, prefix }
    }),
  })),
  'transaction of gets': {
    ...readThroughLog((state) =>
      transaction({ onSuccess: onLarge(state, { op: 'get' }, state.sizes.largeKeys) }),
    ),
    grows: ['bytes'],
    retains: largeValues,
  },
  'transaction of heads': readThroughLog((state) =>
    transaction({
      conditions: onLarge(state, { exists: true }),
      onSuccess: onLarge(state, { op: 'head' }),
      onFailure: onLarge(state, { op: 'get' }),
    }),
  ),
  'transaction of exists': readThroughLog((state) =>
    transaction({ onSuccess: onLarge(state, { op: 'exists' }) }),
  ),
  'transaction that compares values': {
    ...readThroughLog((state) => transaction({ conditions: onLarge(state, { value: 'eA==' }) })),
    grows: ['bytes'],
  },
  // The ranges overlap, and have as many keys together as one transaction may check.
  'transaction that checks ranges': {
    ...post(
      '/v1/transactions',
      ({ sizes }) => {
        const count = sizes.scriptKeys / 10
        const range = { store: 'small', prefix: 'k/', end: smallKey(count), count, maxRevision: 2 ** 48 - 1 }
        return transaction({ conditions: times(10, () => range) })
      },
      reader,
    ),
    grows: all,
    waitsForAdmission: true,
  },
  'transaction of gets without the log': {
    ...post(
      '/v1/transactions',
      (state) => transaction({ onSuccess: onLarge(state, { op: 'get' }, state.sizes.largeKeys) }),
      reader,
    ),
    grows: ['bytes'],
    retains: largeValues,
  },
  'transaction of touches': {
    ...post('/v1/transactions', (state) =>
      transaction({ onSuccess: onLarge(state, { op: 'touch', ttl: '30d' }, state.sizes.largeKeys) }),
    ),
    grows: ['bytes'],
    // The batch reads the values, and copies them into one write to the value file. Such a step has at most
    // 16 MiB.
    retains: (sizes) => 2 * largeValues(sizes),
  },
  'prefixes in the branch not taken': post('/v1/transactions', ({ sizes }) =>
    transaction({
      onFailure: times(sizes.operations, (n) => ({
        op: 'deletePrefix',
        ...(n % 2 === 0 ? { store: 'small', prefix: 'k/' } : { store: 'large', prefix: 'v/' }),
      })),
    }),
  ),
  'writes among watchers': amongIdleWatchers(
    post('/v1/batch', () => ({
      operations: times(100, (n) => ({ op: 'set', store: 'scratch', key: `busy/${n}`, text: 'v' })),
    })),
  ),
} satisfies Record<string, Row>

const deletePrefix = (store: string, prefix: string) => ({ op: 'deletePrefix', store, prefix })

/** Rows whose requests are refused. A refusal changes nothing, so a client can repeat it forever. */
const refusedRows = {
  'refused range': refused(413, {
    waitsForAdmission: true,
    grows: all,
    retains: ({ keys }) => keys * 1000,
    prepare: async ({ node }) => {
      await node.send('PUT /v1/stores/small/keys/k-more', { body: Buffer.of(1) })
      return () => node.send('DELETE /v1/stores/small/keys?prefix=k')
    },
  }),
  'refused prefixes': refused(413, {
    ...post('/v1/transactions', () =>
      transaction({ onSuccess: [deletePrefix('small', 'k/'), deletePrefix('large', 'v/')] }),
    ),
    waitsForAdmission: true,
    grows: all,
    retains: ({ keys }) => keys * 1000,
  }),
  'prefix of large values before a refused write': refused(404, {
    ...post('/v1/transactions', () =>
      transaction({
        onSuccess: [deletePrefix('large', 'v/'), { op: 'touch', store: 'large', key: 'none', ttl: '1h' }],
      }),
    ),
  }),
  'refused writes of large values': refused(412, {
    prepare:
      ({ node }) =>
      () =>
        node.send('PUT /v1/stores/large/keys/v/0', { body: Buffer.of(1), headers: { 'if-none-match': '*' } }),
    // A value smaller than `eagerValueBytes` is read together with its group of commands.
    grows: ['bytes'],
  }),
} satisfies Record<string, Row>

const rangeRows = {
  'page of small values': get(({ sizes }) => `/v1/stores/small/keys?values=true&limit=${sizes.pageKeys}`),
  'page of large values': get(() => '/v1/stores/large/keys?values=true', ['bytes']),
  'page of large keys without values': get(() => '/v1/stores/large/keys'),
  'page of one level': get(
    ({ sizes }) => `/v1/stores/small/keys?prefix=k/&delimiter=/&limit=${sizes.operations}`,
  ),
  'stream of all keys': get(() => '/v1/stores/small/keys?values=true', all, stream),
  'count of all keys': get(() => '/v1/stores/small/count?prefix=k/&delimiter=/&limit=1000', all),
  'watch with a snapshot': {
    grows: all,
    prepare: (state) => () => watchUntil(state, 'snapshot=true', smallKey(state.sizes.keys - 1)),
  },
  'watch from the past': {
    grows: all,
    prepare: (state) => () => watchUntil(state, `from=${state.past}`, smallKey(state.sizes.keys - 1)),
  },
  'gets in the past': {
    prepare: (state) => () =>
      state.node.send(`POST /v1/batch?at=${state.largePast}`, {
        body: { operations: onLarge(state, { op: 'get' }, state.sizes.largeKeys) },
      }),
    // A large value is looked up a second time, after memory has been reserved for it.
    grows: ['rows', 'bytes'],
    doubles: ['visits'],
    retains: largeValues,
  },
  'stream of the past': get(({ past }) => `/v1/stores/small/keys?values=true&at=${past}`, all, stream),
  'page of changes': get(
    ({ sizes }) => `/v1/stores/small/history?values=true&limit=${sizes.operations}`,
    all,
  ),
  'changes that match nothing': get(() => '/v1/stores/small/history?by=nobody&prefix=k/', all),
  'page of changed keys': get(
    ({ sizes, past }) => `/v1/stores/small/changed-keys?values=true&from=${past}&limit=${sizes.operations}`,
    all,
  ),
  'changed keys that match nothing': get(() => '/v1/stores/small/changed-keys?by=nobody', all),
  revert: {
    grows: all,
    // The allowance covers a page of 1,000 keys, with their commands and their history.
    retains: () => 14 * mebibyte,
    prepare:
      ({ node, past }) =>
      () =>
        node.send(`POST /v1/stores/small/revert?to=${past}&prefix=k/`),
  },
  'partial restore': {
    ...post('/v1/stores/large/restore?dryRun=true', ({ sizes }) => ({
      keys: times(sizes.operations, (n) => ({ key: `v/${n}`, value: 'eA==', contentType: 'text/plain' })),
    })),
  },
  'purge a key': {
    grows: all,
    prepare: async (state) => {
      const key = state.newName()
      const operations = times(state.sizes.operations, () => ({
        op: 'set',
        store: 'scratch',
        key,
        text: 'v'.repeat(4000),
      }))
      await state.node.send('POST /v1/batch', { body: { operations } })
      return () => state.node.send(`DELETE /v1/stores/scratch/history?key=${key}`)
    },
  },
  // A backup may retain a few frames of 1 MiB.
  backup: { ...get(() => '/v1/backup', all), retains: () => 3 * mebibyte },
} satisfies Record<string, Row>

let narrowings = 0

const tableRows = {
  'open a session': repeated(({ node }) => node.send('POST /v1/sessions')),
  'grant, renew and revoke a lease': repeated(async (state) => {
    const lease = await state.grantLease('1h')
    await state.node.send(`POST /v1/leases/${lease}/renew`)
    await state.node.send(`DELETE /v1/leases/${lease}`)
  }),
  'renew a lease': {
    prepare: async (state) => {
      const lease = await state.grantLease('1h')
      return () => each(manyRepeats, 1, () => state.node.send(`POST /v1/leases/${lease}/renew`))
    },
  },
  'page of leases': get(({ sizes }) => times(repeats, () => `/v1/leases?limit=${sizes.operations}`)),
  'describe and revoke a full lease': {
    grows: all,
    prepare: async (state) => {
      const lease = await fullLease(state, '1h')
      return () =>
        state.node.send(`GET /v1/leases/${lease}`).then(() => state.node.send(`DELETE /v1/leases/${lease}`))
    },
  },
  'expire keys': {
    grows: all,
    retains: ({ leaseKeys }) => leaseKeys * perDeletedKey,
    prepare: (state) => async () => {
      const name = state.newName()
      await state.createStore(name)
      await state.setKeys(state.sizes.leaseKeys, (n) => ({
        store: name,
        key: smallKey(n),
        text: 'v',
        ttl: '1ms',
      }))
      await untilEmpty(state, name)
    },
  },
  'small ranges behind expired keys': {
    prepare: async (state) => {
      const store = state.newName()
      await state.createStore(store)
      await state.node.work({ pausesExpiry: true })
      const { leaseKeys, operations } = state.sizes
      await each(leaseKeys / operations, 1, (page) => {
        const sets = times(operations, (n) => ({
          op: 'set',
          store,
          key: `${page}/${n}`,
          text: 'v',
          ttl: '1ms',
        }))
        return state.node.send('POST /v1/batch', { body: { operations: sets } })
      })
      state.afterRow(() => state.node.work({ pausesExpiry: false }).then(() => untilEmpty(state, store)))
      return () => state.node.send('DELETE /v1/stores/scratch/keys?prefix=none/')
    },
  },
  'create, change and drop a store': repeated(async (state) => {
    const name = state.newName()
    await state.createStore(name)
    await state.node.send(`PATCH /v1/stores/${name}`, { body: { maxKeys: 1 } })
    await state.node.send(`DELETE /v1/stores/${name}`)
  }),
  'list stores': get(() => '/v1/stores', ['visits']),
  'mint, rotate and revoke a token': repeated(async (state) => {
    const name = state.newName()
    const token = secretOf('minter')
    await state.mint(name, { stores: ['small'] }, token)
    await state.node.send(`POST /v1/tokens/${name}/rotate`, { token, body: { overlap: '1h' } })
    await state.node.send(`DELETE /v1/tokens/${name}`, { token })
  }),
  'log in with many grants': {
    prepare: async (state) => {
      const { node } = state
      using issuer = await TestIssuer.start()
      const name = state.newName()
      const stores = times(100, (n) => ({ store: 'small', prefix: `${n}/{sub}/` }))
      await state.mint(name, { stores: ['small'], mint: true })
      await node.addLogin({ name, issuer: issuer.url, audience: 'trivet', stores })
      const jwts = await Promise.all(
        times(repeats + 1, (n) => issuer.sign({ sub: String(n).padEnd(255, 's') })),
      )
      const logIn = (n: number) => node.send(`POST /v1/login/${name}`, { token: jwts[n] })
      await eventually(async () => void (await logIn(repeats)))
      return () =>
        each(repeats, 1, async (n) => {
          await node.send(`POST /v1/login/${name}/explain`, { body: { jwt: jwts[n] } })
          await logIn(n)
        })
    },
  },
  'give a full rule a forget': {
    grows: all,
    prepare: async (state) => {
      const { node, sizes } = state
      const issuer = await TestIssuer.start()
      const name = state.newName()
      const rule = {
        name,
        issuer: issuer.url,
        audience: 'trivet',
        stores: [{ store: 'small', prefix: 'subjects/{sub}/' }],
      }
      await state.mint(name, { stores: ['small'], mint: true })
      state.afterRow(() => issuer[Symbol.dispose]())
      state.afterRow(() => node.send(`DELETE /v1/tokens/${name}`))
      const logIn = (sub: string, aud: string) =>
        eventually(async () => {
          await node.send(`POST /v1/login/${name}`, { token: await issuer.sign({ sub, aud }) })
        })
      await node.addLogin(rule)
      await each(sizes.subjects, 16, (n) => logIn(String(n), rule.audience))
      // The login and each expiry step take one revision.
      const last = (await state.revision()) + 1 + Math.ceil(sizes.subjects / maxExpiredLogins)
      // A different audience makes the next login fail until the node has loaded the changed rule.
      await node.addLogin({ ...rule, audience: 'changed', forget: '1h', share: '1%' })
      return async () => {
        await logIn('new', 'changed')
        await eventually('the last step', async () => (await state.revision()) >= last || undefined)
      }
    },
  },
  'mints among watchers': amongIdleWatchers(
    repeated((state) => state.mint(state.newName(), { stores: ['small'] }, secretOf('minter')), manyRepeats),
  ),
  'mint within many grants': {
    grows: ['visits'],
    prepare: async (state) => {
      const stores = times(state.sizes.grants, (n) => ({ store: 'small', prefix: `${n}/` }))
      const token = await state.mint(state.newName(), { stores, mint: true })
      return () => state.mint(state.newName(), { stores }, token)
    },
  },
  'list tokens': {
    neverPauses: 'The response is one JSON text. A client thread makes it, if the node has any.',
    grows: ['visits'],
    prepare:
      ({ node }) =>
      () =>
        node.send('GET /v1/tokens', { token: secretOf('minter') }),
  },
  'use and remove an app': repeated(async (state) => {
    const app = state.newName()
    const token = await state.mint(app, { app, user: 'ann' })
    const body = 'v'.repeat(8190)
    for (const method of ['PUT', 'POST']) await state.node.send(`${method} ${basePath}/key`, { token, body })
    for (const method of ['GET', 'DELETE']) await state.node.send(`${method} ${basePath}/key`, { token })
    await state.node.send(`PATCH /v1/apps/${app}`, { body: { maxKeys: 1 } })
    await state.node.send(`DELETE /v1/apps/${app}`)
  }),
  'list apps': get(() => '/v1/apps', ['visits']),
  'audit entries that match nothing': get(() => '/v1/audit?by=nobody', ['visits']),
  'status of the node': get(() => ['/v1/me', '/v1/cluster', '/v1/usage', '/livez', '/readyz']),
  metrics: get(() => '/metrics', ['visits']),
  pages: get(() => ['/openapi.json']),
} satisfies Record<string, Row>

/** The rows that remove a part of the state, and so must run last. */
export const removingRows = {
  'trim a history': {
    grows: all,
    prepare: async (state) => {
      const store = state.newName()
      await state.createStore(store)
      for (const text of ['a', 'b'])
        await state.setKeys(state.sizes.leaseKeys, (n) => ({ store, key: smallKey(n), text }))
      const bytes = async () =>
        (await state.node.json<{ historyUsedBytes: number }>(`GET /v1/stores/${store}`)).historyUsedBytes
      const before = await bytes()
      return async () => {
        await state.node.send(`PATCH /v1/stores/${store}`, { body: { historyBytes: 1 } })
        await eventually('the history to shrink', async () => (await bytes()) < before / 2 || undefined, 60)
      }
    },
  },
  // Each value is read once, because the digest includes its hash.
  'delete a range of large values': {
    waitsForAdmission: true,
    grows: ['bytes'],
    doubles: ['rows'],
    consumes: 'large',
    prepare:
      ({ node }) =>
      () =>
        node.send('DELETE /v1/stores/large/keys?prefix=v/'),
  },
  'delete a prefix of large values': {
    ...post('/v1/transactions', () =>
      transaction({ onSuccess: [{ op: 'deletePrefix', store: 'large', prefix: 'v/' }] }),
    ),
    grows: ['bytes'],
    consumes: 'large',
  },
  'delete a range': {
    waitsForAdmission: true,
    grows: all,
    retains: ({ keys }) => keys * perDeletedKey,
    consumes: 'small',
    prepare:
      ({ node }) =>
      () =>
        node.send('DELETE /v1/stores/small/keys?prefix=k/'),
  },
  'delete a prefix': {
    ...post('/v1/transactions', () =>
      transaction({ onSuccess: [{ op: 'deletePrefix', store: 'small', prefix: 'k/' }] }),
    ),
    grows: all,
    retains: ({ keys }) => keys * perDeletedKey,
    consumes: 'small',
  },
  'delete a watched range': {
    waitsForAdmission: true,
    grows: all,
    retains: ({ keys }) => keys * perDeletedKey,
    consumes: 'small',
    prepare: async (state) => {
      await state.watch(state.sizes.watchers, () => 'small/watch?prefix=k/')
      return () => state.node.send('DELETE /v1/stores/small/keys?prefix=k/')
    },
  },
  'delete a range twice, change its store': {
    grows: all,
    retains: ({ keys }) => keys * perDeletedKey,
    consumes: 'small',
    prepare:
      ({ node }) =>
      async () => {
        await node.send('DELETE /v1/stores/small/keys?prefix=k/')
        await Promise.all([
          node.send('DELETE /v1/stores/scratch/keys?prefix=none/'),
          node.send('PATCH /v1/stores/small', { body: { history: '24h' } }),
        ])
      },
  },
  'drop a full store': {
    grows: all,
    // One step removes 1,000 keys, or 4 MiB of the history.
    retains: () => 10 * mebibyte,
    consumes: 'small',
    prepare:
      ({ node }) =>
      async () => {
        await node.send('DELETE /v1/stores/small')
        await node.untilIdle()
      },
  },
  'mint large tokens until refused': {
    grows: ['visits'],
    prepare: (state) => async () => {
      const name = state.newName()
      const token = await state.mint(name, { stores: ['small'], mint: true })
      const stores = (n: number) =>
        times(15, (at) => ({ store: 'small', prefix: `${n}/${at}/`.padEnd(4000, 'x') }))
      const minting = each(state.sizes.largeTokens, 8, (n) =>
        state.mint(`${name}-${n}`, { stores: stores(n) }, token),
      )
      await assert.rejects(minting, /: 429 /, 'The table of tokens must have a bound in bytes')
      await state.node.send(`DELETE /v1/tokens/${name}`)
    },
  },
  'restore a backup': {
    grows: all,
    isAlone: true,
    // A restore may retain a few frames of 1 MiB, each in the request, the log and the state.
    retains: () => 6 * mebibyte,
    neverPauses: 'Each frame of the backup is one command, and the small backup has few frames.',
    prepare: async (state) => {
      const { node } = state
      await state.fill(['small', 'large', 'tokens'])
      const body = await node.send('GET /v1/backup')
      await node.send('DELETE /v1/tokens/minter')
      const { stores } = await node.json<{ stores: { name: string; keys: number }[] }>('GET /v1/stores')
      for (const { name, keys } of stores) if (keys > 0) await node.send(`DELETE /v1/stores/${name}`)
      await node.untilIdle()
      return () =>
        node.send('POST /v1/restore', { body, headers: { 'content-type': 'application/octet-stream' } })
    },
  },
  'narrow a minter': {
    waitsForAdmission: true,
    grows: ['visits'],
    prepare: async (state) => {
      // The TTL gets shorter each time, so that every token that this token has created changes too.
      const ttl = `${3650 - ++narrowings}d`
      await state.fill(['tokens'])
      return () => state.node.send('PATCH /v1/tokens/minter', { body: { ttl } })
    },
  },
  'revoke a minter': {
    grows: ['visits'],
    consumes: 'tokens',
    prepare:
      ({ node }) =>
      () =>
        node.send('DELETE /v1/tokens/minter'),
  },
} satisfies Record<string, Row>

export const restRows = { ...keyRows, ...refusedRows, ...rangeRows, ...tableRows }
