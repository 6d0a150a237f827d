// Tests Redis requests that are combined into one log command, and the cleanup when a connection's client or
// node goes away.

import { Readable } from 'node:stream'
import { createCluster } from 'redis'
import { describe, expect, it, onTestFinished, vi } from 'vitest'
import { KeyChangeFeed } from '../../../src/redis/notifications/feed.ts'
import { RedisServer } from '../../../src/redis/server.ts'
import { createService } from '../../../src/service/service.ts'
import { eventually } from '../../../src/testing/eventually.ts'
import { bootstrapRecord, secrets } from '../../support/bootstrap.ts'
import { type FakeNode, hashOf } from '../../support/fake-node.ts'
import { listeningLogger } from '../../support/http-client.ts'
import { RespClient, startNode } from '../../support/resp-client.ts'

const range = (length: number) => Array.from({ length }, (_, at) => at)

async function serve(shared?: FakeNode) {
  const node = shared ?? (await startNode())
  const service = createService({ node, limits: { keyBytes: 4096, valueBytes: bootstrapRecord.valueBytes } })
  const server = await RedisServer.create({ service, logger: listeningLogger(), migrationGraceMs: 60_000 })
  await server.listen({ host: '127.0.0.1', port: 0 })
  const { port } = server
  onTestFinished(async () => {
    await server.close()
    if (shared === undefined) await node.close()
  })
  const open = async () => {
    const client = new RespClient(port)
    await client.send(['AUTH', secrets.admin])
    return client
  }
  return { node, service, server, port, open }
}

describe('Redis requests from several connections for the same key', () => {
  it('are batched into fewer Raft commands than there are requests', async () => {
    const { node, open } = await serve()
    const clients = await Promise.all(range(40).map(open))
    const commands = vi.spyOn(node, 'executeMany')
    const replies = await Promise.all(clients.map((client, at) => client.send(`GETSET k ${at}`)))
    // Each `GETSET` returns the number of the client that wrote before it, so the replies form one chain.
    const order = ['null$']
    while (order.length <= 40) order.push(`$${replies.indexOf(order.at(-1) ?? '')}`)
    expect(new Set(order.slice(1))).toEqual(new Set(range(40).map((at) => `$${at}`)))
    expect(commands.mock.calls.flatMap(([list]) => list).length).toBeLessThan(40)
  })

  it('each take effect once, even if another request in the same batch fails or its client disconnects', async () => {
    const { open } = await serve()
    const gone = await open()
    const one = await open()
    const other = await open()
    const large = 'x'.repeat(100_000)
    await one.send(['SET', 'large', large])
    const count = (client: RespClient) => client.pipeline(['MULTI', 'INCR n', 'GET large', 'EXEC'])
    for (const replies of await Promise.all([one, other].map(count)))
      expect(replies[3]?.[2] === `$${large}`).toBe(true)
    expect(await one.send('GET n')).toBe('$2')

    const appended = [gone, one, other].map((client) => client.send('APPEND k x'))
    gone.socket.resetAndDestroy()
    expect(await Promise.all(appended.slice(1))).toEqual([
      expect.stringMatching(/^:[123]/),
      expect.stringMatching(/^:[123]/),
    ])

    for (const client of [one, other]) await client.send(['AUTH', 'small', secrets.admin])
    const set = async (client: RespClient, value: string) =>
      (await client.pipeline(['MULTI', `APPEND k ${value}`, 'EXEC']))[2]
    expect(await Promise.all([set(one, 'longer-than-ten'), set(other, 'short')])).toEqual([
      expect.stringMatching(/^-UNSUPPORTED .* 10 bytes/),
      ['*', ':5'],
    ])
  })
})

describe('MSET and DEL of many keys', () => {
  const keys = (prefix: string, count: number) => range(count).map((at) => `${prefix}${at}`)
  const mset = (names: readonly string[]) => ['MSET', ...names.flatMap((key) => [key, 'v'])]

  /** `logged` returns the commands since its last call: the size of a transaction, or else the type. */
  async function serveAndRecord() {
    const { node, open } = await serve()
    const client = await open()
    const calls = vi.spyOn(node, 'execute').mock.calls
    const logged = () =>
      calls
        .splice(0)
        .map(([command]) => (command.type === 'transaction' ? command.then.length : command.type))
    return { client, logged }
  }

  it('are one transaction up to 1,000 keys, and a script beyond that', async () => {
    const { client, logged } = await serveAndRecord()
    expect(await client.send(mset(keys('a', 1000)))).toBe('+OK')
    expect(await client.send(['DEL', 'a0', 'a0', 'missing', ...keys('a', 997)])).toBe(':997')
    expect(logged()).toEqual([1000, 1000])
    expect(await client.send(mset(keys('b', 1001)))).toBe('+OK')
    expect(await client.send(['DEL', ...keys('b', 1001)])).toBe(':1001')
    expect(logged()).not.toContain(1001)
  })

  it('fill transactions in a pipeline, and each gets its own reply', async () => {
    const { client, logged } = await serveAndRecord()
    await client.send(mset(keys('a', 700)))
    logged()
    const commands = [
      ['DEL', ...keys('a', 400)],
      ['INCR', 'n'],
      ['DEL', ...keys('a', 999).slice(400)],
      ['DEL', 'x', 'y'],
      ['MSET', 'k', 'first', 'k', 'last'],
      ['DEL', 'z'],
    ]
    expect(await client.pipeline(commands)).toEqual([':400', ':1', ':300', ':0', '+OK', ':0'])
    expect(logged()).toEqual([1000, 5])
    await client.pipeline([
      ['DEL', ...keys('b', 600)],
      ['DEL', ...keys('c', 600)],
    ])
    expect(logged()).toEqual([600, 600])
    expect(await client.send('GET k')).toBe('$last')
  })

  it('get a revision each in a pipeline if they have one key in common, so that a watch sees both', async () => {
    const { node, open } = await serve()
    const client = await open()
    const { revision } = node.state
    expect(await client.pipeline(['MSET a 1 b 1', 'MSET c 2 b 2'])).toEqual(['+OK', '+OK'])
    expect(node.state.revision).toBe(revision + 2)
  })

  it('MSET removes the TTL of a key', async () => {
    const { client } = await serveAndRecord()
    await client.send('SET a 1 EX 100')
    await client.send('MSET a 2 b 2')
    expect(await client.send('TTL a')).toBe(':-1')
  })

  it('write nothing if one value is refused, and fail no other command of the pipeline', async () => {
    const { client } = await serveAndRecord()
    await client.send(['AUTH', 'small', secrets.admin])
    expect(await client.pipeline(['MSET a 1 b 2', 'MSET c 3 d longer-than-ten', 'MSET e 5 f'])).toEqual([
      '+OK',
      expect.stringMatching(/^-UNSUPPORTED .* 10 bytes/),
      expect.stringMatching(/^-ERR wrong number of arguments for 'mset'/),
    ])
    expect(await client.send('EXISTS a b c d e')).toBe(':2')
  })
})

