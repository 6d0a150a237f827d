// A disputed state serves no linearizable call, through any protocol (rule 9). Two real voters run, and n2 applies
// one value wrongly. The tests share that cluster, and run in order.

import { join } from 'node:path'
import { Redis } from 'ioredis'
import { afterAll, beforeAll, describe, expect, it, onTestFinished } from 'vitest'
import { Node } from '../../../src/embedded/index.ts'
import { eventually } from '../../../src/testing/eventually.ts'
import { trivet } from '../../support/cli-process.ts'
import { clientOf, createProcessCluster, type ProcessCluster } from '../../support/process-cluster.ts'

const store = '/v1/stores/default'
const account = `${store}/keys/account`
const get = { op: 'get', store: 'default', key: 'account' }
const set = { op: 'set', store: 'default', key: 'account', value: 'AA==' }
const refusal = 'serves only stale reads'
const redisCommands = [
  ['get', 'account'],
  ['mget', 'account', 'other'],
  ['set', 'account', '1'],
  ['append', 'account', '+1'],
  ['eval', "return redis.call('get', KEYS[1])", '1', 'account'],
  ['scan', '0'],
]
const valuesById = { n1: 'balance=100', n2: 'balance=900' }

let cluster: ProcessCluster
let lease: string
let appSecret: string
/** A refusal closes its connection, and `AUTH` is refused too. So each attempt has a connection from before. */
const connectionsById = new Map<string, Redis[]>()
const watchesById = new Map<string, Promise<string>>()

/** n1 serves its clients on the node's own thread, and the others on two client threads. */
function start(id: string): void {
  cluster.start(
    id,
    '--threads',
    id === 'n1' ? '0' : '2',
    '--redis',
    `127.0.0.1:${cluster.node(id).redisPort}`,
  )
}

function send(id: string, method: string, path: string, body?: object): Promise<Response> {
  const content = body && { body: JSON.stringify(body), headers: { 'content-type': 'application/json' } }
  return cluster.fetch(id, path, { method, ...content })
}

async function expectRefusal(response: Response): Promise<void> {
  expect([response.status, await response.text()]).toEqual([503, expect.stringContaining(refusal)])
}

async function staleValueAt(id: string): Promise<string> {
  return (await send(id, 'GET', `${account}?consistency=stale`)).text()
}

beforeAll(async () => {
  cluster = await createProcessCluster({ main: join(import.meta.dirname, '../../../src/cli/main.ts') })
  cluster.nodeFlags = [`--import=${new URL('faulty-memory.ts', import.meta.url)}`]
  for (const id of cluster.ids) start(id)
  await cluster.ready(cluster.ids, 120)
  await cluster.stop('n3')
  await cluster.ready(['n1', 'n2'])
  await using client = clientOf(cluster, { endpoints: [cluster.url('n1')] })
  appSecret = (await client.mintToken({ name: 'bot', app: 'todo', bot: 'bot' })).secret
  const granted = await send('n1', 'POST', '/v1/leases', { ttl: '1h' })
  lease = ((await granted.json()) as { lease: string }).lease
  for (const id of ['n1', 'n2']) {
    const options = { port: cluster.node(id).redisPort, password: cluster.token, lazyConnect: true }
    const open = () => new Redis({ ...options, host: '127.0.0.1', retryStrategy: () => null })
    const connections = Array.from({ length: 2 * redisCommands.length + 1 }, open)
    connectionsById.set(id, connections)
    await Promise.all(connections.map((redis) => redis.connect()))
    watchesById.set(id, (await send(id, 'GET', `${store}/watch`)).text())
  }
  await cluster.fetch('n1', account, { method: 'PUT', body: valuesById.n1 })
  for (const id of ['n1', 'n2'])
    await eventually(
      `${id} to be not ready`,
      async () => (await cluster.statusCodeOf(id, '/readyz')) === 503,
      30,
    )
}, 200_000)

afterAll(async () => {
  for (const redis of [...connectionsById.values()].flat()) redis.disconnect()
  await cluster[Symbol.asyncDispose]()
})