it('the writes of a Redis pipeline are committed together at one revision, so that none overtakes another', async () => {
  const { node, open } = await serve()
  const client = await open()
  await client.send('SET lock mine')
  const { revision } = node.state
  expect(await client.pipeline(['SET result x', 'INCR n', 'DEL lock', 'DEL missing'])).toEqual([
    '+OK',
    ':1',
    ':1',
    ':0',
  ])
  expect(node.state.revision).toBe(revision + 1)
  expect(await client.pipeline(['INCR n', 'INCR result', 'SET lock next'])).toEqual([
    ':2',
    expect.stringMatching(/^-ERR value is not/),
    '+OK',
  ])
})

it('a subscriber that disconnects while SUBSCRIBE is still running leaves no listener behind', async () => {
  const { service, open } = await serve()
  const gone = await open()
  const staying = await open()
  const follow = vi.spyOn(KeyChangeFeed.prototype, 'listenToKey')
  onTestFinished(() => follow.mockRestore())
  const opening = Promise.withResolvers<AsyncIterable<[]> & { close(): void }>()
  const watch = vi.spyOn(service.reads, 'watch').mockReturnValueOnce(opening.promise)
  void gone.send('SUBSCRIBE __keyspace@0__:k')
  await eventually(() => expect(watch.mock.calls).toHaveLength(1))
  gone.socket.resetAndDestroy()
  await eventually(async () => expect(await staying.send('INFO clients')).toContain('connected_clients:1'))
  opening.resolve(Object.assign(Readable.from([]), { close: () => undefined }))
  await staying.send('GET k')
  expect(follow.mock.calls.length).toBe(0)
})

it.each([false, true])(
  'a busy node-redis cluster client moves to another node without errors when its server shuts down (useReplicas: %s)',
  async (useReplicas) => {
    const first = await serve()
    const both = [first, await serve(first.node)]
    const status = first.node.cluster()
    const [member = expect.unreachable()] = status.members
    for (const own of both) {
      const members = both.map(({ port }, at) => ({
        ...member,
        id: `n${at}`,
        peer: `p${at}`,
        redis: `127.0.0.1:${port}`,
        self: port === own.port,
      }))
      own.service.status.cluster = async () => ({ ...status, leader: 'n0', members })
    }
    const errors: unknown[] = []
    const client = createCluster({
      rootNodes: [{ url: `redis://127.0.0.1:${first.port}` }],
      defaults: { password: secrets.admin },
      useReplicas,
    })
    await client.on('error', (error) => errors.push(error)).connect()
    onTestFinished(() => client.destroy())
    const requests = [
      () => client.incr('n'),
      () => client.multi().incr('n').get('n').exec(),
      () => client.multi().incr('n').get('n').execAsPipeline(),
    ]
    let count = 0
    let isClosed = false
    await Promise.all([
      ...requests.map(async (request) => {
        for (let after = 0; after < 5; after += Number(isClosed), count++)
          await Promise.all([request(), useReplicas || client.get('n')])
      }),
      first.server.close().then(() => {
        isClosed = true
      }),
    ])
    expect([await client.get('n'), errors]).toEqual([String(count), []])
  },
)

it('pipelined Redis writes treat leased keys and quotas the same way as writes that are sent one by one', async () => {
  const { node, open } = await serve()
  const client = await open()
  const token = hashOf(secrets.admin)
  const store = 'default'
  const lease = 'a'.repeat(32)
  const keys = [Buffer.from('replaced'), Buffer.from('counted')]
  await node.apply({ type: 'grantLease', token, lease, ttl: 3_600_000 })
  for (const key of keys)
    await node.apply({
      type: 'set',
      token,
      store,
      key,
      value: Buffer.from('1'),
      contentType: 'text/plain',
      conditions: [],
      ttl: { lease },
    })
  await client.pipeline(['GET replaced', 'SET replaced 2', 'GET counted', 'INCR counted'])
  await node.apply({ type: 'revokeLease', token, lease })
  expect(await client.send('MGET replaced counted')).toEqual(['*', '$2', 'null$'])

  await node.apply({ type: 'updateStore', token, name: store, changes: { maxKeys: 2 } })
  expect(await client.pipeline(['SET a 1', 'SET b 1', 'DEL replaced', 'SET c 1'])).toEqual([
    '+OK',
    expect.stringMatching(/^-OOM/),
    ':1',
    '+OK',
  ])
})