describe.each(['n1', 'n2'] as const)('%s, in a dispute', (id) => {
  it.each<[string, string, object?]>([
    ['GET', account],
    ['GET', `${account}?maxStale=1m`],
    ['GET', `${store}/keys`],
    ['GET', `${store}/count`],
    ['GET', `${store}/watch`],
    ['GET', '/v1/leases'],
    ['GET', '/v1/tokens'],
    ['PUT', account, {}],
    ['DELETE', account],
    ['POST', `${account}/touch`, { ttl: '1h' }],
    ['POST', '/v1/transactions', { else: [get] }],
    ['POST', '/v1/transactions', { else: [set] }],
    ['POST', `${store}/revert`, { to: '1' }],
    ['POST', '/v1/sessions'],
    ['POST', '/v1/leases', { ttl: '1h' }],
    ['POST', '/v1/stores', { name: 'other' }],
    ['DELETE', '/v1/tokens/bot'],
  ])('refuses %s %s', async (method, path, body) => expectRefusal(await send(id, method, path, body)))

  it('refuses the renewal of a lease', async () =>
    expectRefusal(await send(id, 'POST', `/v1/leases/${lease}/renew`)))

  it('serves only the stale reads of a batch', async () => {
    const statusesOf = async (query: string) => {
      const response = await send(id, 'POST', `/v1/batch${query}`, { operations: [get, set] })
      return ((await response.json()) as { results: { status: number }[] }).results.map(
        ({ status }) => status,
      )
    }
    expect([await statusesOf(''), await statusesOf('?consistency=stale')]).toEqual([
      [503, 503],
      [200, 503],
    ])
    await expectRefusal(await send(id, 'POST', '/v1/batch?maxStale=1m', { operations: [get] }))
  })

  it.each(['GET', 'POST'])("refuses a %s of Mattermost's API", async (method) => {
    const url = `${cluster.url(id)}/plugins/com.mattermost.apps/api/v1/kv/key`
    const headers = { authorization: `Bearer ${appSecret}` }
    expect((await fetch(url, { method, headers, ...(method === 'POST' && { body: '{}' }) })).status).toBe(503)
  })

  const redisRefusal = expect.stringMatching(/^LOADING .*only stale reads/)
  function takeConnection(): Redis {
    const redis = connectionsById.get(id)?.find(({ status }) => status === 'ready') ?? expect.unreachable()
    connectionsById.set(id, connectionsById.get(id)?.filter((other) => other !== redis) ?? [])
    onTestFinished(() => redis.disconnect())
    return redis
  }

  it.each(redisCommands)('refuses %s in Redis, alone and pipelined', async (...command) => {
    const [name = '', ...words] = command
    await expect(takeConnection().call(name, ...words)).rejects.toMatchObject({ message: redisRefusal })
    const replies = await takeConnection().pipeline([command, command, command]).exec()
    expect(replies?.map(([error]) => error?.message)).toEqual([
      redisRefusal,
      expect.any(String),
      expect.any(String),
    ])
  })

  it('refuses a MULTI in Redis', async () => {
    const replies = await takeConnection()
      .pipeline([['multi'], ['append', 'account', '+1'], ['exec']])
      .exec()
    expect(replies?.map(([error]) => error?.message)).toContainEqual(redisRefusal)
  })

  it('has ended its watch', async () => expect(await watchesById.get(id)).toContain('closing'))

  it("refuses the SDK's update, and keeps its value", async () => {
    await using client = clientOf(cluster, { endpoints: [cluster.url(id)], timeout: 1000 })
    const update = client.store('default').update('account', (entry) => `${entry?.text()}+1`)
    await expect(update).rejects.toMatchObject({ code: 'not-ready', outcome: 'none' })
    expect(await client.store('default').getText('account', { consistency: 'stale' })).toBe(valuesById[id])
  })

  it('serves the status, backups and a change of the leader', async () => {
    const run = (...words: string[]) =>
      trivet([...words, '--endpoint', cluster.url(id)], { env: { TRIVET_TOKEN: cluster.token } })
    const status = await run('status')
    expect([status.status, String(status.stdout)]).toEqual([0, expect.stringContaining(refusal)])
    expect(await run('backup', join(cluster.directory, `${id}.backup`))).toMatchObject({ status: 0 })
    expect(await run('leader', id)).toMatchObject({ status: 0 })
    expect((await send(id, 'GET', '/v1/usage')).status).toBe(200)
    const audit = await (await send(id, 'GET', '/v1/audit?action=backup&consistency=stale')).text()
    expect(audit).toContain(`"node":"${id}"`)
  })
})

it('a restarted node refuses from its first answer on', async () => {
  await cluster.kill('n2')
  start('n2')
  const answers = new Set<number>()
  await eventually(
    'the refusal',
    async () => {
      if ((await cluster.statusCodeOf('n2', '/livez')) === undefined) return false
      const response = await send('n2', 'GET', account)
      answers.add(response.status)
      return (await response.text()).includes(refusal)
    },
    60,
  )
  expect([[...answers], await staleValueAt('n2')]).toEqual([[503], valuesById.n2])
})

it('an embedded node opens its store, and serves only stale reads', async () => {
  await cluster.stop('n2')
  const environment = { TRIVET_ADMIN_TOKEN: cluster.token }
  await using node = await Node.start({ config: cluster.configPath, node: 'n2', environment })
  await eventually('the finding', () => node.unreadiness().join().includes('states differ'), 60)
  const store = await node.open('default', { as: 'admin' })
  const error = { code: 'not-ready', message: expect.stringContaining(refusal) }
  await expect(store.get('account')).rejects.toMatchObject(error)
  await expect(store.get('account', { maxStale: '1m' })).rejects.toMatchObject(error)
  await expect(store.set('account', '1')).rejects.toMatchObject(error)
  expect(await store.getText('account', { consistency: 'stale' })).toBe(valuesById.n2)
})

it('an update that waits gets the right value once the third voter has decided', async () => {
  cluster.nodeFlags = []
  start('n2')
  await eventually('n2 to listen', async () => (await cluster.statusCodeOf('n2', '/readyz')) === 503, 60)
  await using client = clientOf(cluster, {
    endpoints: ['n2', 'n1'].map((id) => cluster.url(id)),
    timeout: 60_000,
  })
  const update = client.store('default').update('account', (entry) => `${entry?.text()}+1`)
  start('n3')
  await update
  await cluster.ready(cluster.ids, 120)
  for (const id of cluster.ids)
    expect(await (await send(id, 'GET', account)).text(), id).toBe('balance=100+1')
})
